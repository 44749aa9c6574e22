//! `acquire`, `renew` and `release`: locks for scripts that cannot be wrapped.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use super::kit::{Marker, Running, Store, masked, wait_until};

#[test]
fn a_lease_outlives_its_command_and_is_renewed_and_released() {
    let store = Store::new();
    let acquired = store.ask(["acquire", "job/1", "--ttl", "1m", "--label", "by hand"]);
    assert_eq!((acquired.code(), acquired.stderr.as_str()), (0, ""));
    let lease = acquired.stdout.trim();
    assert_eq!(acquired.stdout, format!("{lease}\n"));
    let held = &store.status("job/1")["holders"][0];
    assert_eq!(held["label"], "by hand");
    let renewed = store.ask(["renew", lease, "--ttl", "10m"]);
    assert_eq!(renewed.code(), 0);
    let after = &store.status("job/1")["holders"][0];
    assert_eq!(after["fencing_token"], held["fencing_token"]);
    assert!(after["remaining_ms"].as_u64().unwrap() > 500_000, "{after}");
    let released = store.ask(["release", renewed.stdout.trim()]);
    assert_eq!(
        (
            released.code(),
            released.stdout.as_str(),
            released.stderr.as_str()
        ),
        (0, "", "")
    );
    assert!(!store.is_held("job/1"));
}

#[test]
fn b01_a_lease_that_is_over_is_lost_and_harms_nobody() {
    let store = Store::new();
    // A stall can outlast so short a lease before it is printed.
    let mut old = String::new();
    wait_until("it is acquired", || {
        old = store.ask(["acquire", "j", "--ttl", "200ms"]).stdout;
        !old.is_empty()
    });
    let new = store
        .ask(["acquire", "j", "--ttl", "10m", "--wait", "60s"])
        .stdout;
    let before = store.status("j")["holders"][0]["owner"].clone();
    // A script that takes what `renew` prints for its lease must not be left with none.
    for (command, printed) in [("release", ""), ("renew", old.as_str())] {
        let said = store.ask([command, old.trim()]);
        assert_eq!((said.code(), said.stdout.as_str()), (1, printed));
        assert!(
            said.stderr.starts_with("error: lock \"j\": lost"),
            "{said:?}"
        );
    }
    assert_eq!(store.status("j")["holders"][0]["owner"], before);
    assert_eq!(
        store.ask(["run", "j", "--no-wait", "--", "true"]).code(),
        124
    );
    assert_eq!(store.ask(["release", new.trim()]).code(), 0);
    assert_eq!(store.ask(["release", new.trim()]).code(), 1);
}

#[test]
fn leases_are_read_from_stdin_and_printed_as_json() {
    let store = Store::new();
    let acquired = store.ask(["acquire", "j", "--ttl", "10m", "--json"]).json();
    assert_eq!(acquired["version"], 1);
    assert_eq!(acquired["name"], "j");
    assert_eq!(acquired["ttl_ms"], 600_000);
    assert!(acquired["expires_at"].as_str().unwrap().ends_with('Z'));
    let mut release = store.command(["release", "-", "--json"]);
    let mut child = release
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lease = acquired["lease"].as_str().unwrap();
    writeln!(child.stdin.take().unwrap(), "{lease}").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.stdout, b"{\"released\":true,\"version\":1}\n");
    assert!(!store.is_held("j"));
}

#[test]
fn a_lease_that_nobody_can_read_is_given_back() {
    let store = Store::new();
    let mut acquire = store.command(["acquire", "j", "--ttl", "10m"]);
    let mut child = acquire
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(!store.is_held("j"));
}

#[test]
fn who_is_held_up_is_told_by_whom() {
    let store = Store::new();
    store.ask(["acquire", "j", "--ttl", "10m"]);
    let said = store.ask(["acquire", "j", "--ttl", "10m", "--no-wait"]);
    assert_eq!((said.code(), said.stdout.as_str()), (1, ""));
    let line = masked(&said.stderr, &store);
    assert!(
        line.starts_with("error: lock \"j\" is held by process N on "),
        "{line}"
    );
}

