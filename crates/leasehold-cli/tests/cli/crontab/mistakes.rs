//! Lines that run, but whose success would mean nothing.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
};

use super::{ask, command, due_now, import, job, write};
use crate::kit::{Running, Store, wait_until};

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

/// What the first hint of `check` has in backticks.
fn advised(store: &Store) -> String {
    let said = ask(store, "crontab check");
    said.stderr.split('`').nth(1).unwrap().to_owned()
}

#[test]
fn the_advised_comment_accepts_one_guess_about_one_line() {
    let store = &Store::new();
    let statuses = || ["crontab check", "jobs --check --crontab"].map(|it| ask(store, it).code());
    for (variable, command) in [
        ("", "[ $(hostname) = $PRIMARY ] || ./follow"),
        ("", "./agent &"),
        ("", "leasehold --url=redis://:pw@h list"),
        ("PROMPT=$USER>\n", "true"),
        ("LEASEHOLD_PREFIX=team #1\n", "true"),
    ] {
        let lines =
            |comment: &str| format!("{comment}\n{variable}{}", job("a", "@yearly", command));
        write(store, &lines(""));
        let comment = advised(store);
        for (text, status) in [
            (lines(&comment), 0),
            (lines("# accept:date"), 1),
            (lines(&format!("{comment}\nA=b\n# 0 3 * * * disabled")), 1),
            (
                lines(&comment) + variable + &job("b", "@yearly", command),
                1,
            ),
        ] {
            write(store, &text);
            assert_eq!(statuses(), [status; 2], "{text}");
        }
    }
    let both = "[ $(hostname) = a ] && ./agent &";
    for (words, status) in [
        ("accept:hostname", 1),
        ("accept:hostname, accept:background", 0),
    ] {
        write(store, &job(&format!("a # {words}"), "@yearly", both));
        assert_eq!(statuses(), [status; 2], "{words}");
    }
}

#[test]
fn the_advised_comment_accepts_a_lock_file_that_only_seems_shared() {
    let store = &Store::new();
    let [first, second] =
        ["a", "b"].map(|it| job(it, "@daily", &format!("cd {it} && flock lock ./sync")));
    write(store, &format!("{first}{second}"));
    assert_eq!(ask(store, "crontab check").code(), 1);
    write(store, &format!("{first}{}\n{second}", advised(store)));
    assert_eq!(ask(store, "crontab check").code(), 0);
}

#[test]
fn the_advised_replacement_of_mailto_mails_a_failure() {
    let store = &Store::new();
    let mail = store.path().join("mail");
    fs::write(&mail, "#!/bin/sh\necho \"$2 to $3\"; /bin/cat").unwrap();
    fs::set_permissions(mail, fs::Permissions::from_mode(0o755)).unwrap();
    let line = job("a", "@daily", "echo reason >&2; exit 3");
    write(store, &format!("MAILTO=ops\n{line}"));
    let hook = advised(store).replace("ADDRESS", "ops");
    write(store, &format!("{hook}\nPATH=.\n{line}"));
    assert_eq!(ask(store, "crontab check").code(), 0);
    assert_eq!(
        ask(store, "crontab run --now a").stdout,
        "a failed to ops\nreason\n"
    );
}

#[test]
fn a_comment_or_curly_quotes_in_the_prefix_fail_the_checks_and_the_runner_warns_but_keeps_it() {
    for prefix in ["shop/ # production", "shop/\t#live", "“shop/”", "‘shop/’"] {
        let store = &Store::new();
        let lines = format!(
            "LEASEHOLD_PREFIX={prefix}\n{}",
            job("a", &due_now(), "echo ran")
        );
        let imported = import(store, &lines, "");
        write(store, &lines);
        let checked = ask(store, "crontab check");
        for said in [imported, checked] {
            assert!(
                said.code() == 1 && said.stderr.contains("other locks"),
                "{said:?}"
            );
        }
        // No prefix can have a control character.
        if prefix.contains('\t') {
            continue;
        }
        let ran = ask(store, "crontab run --once");
        assert_eq!((ran.code(), &*ran.stdout), (0, "ran\n"), "{ran:?}");
        assert!(ran.stderr.contains("warning: app.cron:4:"), "{ran:?}");
        assert_eq!(
            store
                .ask(["jobs", "--check", "a", "--prefix", prefix])
                .code(),
            0
        );
        assert_eq!(ask(store, "jobs --check --crontab").code(), 1);
        let runner = Running::start(&mut command(store, "crontab run"));
        wait_until("the warning", || runner.stderr().contains("other locks"));
    }
}
