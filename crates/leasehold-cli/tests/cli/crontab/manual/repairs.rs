//! The manual's procedures that can stop work or skip a run, followed as the pages give them.

use std::{fs, os::unix::fs::symlink, process::Command, time::UNIX_EPOCH};

use leasehold_testkit::{
    deployments::Kind,
    platform::require_linux,
    servers::{PostgresServer, require},
};

use super::{commands, section};
use crate::{
    crontab::{FILE, ask, command, job, minutes_ago, write},
    kit::{Running, Said, Store, finish, wait_until},
    recipes::shell,
};

const OPERATIONS: &str = "docs/operations.md";
const RULES: &str = "docs/job-rules.md";

#[track_caller]
fn follow(store: &Store, line: &str) -> Said {
    let said = shell(store, line).end();
    assert_eq!(said.code(), 0, "{line}: {said:?}");
    said
}

#[test]
#[ignore = "needs ps"]
fn the_search_for_a_holders_process_tells_a_live_job_from_a_dead_one() {
    let advice = section(OPERATIONS, "A lock is stuck");
    for kind in [Kind::Redis, Kind::Postgres] {
        for schedule in ["@daily", "* * * * *"] {
            let store = &Store::on(kind);
            symlink(require("ps"), store.path().join("ps")).unwrap();
            let work = format!("echo $LEASEHOLD_TTL_MS > ttl; {}", store.script());
            write(store, &job("backup", schedule, &work));
            let run = Running::start(&mut command(store, "crontab run --now backup"));
            store.wait_begun();
            if schedule == "@daily" {
                let ttl = fs::read_to_string(store.path().join("ttl")).unwrap();
                let seconds = ttl.trim().parse::<u64>().unwrap() / 3000;
                assert!(advice.contains(&format!("{seconds} seconds for a crontab's daily job")));
            }
            let status = follow(store, &commands(&advice, "leasehold status")[0]).stdout;
            let (_, holder) = status.split_once("process ").unwrap();
            let (pid, _) = holder.split_once(' ').unwrap();
            let search = commands(&advice, "ps ")[0].replace("4720", pid);
            follow(store, &search);

            follow(store, &format!("kill {pid}"));
            assert_eq!(run.end().code(), 143);
            assert_eq!(shell(store, &search).end().code(), 1);
        }
    }
}

/// The first row of the table under "A job did not run" that applies to the job `name`.
fn diagnosis(store: &Store, name: &str) -> String {
    let table = follow(store, &format!("leasehold jobs {name}")).stdout;
    let (head, row) = table.split_once('\n').unwrap();
    let cell = |column: &str| {
        let rest = head.find(column).and_then(|it| row.get(it..));
        rest.and_then(|it| it.split("  ").next())
            .unwrap_or_default()
    };
    let applies = |symptom: &&str| {
        let mut words = symptom.split('`').skip(1).step_by(2);
        words.any(|word| match word {
            "DUE" => cell(word).trim().ends_with("ago"),
            "PAUSED" | "SKIPPED" | "MISSED" => !cell(word).is_empty(),
            state => cell("STATE").contains(state),
        })
    };
    let advice = section(OPERATIONS, "A job did not run");
    let mut symptoms = advice.lines().filter_map(|it| it.split('|').nth(1));
    symptoms.find(applies).unwrap().trim().to_owned()
}

#[test]
fn a_job_that_did_not_run_is_not_diagnosed_as_a_success() {
    let store = &Store::new();
    for name in ["done", "skipped", "paused"] {
        let call = format!("leasehold run {name} --timezone UTC --cron");
        follow(store, &format!("{call} '{}' -- true", minutes_ago(30)));
    }
    follow(store, "leasehold acquire disk --ttl 1h");
    let call = "leasehold run skipped --also disk --skip-if-busy --timezone UTC --cron";
    follow(store, &format!("{call} '{}' -- true", minutes_ago(20)));
    follow(store, "leasehold jobs --pause paused --for 1h");
    follow(store, "leasehold run late --once-per 2s --ttl 1h -- true");
    wait_until("the next run is due", || {
        diagnosis(store, "late") == "`DUE` in the past"
    });
    assert_eq!(diagnosis(store, "done"), "`succeeded`");
    assert_eq!(diagnosis(store, "skipped"), "a time in `SKIPPED`");
    assert_eq!(diagnosis(store, "paused"), "a time in `PAUSED`");
}

