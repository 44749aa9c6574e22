//! `leasehold crontab`: the file, `import`, `check`, and `jobs --crontab`.

use std::{
    fs::{self, File},
    process::Command,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::json;

use super::kit::{Said, Store, bare, finish};

mod advice;
mod ages;
mod crashes;
mod daemons;
mod edits;
mod endings;
mod failures;
mod home;
mod invisible;
mod late;
mod log;
mod logins;
mod losses;
mod manual;
mod mistakes;
mod namespaces;
mod overlap;
mod pauses;
mod peak;
mod pipelines;
mod released;
mod restarts;
mod runner;
mod startup;

const FILE: &str = "app.cron";

/// Writes the crontab of `store`, by renaming. Its first three lines are the store's URL, a zone and
/// `HOME`.
fn write(store: &Store, lines: &str) {
    let (url, home) = (store.url(), store.path().display());
    let text = format!("LEASEHOLD_URL={url}\nCRON_TZ=UTC\nHOME={home}\n{lines}");
    fs::write(store.path().join("new"), text).unwrap();
    fs::rename(store.path().join("new"), store.path().join(FILE)).unwrap();
}

/// Writes `lines` as a file that is so many `hours` old.
fn deploy(store: &Store, lines: &str, hours: u64) {
    write(store, lines);
    let file = File::open(store.path().join(FILE)).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_hours(hours))
        .unwrap();
}

/// `leasehold ARGUMENTS app.cron` in the store's directory, without the store in its environment.
fn command(store: &Store, arguments: &str) -> Command {
    let mut command = bare();
    command.current_dir(store.path()).env("HOME", store.path());
    command.args(arguments.split(' ')).arg(FILE);
    command
}

fn ask(store: &Store, arguments: &str) -> Said {
    finish(&mut command(store, arguments))
}

fn job(annotation: &str, schedule: &str, command: &str) -> String {
    format!("# leasehold: {annotation}\n{schedule} {command}\n")
}

/// The runner's `log` without the time and the occurrence of each line.
fn without_times(log: &str) -> String {
    let lines = log
        .lines()
        .filter_map(|it| it.split_once(' ')?.1.split(" (due ").next());
    lines.map(|it| format!("{it}\n")).collect()
}

fn seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn daily(minute: u64) -> String {
    format!("{} {} * * *", minute % 60, minute / 60 % 24)
}

/// A daily schedule whose own minute lasts for at least another 15 s.
fn due_now() -> String {
    // From ten seconds before a minute, a call belongs to it.
    while (45..50).contains(&(seconds() % 60)) {
        thread::sleep(Duration::from_millis(100));
    }
    daily((seconds() + 10) / 60)
}

/// In the first minute of each hour, `--once` stores the ages of all lines.
fn avoid_the_full_hour() {
    while !(60..3540).contains(&(seconds() % 3600)) {
        thread::sleep(Duration::from_millis(100));
    }
}

fn minutes_ago(minutes: u64) -> String {
    daily(seconds() / 60 - minutes)
}

fn import(store: &Store, text: &str, options: &str) -> Said {
    fs::write(store.path().join(FILE), text).unwrap();
    let namespace = match options.contains("--namespace") {
        true => "",
        false => " --namespace=",
    };
    ask(
        store,
        &format!("crontab import --timezone UTC{namespace}{options}"),
    )
}

#[test]
fn import_adds_names_and_the_zone_and_says_what_needs_a_decision() {
    let store = &Store::new();
    let original = "HOME=/\n\n# Nightly\n30 2\t* * *  cd /srv && ./backup.sh | gzip\n\
        @reboot /bin/warm\n0 * * * * flock -n /run/idx.lock ./index\n\
        5 * * * * flock /run/idx.lock ./index --all | grep -v ok";
    let expected = "CRON_TZ=UTC\nHOME=/\n\n# Nightly\nSHELL=/bin/bash\n# leasehold: backup\n\
        30 2\t* * *  set -o pipefail; cd /srv && ./backup.sh | gzip\nSHELL=/bin/sh\n\
        # @reboot /bin/warm\n# leasehold: index --also idx-lock --skip-if-busy\n\
        0 * * * * flock -n /run/idx.lock ./index\n\
        # leasehold: index-2 --also idx-lock\n5 * * * * flock /run/idx.lock ./index --all | grep -v ok";
    let said = import(store, original, "");
    assert_eq!((said.code(), &*said.stdout), (0, expected), "{said:?}");
    for note in [
        ":7: the job gets pipefail",
        ":9: @reboot",
        ":11: flock",
        ":13: the command ends in grep",
        "log rotation",
        "remove the old lines",
    ] {
        assert!(said.stderr.contains(note), "{note}: {said:?}");
    }
    assert_eq!(import(store, expected, "").stdout, expected);

    let said = ask(store, "crontab check");
    assert_eq!(said.code(), 0, "{said:?}");
    assert!(
        said.stdout.contains("7     backup   30 2 * * * UTC"),
        "{said:?}"
    );
    fs::write(
        store.path().join(FILE),
        expected.replacen(" --also idx-lock", "", 1),
    )
    .unwrap();
    let said = ask(store, "crontab check --json");
    assert_eq!(
        (said.code(), &said.json()["errors"][0]["line"]),
        (1, &json!(13))
    );
}