#[test]
fn force_wants_to_be_meant_and_says_whom_it_hit() {
    let store = Store::new();
    store.ask(["acquire", "j", "--ttl", "10m"]);
    let said = store.ask(["release", "--force", "j"]);
    assert_eq!(said.code(), 2);
    assert!(said.stderr.contains("--yes"), "{said:?}");
    let other = store.ask(["release", "--force", "j", "--owner", "somebody;", "--yes"]);
    assert_eq!(other.code(), 1);
    assert!(
        other
            .stderr
            .starts_with("note: lock \"j\" is held by process ")
            && other.stderr.ends_with(" left, and not by that owner\n"),
        "{other:?}"
    );
    assert!(store.is_held("j"));
    let owner = store.status("j")["holders"][0]["owner"]
        .as_str()
        .unwrap()
        .to_owned();
    let said = store.ask([
        "release", "--force", "j", "--owner", &owner, "--yes", "--json",
    ]);
    assert_eq!(said.code(), 0);
    assert_eq!(said.json()["owners"][0], owner.as_str());
    assert!(
        said.stderr
            .starts_with("note: lock \"j\": force-released process "),
        "{said:?}"
    );
    let again = store.ask(["release", "--force", "j", "--yes"]);
    let note = format!("note: lock \"j\" is not held in {}\n", store.url());
    assert_eq!((again.code(), again.stderr), (1, note));
}

#[test]
fn a_script_holds_a_lock_around_several_commands() {
    let store = Store::new();
    let marker = Marker::new();
    let script = format!(
        "set -e; lease=$({0} acquire j --ttl 10m); {0} status j > /dev/null; \
         lease=$({0} renew \"$lease\"); {0} release \"$lease\"; ! {0} status j > /dev/null",
        env!("CARGO_BIN_EXE_leasehold")
    );
    let status = Command::new("sh")
        .args(["-c", &script])
        .env("LEASEHOLD_URL", store.url())
        .status()
        .unwrap();
    assert!(status.success());
    assert_eq!(marker.alive(), 0);
}

#[test]
fn a_lock_is_held_by_the_script_that_acquired_it() {
    let store = Store::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    // As one word of a line, in a part of the shell that ends with it, and by a plain call.
    let script = format!(
        "one=$({leasehold} acquire one --ttl 10m); \
         two=$(true; {leasehold} acquire two --ttl 10m | cat); \
         {leasehold} acquire three --ttl 10m > /dev/null; {}",
        store.script()
    );
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &script])
        .env("LEASEHOLD_URL", store.url());
    let running = Running::start(&mut shell);
    store.wait_begun();
    for name in ["one", "two", "three"] {
        let holder = &store.status(name)["holders"][0];
        assert_eq!(holder["pid"], running.pid().as_raw(), "{name}: {holder}");
        assert_eq!(holder["label"], "sh", "{name}");
    }
    store.let_end();
    assert_eq!(running.end().code(), 0);
}

#[test]
fn a_name_in_place_of_a_lease_leads_to_force() {
    let store = Store::new();
    let said = store.ask(["release", "nightly job"]);
    assert_eq!(said.code(), 2);
    assert!(
        said.stderr
            .contains("leasehold release --force 'nightly job' --yes"),
        "{said:?}"
    );
}

#[test]
fn a_printed_command_takes_a_name_that_looks_like_an_option_as_a_name() {
    let store = Store::new();
    let ask = |line: &str| store.ask(line.split(' '));
    // Runs the command in the hint of `line`.
    let follow = |line: &str| {
        let hint = ask(line).stderr;
        let (_, rest) = hint.split_once(" leasehold ").expect(&hint);
        let printed = rest.split([',', '\n']).next().unwrap();
        let said = ask(printed);
        assert_eq!(said.code(), 0, "{printed}: {said:?}");
        said.stdout
    };
    assert_eq!(ask("acquire --ttl 1h -- --all").code(), 0);
    let status = follow("run job --cron @daily --timezone UTC --now --also=--all -- true");
    assert!(status.starts_with("--all: held"), "{status}");
    follow("release -- --all");
    assert_eq!(ask("status -- --all").code(), 1);
}
