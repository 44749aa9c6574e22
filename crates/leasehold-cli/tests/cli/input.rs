//! What is wrong is named in one line, with a hint, the documented status, and nothing changed.

use std::{
    ffi::OsStr, fs, os::unix::ffi::OsStrExt, os::unix::fs::PermissionsExt, process::Command,
};

use leasehold_testkit::servers::refusing_address;

use super::kit::{Said, Store, bare, finish};

/// Checks the form: one line that says what is wrong, a blank one, a hint.
fn refused(said: &Said, code: i32) -> (String, String) {
    assert_eq!((said.code(), said.stdout.as_str()), (code, ""), "{said:?}");
    let lines: Vec<&str> = said.stderr.lines().collect();
    assert_eq!(lines.len(), 3, "{said:?}");
    let message = lines[0]
        .strip_prefix("error: ")
        .unwrap_or_else(|| panic!("{said:?}"));
    let hint = lines[2]
        .strip_prefix("hint: ")
        .unwrap_or_else(|| panic!("{said:?}"));
    assert_eq!(lines[1], "");
    assert!(message.len() < 300, "{said:?}");
    (message.into(), hint.into())
}

#[test]
fn names() {
    let store = Store::new();
    let long = "n".repeat(10_000);
    for (name, message) in [
        ("", "invalid lock name \"\": it is empty"),
        (
            "a\nb",
            "invalid lock name \"a\\nb\": it has a control character",
        ),
        (
            "~x",
            "invalid lock name \"~x\": names that begin with ~ are reserved",
        ),
        (&long, "longer than 512 bytes"),
    ] {
        let ran = store.ask(["run", name, "--", "echo", "ran"]);
        assert!(refused(&ran, 125).0.contains(message), "{ran:?}");
        let asked = store.ask(["status", name]);
        assert!(refused(&asked, 2).0.contains(message), "{asked:?}");
        let acquired = store.ask(["acquire", name, "--ttl", "1m"]);
        assert!(refused(&acquired, 2).0.contains(message), "{acquired:?}");
    }
    let odd = OsStr::from_bytes(b"\xff");
    let mut command = store.command(["run"]);
    refused(&finish(command.arg(odd).args(["--", "true"])), 125);
    assert!(!store.file().exists(), "nothing was to be touched");
}

#[test]
fn b03_durations() {
    let store = Store::new();
    for (ttl, message) in [
        ("30", "a duration needs a unit"),
        ("0s", "TTL 0ns is outside 100 ms to 24 h"),
        ("99ms", "TTL 99ms is outside 100 ms to 24 h"),
        ("25h", "TTL 90000s is outside 100 ms to 24 h"),
        ("9999999999999d", "is too large"),
        ("5 moons", "is not a duration"),
        ("", "a duration is missing"),
    ] {
        let said = store.ask(["run", "j", "--ttl", ttl, "--", "echo", "ran"]);
        assert!(refused(&said, 125).0.contains(message), "{ttl}: {said:?}");
        let said = store.ask(["acquire", "j", "--ttl", ttl]);
        assert!(refused(&said, 2).0.contains(message), "{ttl}: {said:?}");
    }
    assert_eq!(
        store.ask(["run", "j", "--ttl", "-5s", "--", "true"]).code(),
        125
    );
    let too_long = store.ask(["run", "j", "--ttl", "6s", "--grace", "2001ms", "--", "true"]);
    let (message, _) = refused(&too_long, 125);
    assert_eq!(
        message,
        "a grace of 2.001s is more than a third of the TTL, 6s"
    );
    let none = store.ask(["run", "j", "--grace", "0s", "--", "true"]);
    assert!(refused(&none, 125).0.contains("too short"));
    let hold = store.ask(["run", "j", "--at-least", "25h", "--", "true"]);
    assert!(refused(&hold, 125).0.contains("24 h"), "{hold:?}");
    assert!(!store.file().exists(), "nothing was to be touched");
}

