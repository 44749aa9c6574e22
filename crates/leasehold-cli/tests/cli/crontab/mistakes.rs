//! Lines that run, but whose success would mean nothing.

use std::{fs, os::unix::fs::symlink};

use super::{ask, due_now, import, job, write};
use crate::kit::Store;

#[test]
fn a_line_that_hides_undone_work_still_runs_but_fails_import_and_both_checks() {
    let host = "echo ran; if [ \"$(hostname)\" = web-1 ]; then echo work; fi";
    for (above, command, cause) in [
        ("", host, "tests the host's name"),
        ("MAILTO=ops\n", "echo ran", "ignores MAILTO"),
        ("PATH=$PATH:/opt/bin\n", "echo ran", "expands no variable"),
        ("A=/srv\nB=${A}/log\n", "echo ran", "value of B"),
        ("", "echo ran; false &", "whatever becomes of its work"),
        ("", "echo ran; : ' #' &", "whatever becomes of its work"),
        (
            "",
            "echo ran; false & # fast",
            "whatever becomes of its work",
        ),
        (
            "",
            "echo ran || leasehold --url=redis://:pw@h list",
            "password in --url",
        ),
        ("# --max-hold 2h\n", "echo ran", "second comment line"),
    ] {
        let store = &Store::new();
        let lines = format!("# leasehold: a\n{above}{} {command}\n", due_now());
        let imported = import(store, &lines, "");
        assert!(imported.stdout.ends_with(&lines), "{imported:?}");
        write(store, &lines);
        let ran = ask(store, "crontab run --once");
        assert_eq!((ran.code(), &*ran.stdout), (0, "ran\n"), "{ran:?}");
        let checks = ["crontab check", "jobs --check --crontab"].map(|it| ask(store, it));
        for said in checks.iter().chain([&imported]) {
            assert!(said.code() == 1 && said.stderr.contains(cause), "{said:?}");
        }
        assert_eq!(ask(store, "jobs --pause --for 1h --crontab").code(), 0);
    }
}

#[test]
fn lines_that_only_resemble_those_pass() {
    let store = &Store::new();
    let above = "MAILTO=\"\"\nPASSWORD=pa$$word$HOMER\nBASH_ENV=$HOME/.bashrc\n\
                 LEASEHOLD_ON_FAILURE=$HOME/alert\n# --verbose is off\n";
    let command = "[ -d /srv/$(hostname) ] || mkdir /srv/$(hostname)";
    write(
        store,
        &(above.to_owned() + &job("a\n# -----", "@yearly", command)),
    );
    for check in ["crontab check", "jobs --check --crontab"] {
        let said = ask(store, check);
        assert_eq!((said.code(), &*said.stderr), (0, ""));
    }
}

#[test]
fn remarks_and_the_options_of_other_programs_are_no_mistakes() {
    let store = &Store::new();
    for (name, command) in [
        ("a\n# --delete removes old files", "rsync --delete a b"),
        ("a", "./report\t# not with &> or a final &"),
        ("a", "leasehold run b -c 'migrate --url mysql://u:pw@h'"),
        ("a", "cd /opt/leasehold && migrate --url mysql://u:pw@h"),
        (
            "a",
            "leasehold --url mysql://h/db?get-server-public-key=true list",
        ),
    ] {
        write(store, &job(name, "@yearly", command));
        let said = ask(store, "crontab check");
        assert_eq!(said.code(), 0, "{command}: {said:?}");
    }
}

#[test]
fn a_redirection_that_only_bash_knows_fails_the_check_under_dash() {
    let store = &Store::new();
    // Only the names count, and `check` runs no shell outside the system's folders.
    for shell in ["dash", "bash"] {
        fs::write(store.path().join(shell), "").unwrap();
        symlink(shell, store.path().join(format!("is-{shell}"))).unwrap();
    }
    for (shell, command, status) in [
        ("dash", "./a &> /dev/null", 1),
        ("dash", "./a &>>log", 1),
        ("dash", "./a >log 2>&1 && bash -c './b &> log'", 0),
        ("bash", "./a &> /dev/null", 0),
    ] {
        let shell = format!("SHELL={}/is-{shell}\n", store.path().display());
        write(store, &(shell + &job("a", "@yearly", command)));
        for check in ["crontab check", "jobs --check --crontab"] {
            let said = ask(store, check);
            let outcome = (said.code(), said.stderr.contains(">FILE 2>&1"));
            assert_eq!(outcome, (status, status == 1), "{command}: {said:?}");
        }
    }
}

#[test]
fn a_schedule_in_quotes_is_named() {
    let store = &Store::new();
    for schedule in ["\"0 3 * * *\"", "'*/5 * * * *'", "'@daily'"] {
        write(store, &job("a", schedule, "date"));
        let said = ask(store, "crontab check");
        assert!(
            said.code() == 1 && said.stderr.contains("schedule is in quotes"),
            "{said:?}"
        );
    }
}