#[test]
fn import_writes_no_file_that_its_names_make_too_large() {
    let line = "@daily /bin/true\n";
    let comment = "#".repeat(256 * 1024 - line.len() - 1);
    let said = import(&Store::new(), &format!("{comment}\n{line}"), "");
    assert_eq!((said.code(), said.stdout.len()), (2, 0));
    assert!(
        said.stderr.contains("would be larger than 256 KiB"),
        "{}",
        said.stderr
    );
}

#[test]
fn an_import_onto_its_own_input_is_reported() {
    let store = &Store::new();
    for input in [FILE, "< app.cron"] {
        write(store, "@daily true\n");
        let line = format!("leasehold crontab import --namespace shop {input} > {FILE}");
        let said = crate::recipes::shell(store, &line).end();
        assert!(
            said.code() == 2 && said.stderr.contains("restore it"),
            "{said:?}"
        );
    }
    assert_eq!(import(store, "# Nothing is scheduled yet.\n", "").code(), 0);
}

#[test]
fn a_file_a_line_and_an_input_can_be_exactly_as_long_as_their_limits() {
    let store = &Store::new();
    let padded = |start: &str, bytes: usize| start.to_owned() + &"x".repeat(bytes - start.len());
    for (excess, ending) in [(0, "\n"), (0, "\r\n"), (1, "\n")] {
        for (line, output) in [
            (padded("@daily echo ran; : ", 32 * 1024 + excess), "ran"),
            (
                format!("@daily wc -c%{}", "x".repeat(4096 + excess)),
                "4097",
            ),
        ] {
            write(store, &format!("# leasehold: a\n{line}{ending}"));
            let said = ask(store, "crontab run --now a");
            let expected = if excess == 0 { (0, output) } else { (2, "") };
            assert_eq!((said.code(), said.stdout.trim()), expected, "{said:?}");
        }
        fs::write(store.path().join(FILE), padded("#", 256 * 1024 + excess)).unwrap();
        assert_eq!(ask(store, "crontab check").code() == 0, excess == 0);
    }
}

#[test]
fn a_system_crontab_becomes_one_file_per_user_which_nobody_else_runs() {
    let store = &Store::new();
    let original = "@daily root /bin/a\r\n@daily\tnobody  /bin/b x\r\n";
    let said = import(store, original, "");
    assert_eq!((said.code(), &*said.stdout), (2, ""));
    assert!(said.stderr.contains("nobody, root") && said.stderr.contains("--user"));
    let home = nix::unistd::User::from_name("nobody").unwrap().unwrap().dir;
    let expected = &format!(
        "CRON_TZ=UTC\r\nLEASEHOLD_USER=nobody\r\nHOME={}\r\n# @daily root /bin/a\r\n\
         # leasehold: b\r\n@daily\t/bin/b x\r\n",
        home.display()
    );
    for text in [original, expected] {
        assert_eq!(import(store, text, " --user nobody").stdout, *expected);
    }
    write(store, expected);
    let said = ask(store, "crontab run --once");
    assert!(
        said.code() == 2 && said.stderr.contains("for the user nobody"),
        "{said:?}"
    );
}