#[test]
fn every_command_accepts_a_limit_and_refuses_one_past_it() {
    for past in [0, 1] {
        let text = |limit: usize| "é".repeat(limit / 2) + &"x".repeat(past);
        let day = format!("{}ms", 86_400_000 + past);
        let also = Vec::from_iter((0..255 + past).map(|it| format!("--also={it}"))).join(" ");
        for (commands, arguments) in [
            ("run elect acquire", format!("{} --ttl=1m", text(512))),
            ("run elect acquire", format!("j --ttl={day}")),
            (
                "run elect acquire",
                format!("j --ttl=1m --label={}", text(200)),
            ),
            ("run acquire", format!("j --ttl=1m --at-least={day}")),
            (
                "run elect",
                format!("j --ttl=1m --grace={}ms", 20_000 + past),
            ),
            ("run", format!("j --permits={}", 1 - past)),
            ("run", format!("j --permits={}", 1_000_000 + past)),
            ("run", format!("j {also}")),
            ("elect", format!("j --value={}", text(4096))),
            ("renew", format!("--ttl={day}")),
            ("renew", format!("--ttl={}ms", 100 - past)),
        ] {
            for command in commands.split(' ') {
                let store = Store::new();
                let (rest, code) = match command {
                    "acquire" => (String::new(), 2),
                    "renew" => (store.ask(["acquire", "j", "--ttl=1m"]).stdout, 2),
                    _ => ("-- true".into(), 125),
                };
                let line = format!("{command} {arguments} {rest}");
                let said = store.ask(line.split_whitespace());
                assert_eq!(said.code(), [0, code][past], "{line}: {said:?}");
            }
        }
    }
}

#[test]
fn leases() {
    let store = Store::new();
    for command in ["renew", "release"] {
        for lease in ["", "nonsense", "lease1:a:1"] {
            let said = store.ask([command, lease]);
            assert_eq!(refused(&said, 2).0, "this is not a lease");
        }
    }
    assert!(!store.file().exists(), "nothing was to be touched");
}

#[test]
fn stores() {
    let store = Store::new();
    for (url, message) in [
        ("", "is empty"),
        ("nonsense", "no scheme"),
        ("memory:", "a store within one process"),
        ("memory://h", "with nothing after it"),
        ("consul://h", "unknown URL scheme consul:"),
        ("file:/no/such/directory/locks.db", "/no/such/directory"),
        ("file:/tmp", "is not a regular file"),
    ] {
        let said = store.ask(["--url", url, "run", "j", "--", "echo", "ran"]);
        assert!(refused(&said, 125).0.contains(message), "{url}: {said:?}");
        let said = store.ask(["--url", url, "list"]);
        assert!(refused(&said, 2).0.contains(message), "{url}: {said:?}");
    }
    let mut empty = bare();
    let said = finish(
        empty
            .env("LEASEHOLD_URL", "")
            .args(["run", "j", "--", "true"]),
    );
    assert_eq!(refused(&said, 125).0, "LEASEHOLD_URL is set and empty");
    let homeless = finish(bare().args(["run", "-q", "j", "--", "true"]));
    let (message, hint) = refused(&homeless, 125);
    assert!(message.contains("no state directory"), "{message}");
    assert!(hint.contains("--url file:PATH"), "{hint}");
}

/// A system service has no `HOME`, or one that it cannot write to.
#[test]
fn a_default_store_that_cannot_be_opened_asks_for_a_shared_one() {
    for home in [None, Some("/dev/null")] {
        for call in ["run j -- true", "status j"] {
            for url in [None, Some("file:")] {
                let mut command = bare();
                command.envs(home.map(|it| ("HOME", it)));
                command.envs(url.map(|it| ("LEASEHOLD_URL", it)));
                let said = finish(command.args(call.split(' ')));
                assert!(said.stderr.contains("file:PATH"), "{said:?}");
                let asks_for_url = said.stderr.contains("set LEASEHOLD_URL");
                assert_eq!(asks_for_url, url.is_none(), "{said:?}");
            }
        }
    }
}

#[test]
fn files_that_are_no_store() {
    let store = Store::new();
    let text = "this is not a database, and long enough to be none, whatever one expects of it\n";
    fs::write(store.file(), text.repeat(20)).unwrap();
    let said = store.ask(["run", "j", "--", "echo", "ran"]);
    let (message, _) = refused(&said, said.code());
    assert!([122, 125].contains(&said.code()), "{said:?}");
    assert!(message.contains("locks.db"), "{message}");
    assert_eq!(fs::read_to_string(store.file()).unwrap(), text.repeat(20));
}