#[test]
fn the_steps_after_a_restore_cover_every_line_and_keep_a_colleagues_pause() {
    let server = PostgresServer::start();
    let (store, due) = (&Store::at(&server.url()), &minutes_ago(2));
    let lines = [
        job("daily", due, "true"),
        job("quiet --no-record", due, "true"),
        job("tick", "* * * * *", "true"),
    ];
    write(store, &lines.concat());
    assert_eq!(ask(store, "crontab run --now tick").code(), 0);
    follow(store, "leasehold jobs --pause tick --for 3d");
    let backup = server.dump();
    let call = |name: &str| {
        let line = format!("leasehold run {name} --cron '{due}' --timezone UTC -- echo ran");
        follow(store, &line).stdout
    };
    assert_eq!(["daily", "quiet"].map(call), ["ran\n"; 2]);
    server.restore(&backup);

    let advice = section(OPERATIONS, "Keeping jobs from running again");
    for step in commands(&advice, "leasehold ") {
        let step = step.replace("FILE", FILE).replace("NAME", "tick");
        follow(store, &step.replace("DURATION", "3d"));
    }
    assert_eq!(["daily", "quiet"].map(call), [""; 2]);
    // The brief pauses have ended by the time that this one has.
    follow(store, "leasehold jobs --pause daily --for 2s");
    wait_until("the brief pauses end", || {
        store.status("daily")["pause"].is_null()
    });
    assert!(store.status("tick")["pause"].is_object());
}

#[test]
fn the_steps_for_a_shorter_period_let_the_job_run_and_spare_a_running_one() {
    let store = &Store::on(Kind::Redis);
    let advice = section(RULES, "Shortening a period");
    let is_kept = || {
        follow(store, &commands(&advice, "leasehold list")[0])
            .stdout
            .contains(" kept ")
    };
    let run = store.start(["run", "report", "--once-per", "1d", "-c", &store.script()]);
    store.wait_begun();
    assert!(!is_kept());
    store.let_end();
    assert_eq!(run.end().code(), 0);

    let call = "leasehold run report --once-per 1h -- echo ran";
    assert_eq!(shell(store, call).end().stdout, "");
    assert!(is_kept());
    follow(
        store,
        &commands(&advice, "leasehold release")[0].replace("NAME", "report"),
    );
    assert_eq!(follow(store, call).stdout, "ran\n");
}

#[test]
fn an_acknowledgement_ends_the_alert_of_a_job_that_is_overdue_at_its_old_time() {
    let store = &Store::new();
    crate::jobs::acks::overdue(store);
    assert_eq!(store.ask(["jobs", "--check", "job"]).code(), 1);
    let advice = section(RULES, "Changing a schedule");
    follow(
        store,
        &commands(&advice, "leasehold jobs")[0].replace("NAME", "job"),
    );
    assert_eq!(store.ask(["jobs", "--check", "job"]).code(), 0);
}

#[test]
fn forgetting_a_changed_job_satisfies_the_check_of_its_crontab_but_not_that_of_its_name() {
    let store = &Store::new();
    let call = "leasehold run report --cron @hourly --timezone UTC --now -- false";
    assert_eq!(shell(store, call).end().code(), 1);
    write(store, &job("report", &minutes_ago(120), "true"));
    assert_eq!(ask(store, "jobs --check --crontab").code(), 1);
    follow(store, "leasehold jobs --forget report");
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
    assert_eq!(store.ask(["jobs", "--check", "report"]).code(), 1);
}

/// Calls the job `report` on a host whose clock is `seconds` ahead, and says whether it ran.
fn runs_later(store: &Store, due: &str, seconds: u64) -> bool {
    // faketime would shift the timers of the guard process, which keeps its own name.
    let host = store.path().join("host");
    let _ = symlink(env!("CARGO_BIN_EXE_leasehold"), &host);
    // The last run's minimum hold would have ended by then.
    store.ask("release --force report --yes".split(' '));
    let mut call = Command::new(require("faketime"));
    call.args(["-m", "--exclude-monotonic", "-f", &format!("+{seconds}")]);
    call.arg(&host).env("FAKETIME_SKIP_CMDS", "leasehold");
    call.args(["run", "report", "--cron", due, "--timezone", "UTC"]);
    call.args(["-c", "echo"]).env("LEASEHOLD_URL", store.url());
    finish(&mut call).stdout == "\n"
}

#[test]
#[ignore = "needs faketime"]
fn a_missed_run_is_not_diagnosed_as_a_success_after_the_next_one() {
    require_linux();
    let store = &Store::new();
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let first = (now() / 60 + 2) * 60;
    for due in [first, first + 120] {
        assert!(runs_later(store, "* * * * *", due + 1 - now()));
    }
    assert_eq!(diagnosis(store, "report"), "a time in `MISSED`");
}

#[test]
#[ignore = "needs faketime"]
fn the_repair_after_a_fast_clock_lets_the_job_run_again() {
    require_linux();
    let repair = commands(&section(RULES, "Clock skew"), "leasehold release");
    for kind in [Kind::Redis, Kind::Postgres] {
        let (store, due) = (&Store::on(kind), &minutes_ago(20));
        let runs_on_day = |day: u64| runs_later(store, due, day * 24 * 3600);
        assert_eq!([0, 3, 1].map(runs_on_day), [true, true, false]);
        follow(store, &repair[0]);
        assert!(runs_on_day(1));
    }
}