#[test]
fn the_store_is_required_and_has_one_value_and_its_password_is_never_printed() {
    let store = &Store::new();
    let url = "LEASEHOLD_URL=redis://:secret@127.0.0.1:1";
    for (text, option, inherited, message) in [
        ("", "", None, "no store is given"),
        (url, " --url file:a", None, "--url and line 1 disagree"),
        (
            url,
            "",
            Some("file:a"),
            "the environment and line 1 disagree",
        ),
        (
            "",
            " --url file:b",
            Some("file:a"),
            "the environment and --url",
        ),
        (
            &format!("{url}\n{url}0"),
            "",
            None,
            "line 1 and line 2 disagree",
        ),
        (&format!("{url}?typo=1"), "", None, "typo"),
        (&format!("export {url}"), "", None, "line 1"),
        ("LEASEHOLD_URL=memory:", "", None, "memory:"),
        (
            &format!("{url}\nLEASEHOLD_PREFIX="),
            "",
            None,
            "is set and empty",
        ),
        (
            &format!("{url}\nLEASEHOLD_PREFIX=' a'"),
            "",
            None,
            "white space",
        ),
        (
            "LEASEHOLD_URL=redlock://:secret@127.0.0.1:1,127.0.0.1:2,127.0.0.1:3",
            "",
            None,
            "does not support",
        ),
        ("\0", "", None, "UTF-16"),
        (&"#".repeat(256 * 1024 + 1), "", None, "larger than 256 KiB"),
    ] {
        fs::write(store.path().join(FILE), text).unwrap();
        for call in ["crontab run{}", "crontab run --once{}", "jobs{} --crontab"] {
            let mut command = command(store, &call.replace("{}", option));
            let said = finish(command.envs(inherited.map(|it| ("LEASEHOLD_URL", it))));
            assert!(
                said.code() == 2 && said.stderr.contains(message),
                "{said:?}"
            );
            assert!(!said.stderr.contains("secret"), "{said:?}");
        }
    }
}

#[test]
fn the_check_of_jobs_covers_exactly_the_file_and_gives_a_new_job_until_its_deadline() {
    let store = &Store::new();
    let run = |name: &str, command: &str| {
        let line =
            format!("run {name} --prefix p/ --cron @yearly --timezone UTC --now -- {command}");
        store.ask(line.split(' '))
    };
    run("retired", "false");
    run("kept", "true");
    let check = |lines: &str, minutes_old: u64| {
        write(store, &format!("LEASEHOLD_PREFIX=p/\n{lines}"));
        let changed = SystemTime::now() - Duration::from_secs(minutes_old * 60);
        let file = File::open(store.path().join(FILE)).unwrap();
        file.set_modified(changed).unwrap();
        let said = ask(store, "jobs --check --json --crontab");
        let report = said.json();
        let count = report["jobs"].as_array().unwrap().len();
        json!([said.code(), count, report["pending"], report["missing"]])
    };
    let kept = "# leasehold: kept\n@yearly true\n# leasehold: off --no-record\n* * * * * true\n";
    let new = |deadline| {
        format!(
            "{kept}# leasehold: new --deadline {deadline}\n{} true",
            minutes_ago(10)
        )
    };
    for nothing in ["", "# leasehold: off --no-record\n* * * * * true\n"] {
        assert_eq!(check(nothing, 20), json!([1, 0, [], []]));
    }
    assert_eq!(check(kept, 20), json!([0, 1, [], []]));
    assert_eq!(check(&new("5m"), 8), json!([0, 1, ["new"], []]));
    assert_eq!(check(&new("1h"), 20), json!([0, 1, ["new"], []]));
    assert_eq!(check(&new("5m"), 20), json!([1, 1, [], ["new"]]));
    assert_eq!(
        check(&format!("{kept}@daily unnamed"), 0),
        json!([1, 1, [], []])
    );
    assert_eq!(
        check("# leasehold: retired\n@yearly true", 0),
        json!([1, 1, [], []])
    );
}

#[test]
fn a_new_job_whose_first_run_is_blocked_is_described_as_due() {
    let store = &Store::new();
    write(
        store,
        &(job("due", &minutes_ago(10), "true") + &job("later", &minutes_ago(30), "true")),
    );
    let file = File::open(store.path().join(FILE)).unwrap();
    let changed = SystemTime::now() - Duration::from_secs(20 * 60);
    file.set_modified(changed).unwrap();
    let said = ask(store, "jobs --check --crontab");
    assert_eq!(said.code(), 0, "{said:?}");
    for line in [
        "due: its first run has been due since ",
        "its runner may be stopped, or waiting for a lock",
        "later: its first run is not due yet",
    ] {
        assert!(said.stdout.contains(line), "{said:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_new_schedule_that_no_runner_follows_fails_the_check() {
    let store = &Store::new();
    let check = || ask(store, "jobs --check --overdue-after 1s --crontab");
    write(store, &job("a", "@yearly", "true"));
    assert_eq!(ask(store, "crontab run --now a").code(), 0);
    write(store, &job("a", "@monthly", "true"));
    assert_eq!(check().code(), 0);
    write(store, &job("a", "* * * * *", "true"));
    let due = (seconds() / 60 + 1) * 60;
    thread::sleep(Duration::from_secs(due + 2 - seconds()));
    let said = check();
    assert!(
        said.code() == 1 && said.stdout.contains("overdue"),
        "{said:?}"
    );
}