#[test]
fn a_directory_that_may_not_be_written() {
    let store = Store::new();
    let mut command = bare();
    if nix::unistd::geteuid().is_root() {
        // Without its capabilities, root is bound by permissions too.
        command = Command::new("setpriv");
        command.args(["--bounding-set=-all", "--inh-caps=-all"]);
        command.arg(env!("CARGO_BIN_EXE_leasehold"));
    }
    command.env("LEASEHOLD_URL", store.url());
    fs::set_permissions(store.path(), fs::Permissions::from_mode(0o500)).unwrap();
    let said = finish(command.args(["run", "j", "--", "echo", "ran"]));
    fs::set_permissions(store.path(), fs::Permissions::from_mode(0o700)).unwrap();
    let (message, _) = refused(&said, said.code());
    assert_eq!((said.code(), said.stdout.as_str()), (125, ""));
    assert!(message.contains("ermission denied"), "{message}");
}

#[test]
fn what_is_typed_wrong_has_the_form_of_other_errors() {
    let store = Store::new();
    let form = "the form is leasehold run NAME [OPTIONS] -- CMD [ARG]..., or -c 'LINE'";
    let (_, hint) = refused(&store.ask(["run", "j"]), 125);
    assert_eq!(hint, form);
    let (message, hint) = refused(&store.ask(["run", "j", "echo", "hi"]), 125);
    assert_eq!(message, "unexpected argument 'echo' found");
    assert_eq!(hint, form);
    let (message, hint) = refused(&store.ask(["run", "j", "--tll", "3s", "--", "true"]), 125);
    assert_eq!(message, "unexpected argument '--tll' found");
    assert!(
        hint.contains("a similar argument exists: '--ttl'"),
        "{hint}"
    );
    let both = ["run", "j", "--wait", "3s", "--no-wait", "--", "true"];
    refused(&store.ask(both), 125);
    let (message, _) = refused(&store.ask(["stauts", "j"]), 2);
    assert_eq!(message, "unrecognized subcommand 'stauts'");
    refused(&finish(&mut bare()), 2);
    refused(&store.ask(["status", "run", "extra"]), 2);
}

#[test]
fn passwords_are_not_repeated() {
    let store = Store::new();
    let url = &format!("redis://user:s3cret@{}/0", refusing_address());
    let mut command = bare();
    command.args([
        "--url",
        url,
        "--connect-timeout",
        "2s",
        "run",
        "j",
        "--no-wait",
        "--",
        "true",
    ]);
    let said = finish(&mut command);
    assert!(!said.stderr.contains("s3cret"), "{said:?}");
    assert!(
        said.stderr.contains(&format!(
            "error: redis://user:***@{}/0: ",
            refusing_address()
        )),
        "{said:?}"
    );
    let mut verbose = bare();
    verbose
        .env("LEASEHOLD_URL", url)
        .args(["-vv", "--connect-timeout", "2s", "status", "j"]);
    let said = finish(&mut verbose);
    assert!(!said.stderr.contains("s3cret"), "{said:?}");
    let file = store.path().join("password");
    fs::write(&file, "s3cret\n").unwrap();
    let mut from_file = bare();
    from_file
        .args(["--url", "file:/tmp/x", "status", "j", "--password-file"])
        .arg(&file);
    let (message, _) = refused(&finish(&mut from_file), 2);
    assert_eq!(message, "a password is set, and this store takes none");
}

/// The tests are built with all stores; `cargo xtask ci` runs this one without, too.
#[test]
fn a_store_that_was_left_out_says_how_to_add_it() {
    for (url, feature, is_built) in [
        (
            &format!("etcd://{}", refusing_address()),
            "etcd",
            cfg!(feature = "etcd"),
        ),
        (
            &format!("zookeeper://{}", refusing_address()),
            "zookeeper",
            cfg!(feature = "zookeeper"),
        ),
        (
            &format!("postgres://{}/x", refusing_address()),
            "postgres",
            cfg!(feature = "postgres"),
        ),
    ] {
        let said = Store::at(url).ask(["status", "x", "--connect-timeout", "50ms"]);
        let hint = format!("--features {feature}");
        assert_eq!(said.code(), 2, "{said:?}");
        assert_eq!(said.stderr.contains(&hint), !is_built, "{said:?}");
    }
    // It ends at once either way: it may not listen there.
    let said = Store::new().ask(["serve", "--listen", "0.0.0.0:0"]);
    let is_built = cfg!(feature = "serve");
    assert_eq!(said.code(), 2, "{said:?}");
    assert_eq!(
        said.stderr.contains("--features serve"),
        !is_built,
        "{said:?}"
    );
}
