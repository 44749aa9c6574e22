//! What a call says so that nobody takes undone work for done.

use super::ask;
use crate::{
    kit::{Store, bare, finish},
    terminal::Terminal,
};

#[test]
fn a_failed_run_says_that_its_retries_are_skipped_and_the_skip_stays_quiet() {
    for (options, is_noted) in [("", true), (" --retry-failed", false), (" --now", false)] {
        let store = &Store::new();
        let line = format!("run job --once-per 1d{options} -- false");
        let said = ask(store, &line);
        assert_eq!(
            said.stderr.contains("without --retry-failed"),
            is_noted,
            "{said:?}"
        );
        assert_eq!(ask(store, &line).stderr, "");
    }
}

#[test]
fn a_lock_without_a_url_says_that_it_is_local_unless_it_is_quiet() {
    let store = &Store::new();
    for (options, is_noted) in [("run", true), ("run -q", false)] {
        let mut command = bare();
        command
            .env("XDG_STATE_HOME", store.path())
            .args(options.split(' '));
        let said = finish(command.args(["migrate", "--", "true"]));
        assert_eq!(
            (said.code(), said.stderr.contains("local store")),
            (0, is_noted)
        );
    }
}

#[test]
fn a_pipeline_that_hides_a_failure_is_named_on_a_terminal_and_runs_unchanged() {
    for (command, status, warns) in [
        ("-c 'false | cat'", 0, true),
        ("-- sh -c 'false | cat'", 0, true),
        ("-- bash -o pipefail -c 'false | cat'", 1, false),
        ("-- echo 'a | b'", 0, false),
    ] {
        let store = Store::new();
        let mut terminal = Terminal::new(&store);
        terminal.press(&format!(
            "$LEASEHOLD run job --once-per 1d {command}; echo status=$?\r"
        ));
        terminal.wait_for(&format!("status={status}"));
        assert_eq!(
            terminal.text().contains("a pipeline succeeds"),
            warns,
            "{}",
            terminal.text()
        );
    }
    let store = Store::new();
    let unwatched = super::start(&store, "", "false | cat").end();
    assert_eq!((unwatched.code(), &*unwatched.stderr), (0, ""));
}
