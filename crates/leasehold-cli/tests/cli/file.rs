//! The CLI on the file store: which file it is, who shares it, and what if it disappears.

use std::{fs, os::unix::process::CommandExt, process::Command};

use super::kit::{Store, bare, finish};

#[test]
fn a_moved_store_stops_the_command_before_the_next_one_starts() {
    let store = Store::new();
    let stopped = store.path().join("stopped");
    let stopped = stopped.to_str().unwrap();
    let script = format!(
        "trap 'sleep 0.5; touch {stopped}; exit' TERM; {}",
        store.script()
    );
    let first = store.start(["run", "j", "--ttl", "1h", "--", "sh", "-c", &script]);
    store.wait_begun();
    fs::rename(store.file(), store.path().join("backup")).unwrap();
    let next = store.ask(["run", "j", "--", "test", "-e", stopped]);
    assert_eq!(next.code(), 0, "{next:?}");
    let first = first.end();
    assert_eq!(first.code(), 123, "{first:?}");
    assert!(first.stderr.contains("removed or replaced"), "{first:?}");
}

#[test]
fn jobs_and_elections_need_a_named_store() {
    for line in [
        "run job --once-per 1h -c true",
        "run job --cron @yearly --timezone UTC -c true",
        "run job --cron @yearly --timezone UTC --now -c true",
        "hold job --once-per 1h",
        "elect leader -c true",
    ] {
        let home = tempfile::tempdir().unwrap();
        let call = |url: &[&str]| {
            finish(
                bare()
                    .env("HOME", home.path())
                    .args(url)
                    .args(line.split(' ')),
            )
        };
        let said = call(&[]);
        assert!(
            said.code() == 125 && said.stderr.contains("--url file:"),
            "{said:?}"
        );
        assert_eq!(fs::read_dir(&home).unwrap().count(), 0, "{line}");
        assert_ne!(call(&["--url=file:"]).code(), 125, "{line}");
    }
}

#[test]
fn the_default_store_is_refused_below_cron_and_directly_under_sudo() {
    let home = tempfile::tempdir().unwrap();
    // With `exit`, a shell stays as the parent.
    let (child, grandchild) = (r#""$@"; exit"#, r#"sh -c '"$@"; exit' sh "$@"; exit"#);
    let call = |program: &str, script: &str, line: &str| {
        let mut shell = Command::new("sh");
        shell.arg0(program).env_clear().env("HOME", home.path());
        shell.args(["-c", script, "sh", env!("CARGO_BIN_EXE_leasehold")]);
        finish(shell.args(line.split(' ')))
    };
    for (program, script, is_refused) in [
        ("/usr/sbin/CRON", grandchild, true),
        ("crond", child, true),
        ("sudo", child, true),
        ("sudo", grandchild, false),
        ("ci-runner", child, false),
    ] {
        for (line, status) in [("run demo -- true", 125), ("list", 2)] {
            let said = call(program, script, line);
            let expected = if is_refused { status } else { 0 };
            assert_eq!(said.code(), expected, "{program}: {said:?}");
            assert_eq!(said.stderr.contains("no store is given"), is_refused);
            assert_eq!(
                call(program, script, &format!("--url file: {line}")).code(),
                0
            );
        }
    }
}

#[test]
fn a_second_default_store_is_warned_about() {
    let home = tempfile::tempdir().unwrap();
    let warning = |state: &str| {
        let mut command = bare();
        command
            .env("HOME", home.path())
            .env("XDG_STATE_HOME", home.path().join(state));
        let said = finish(command.args(["run", "j", "--", "true"]));
        assert_eq!(said.code(), 0, "{said:?}");
        let (note, rest) = said.stderr.split_once('\n').unwrap();
        assert!(note.starts_with("note: local store"), "{said:?}");
        rest.to_owned()
    };
    assert_eq!(warning("custom"), "");
    assert_eq!(warning(".local/state"), "");
    let both = warning("custom");
    for path in [
        "/custom/leasehold/locks.db",
        "/.local/state/leasehold/locks.db",
    ] {
        assert!(both.contains(path), "{both}");
    }
}

#[test]
fn doctor_says_who_does_not_share_the_store() {
    let store = Store::new();
    for (url, reason) in [
        ("file:", "each user"),
        ("file:locks.db", "working directory"),
        (&store.url(), "temporary directory"),
    ] {
        let mut command = bare();
        command.env("HOME", store.path());
        let said = finish(
            command
                .current_dir(store.path())
                .args(["doctor", "--url", url]),
        );
        let line = said
            .stdout
            .lines()
            .find(|it| it.starts_with("risk: sharing: /"));
        assert!(
            line.is_some_and(|it| it.contains(reason) && it.contains("uid")),
            "{said:?}"
        );
    }
}
