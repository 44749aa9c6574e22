//! `status` and `list`, for people and for programs.

use std::process::{Command, Stdio};

use serde_json::json;

use super::kit::{Running, Store, masked, wait_until};

#[test]
fn status_answers_by_its_exit_status_too() {
    let store = Store::new();
    let free = store.ask(["status", "j"]);
    assert_eq!(
        (free.code(), free.stdout.as_str(), free.stderr.as_str()),
        (1, format!("j: free in {}\n", store.url()).as_str(), "")
    );
    assert_eq!(
        store
            .ask(["status", "j", "--json", "--prefix", "p/"])
            .json(),
        json!({
            "version": 1, "store": store.url(), "prefix": "p/",
            "name": "j", "held": false, "holders": [], "waiters": []
        })
    );
    assert_eq!(
        store.ask(["--json", "status", "j"]).stdout,
        store.ask(["status", "j", "--json"]).stdout
    );
    assert_eq!(store.ask(["--json", "run", "j", "--", "true"]).code(), 125);
    store.ask(["acquire", "j", "--ttl", "10m"]);
    let held = store.ask(["status", "j"]);
    assert_eq!((held.code(), held.stderr.as_str()), (0, ""));
}

/// A store where `j` is held by "a b", and waited for until the second is dropped.
fn held_and_waited_for() -> (Store, Running) {
    let store = Store::new();
    store.ask(["acquire", "j", "--ttl", "10m", "--label", "a b"]);
    let waiter = store.start(["run", "j", "--", "true"]);
    wait_until("one waits", || store.waiters("j") == 1);
    (store, waiter)
}

#[test]
fn people_see_a_table_of_holders_and_waiters_and_owners_only_if_they_ask() {
    let (store, _waiter) = held_and_waited_for();
    let object = store.status("j");
    let word = |key: &str| object["holders"][0][key].as_str().unwrap().to_owned();
    let text = masked(&store.ask(["status", "j"]).stdout, &store);
    let text = text.replace(&masked(&word("host"), &store), "HOST");
    let cells = |line: &str| -> Vec<String> {
        let cells = line.split("  ").map(str::trim);
        cells
            .filter(|cell| !cell.is_empty())
            .map(String::from)
            .collect()
    };
    let lines: Vec<Vec<String>> = text.lines().map(cells).collect();
    let expected = [
        &["j: held"][..],
        &["HOLDER", "LEFT", "HELD FOR", "FENCING TOKEN"],
        &[
            "process N on HOST (a b)",
            "N m N s",
            lines[2][2].as_str(),
            "N",
        ],
        &["WAITING"],
        &["N. process N on HOST (true)"],
    ];
    assert_eq!(lines, expected, "{text}");
    let verbose = store.ask(["status", "j", "-v"]);
    assert!(verbose.stdout.contains(&word("owner")), "{verbose:?}");
    assert!(verbose.stderr.contains(&store.url()), "{verbose:?}");
}

#[test]
fn programs_see_who_holds_and_who_waits() {
    let (store, _waiter) = held_and_waited_for();
    let object = store.status("j");
    let holder = &object["holders"][0];
    for (key, value) in [("kind", "held"), ("mode", "exclusive"), ("label", "a b")] {
        assert_eq!(holder[key], value, "{holder}");
    }
    for key in ["fencing_token", "remaining_ms", "held_for_ms", "pid"] {
        assert!(holder[key].is_u64(), "{key}: {holder}");
    }
    for key in ["expires_at", "acquired_at"] {
        let time = holder[key].as_str().unwrap();
        assert!(
            time.len() == 24 && time.ends_with('Z') && &time[10..11] == "T",
            "{time}"
        );
    }
    for key in ["ticket", "alive_for_ms", "pid"] {
        assert!(object["waiters"][0][key].is_u64(), "{key}: {object}");
    }
}

#[test]
fn list_shows_what_is_held_under_a_prefix_taken_literally() {
    let store = Store::new();
    assert_eq!(
        store.ask(["list", "--json"]).json(),
        json!({ "version": 1, "store": store.url(), "prefix": null, "locks": [] })
    );
    assert_eq!(
        store.ask(["list", "--prefix", "p/", "x"]).stdout,
        format!(
            "no lock that begins with x is held or waited for in {} (prefix \"p/\")\n",
            store.url()
        )
    );
    for name in ["a/1", "a/2", "a_2", "b%"] {
        store.ask(["acquire", name, "--ttl", "10m"]);
    }
    let all = store.ask(["list"]);
    assert_eq!(all.code(), 0);
    let text = masked(&all.stdout, &store);
    let first: Vec<&str> = text.lines().map(|line| &line[..4]).collect();
    assert_eq!(first, ["NAME", "a/N ", "a/N ", "a_N ", "b%  "]);
    assert!(text.contains("  HELD FOR  WAITING"), "{text}");
    let names = |prefix: &str| {
        let list = store.ask(["list", "--json", prefix]).json();
        let locks = list["locks"].as_array().unwrap().iter();
        locks
            .map(|lock| lock["name"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(names("a/"), ["a/1", "a/2"]);
    assert_eq!(names("a_"), ["a_2"]);
    assert_eq!(names("b%"), ["b%"]);
    assert!(names("c").is_empty());
}

#[test]
fn what_others_wrote_cannot_move_the_cursor() {
    let store = Store::new();
    let label = "x\u{1b}[31m\u{202e}y";
    store.ask(["acquire", "j", "--ttl", "10m", "--label", label]);
    for args in [&["status", "j"][..], &["list"][..]] {
        let said = store.ask(args);
        assert!(!said.stdout.contains(['\u{1b}', '\u{202e}']), "{said:?}");
        assert!(said.stdout.contains("x\\u{1b}[31m\\u{202e}y"), "{said:?}");
    }
    assert_eq!(store.status("j")["holders"][0]["label"], label);
}

#[test]
fn a_reader_that_has_seen_enough_is_no_error() {
    let store = Store::new();
    store.ask(["acquire", "j", "--ttl", "10m"]);
    for args in [
        &["list"][..],
        &["status", "j"][..],
        &["completions", "bash"][..],
        &["--help"][..],
    ] {
        let mut command = store.command(args);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{args:?}: {output:?}");
        assert!(output.stderr.is_empty(), "{args:?}: {output:?}");
    }
    let full = std::fs::OpenOptions::new()
        .write(true)
        .open("/dev/full")
        .unwrap();
    let output = store
        .command(["list"])
        .stdout(full)
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        said.starts_with("error: cannot write to stdout: No space left"),
        "{said}"
    );
}

#[test]
fn names_can_be_pasted_back() {
    let store = Store::new();
    let names = ["job ", "a\u{200b}b", "it's $HOME"];
    for name in names {
        store.ask(["acquire", name, "--ttl", "10m"]);
        let said = store.ask(["status", name]).stdout;
        let (word, _) = said.split_once(": held\n").unwrap();
        let list = store.ask(["list"]).stdout;
        assert!(list.contains(&format!("\n{word} ")), "{list}");
        let busy = store.ask(["acquire", name, "--ttl", "10m", "-n"]).stderr;
        assert!(
            busy.starts_with(&format!("error: lock {word} is held by ")),
            "{busy}"
        );
        let echo = Command::new("bash")
            .args(["-c", &format!("printf %s {word}")])
            .env("LC_ALL", "C.UTF-8")
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&echo.stdout), name, "{word}");
    }
}
