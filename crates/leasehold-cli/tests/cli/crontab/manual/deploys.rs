//! The advice of "Pausing for a deploy", followed as the page gives it.

use std::{fs, os::unix::fs::symlink};

use leasehold_testkit::{
    deployments::Kind,
    servers::{RedisServer, require},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{commands, section};
use crate::{
    crontab::{FILE, ask, command, job, late::add_history, minutes_ago, write},
    kit::{Running, Store, wait_until},
    recipes::shell,
};

const ALL: [&str; 3] = ["daily", "tick", "frozen"];

fn advice() -> String {
    section("docs/scheduled-jobs.md", "Pausing for a deploy")
}

/// A crontab with a colleague's pause. Its jobs last until the file `finish` exists.
fn prepare(kind: Kind) -> Store {
    let store = Store::on(kind);
    let work = "touch working; until [ -e finish ]; do sleep 0.01; done";
    let schedules = ["@daily", "* * * * *", "@daily"];
    let lines = ALL
        .iter()
        .zip(schedules)
        .map(|(name, it)| job(name, it, work));
    write(&store, &String::from_iter(lines));
    assert_eq!(
        ask(&store, "jobs --pause frozen --for 3d --crontab").code(),
        0
    );
    symlink(require("jq"), store.path().join("jq")).unwrap();
    store
}

/// Starts the page's command. `deploy` stands for `deploy.sh`, and the wait lasts for `patience`.
fn start_deploy(store: &Store, deploy: &str, patience: u32) -> Running {
    let script = include_str!("../../../../../../examples/pause-and-deploy.sh");
    let script = script.replace("./deploy.sh", deploy);
    let script = script.replace("+ 600", &format!("+ {patience}"));
    // Renaming leaves the script of a deploy that is running as it is.
    fs::write(store.path().join("script"), script).unwrap();
    fs::rename(
        store.path().join("script"),
        store.path().join("pause-and-deploy.sh"),
    )
    .unwrap();
    let calls = commands(&advice(), "leasehold run ");
    shell(store, &format!("exec {}", calls[0]))
}

fn paused(store: &Store) -> Value {
    let report = ask(store, "jobs --json --crontab").json();
    let mut names = ALL.to_vec();
    let pauses = report["paused"].as_array().unwrap();
    names.retain(|name| pauses.iter().any(|it| it["name"] == *name));
    json!(names)
}

fn start_job(store: &Store, name: &str) -> Running {
    let run = Running::start(&mut command(store, &format!("crontab run --now {name}")));
    let sign = store.path().join("working");
    wait_until("the job works", || fs::remove_file(&sign).is_ok());
    run
}

#[test]
#[ignore = "needs jq"]
fn the_second_of_two_overlapping_deploys_also_runs_with_its_jobs_paused() {
    for kind in [Kind::Redis, Kind::Postgres] {
        let store = &prepare(kind);
        // A deploy script may take a lock of its own.
        let deploy = format!("leasehold run deploy -c '{}'", store.script());
        let first = start_deploy(store, &deploy, 600);
        store.wait_begun();
        let second = start_deploy(store, "touch second; sleep 300", 600);
        let has_begun = || store.path().join("second").exists();
        wait_until("the second deploy waits or has begun", || {
            second.stderr().contains("waiting for lock") || has_begun()
        });
        store.let_end();
        assert_eq!(first.end().code(), 0);
        wait_until("the second deploy has begun", has_begun);
        assert_eq!(paused(store), json!(ALL));

        second.signal(Signal::SIGTERM);
        assert_ne!(second.end().code(), 0);
        assert_eq!(paused(store), json!(["frozen"]));
    }
}

#[test]
#[ignore = "needs jq"]
fn the_documented_deploy_waits_for_running_jobs_but_not_for_ever() {
    for kind in [Kind::Redis, Kind::Postgres] {
        let store = &prepare(kind);
        let finish = store.path().join("finish");
        for name in ALL {
            let run = start_job(store, name);
            let said = start_deploy(store, "echo deployed", 1).end();
            assert_eq!(said.code(), 1, "{said:?}");
            assert!(
                said.stderr.contains(&format!("waiting for {name}")),
                "{said:?}"
            );
            assert_eq!(paused(store), json!(["frozen"]));

            let deploy = start_deploy(store, "test -e finish", 600);
            wait_until("the jobs are paused", || paused(store) == json!(ALL));
            fs::write(&finish, "").unwrap();
            assert_eq!((run.end().code(), deploy.end().code()), (0, 0));
            fs::remove_file(&finish).unwrap();
        }
    }
}

#[test]
#[ignore = "needs jq"]
fn the_documented_deploy_warns_of_a_wrong_store_and_may_replace_the_crontab() {
    let store = &prepare(Kind::File);
    assert_eq!(ask(store, "jobs --resume --crontab").code(), 0);
    let replace = "cp app.cron old; sed -i s/tick/renamed/ app.cron";
    let said = start_deploy(store, replace, 600).end();
    assert_eq!(said.code(), 0, "{said:?}");
    let warning = "no job of the crontab has a record";
    assert!(said.stderr.contains(warning), "{said:?}");
    fs::rename(store.path().join("old"), store.path().join(FILE)).unwrap();
    assert_eq!(paused(store), json!([]));

    let said = start_deploy(store, "export TMPDIR=removed", 600).end();
    assert_eq!((said.code(), paused(store)), (0, json!([])), "{said:?}");

    // A failed resume must not look like a lost lock, and a deploy may find nothing to pause.
    let resume = "leasehold jobs --resume daily";
    assert_eq!(start_deploy(store, resume, 600).end().code(), 1);
    assert_eq!(ask(store, "jobs --pause --for 3d --crontab").code(), 0);
    assert_eq!(start_deploy(store, "true", 600).end().code(), 0);
    assert_eq!(paused(store), json!(ALL));
}

#[test]
#[ignore = "needs jq"]
fn the_advice_for_a_removed_line_pauses_it_and_shows_its_run() {
    let store = &prepare(Kind::File);
    let run = start_job(store, "daily");
    let calls = commands(&advice(), "leasehold jobs --pause");
    let call = calls[0].replace("deployed.cron", FILE);
    let call = call.replace("old-report", "daily");
    let is_running = || shell(store, &call).end().stdout.contains("still running");
    assert!(is_running());
    fs::write(store.path().join("finish"), "").unwrap();
    assert_eq!(run.end().code(), 0);
    assert!(!is_running());
    assert_eq!(paused(store), json!(["daily", "frozen"]));
}

/// No runner was up two minutes ago, when each of these lines was due.
#[test]
fn the_table_of_deploys_says_which_daily_runs_start_late() {
    let server = &RedisServer::start();
    let (store, due) = (&Store::at(&server.url()), &minutes_ago(2));
    add_history(server, store, "old", due);
    add_history(server, store, "paused", due);
    add_history(server, store, "changed", &minutes_ago(10));
    let lines = ["old", "paused", "new", "changed"];
    write(
        store,
        &lines
            .map(|it| job(it, due, "echo $LEASEHOLD_NAME"))
            .concat(),
    );
    for options in ["--pause --for 30m", "--resume"] {
        assert_eq!(
            ask(store, &format!("jobs paused {options} --crontab")).code(),
            0
        );
    }
    let started = ask(store, "crontab run --once").stdout;
    let advice = advice();
    for (name, row, column) in [
        ("old", "| of a daily job", 2),
        ("paused", "| of a daily job", 3),
        ("new", "| of a new line", 2),
        ("changed", "| of a new line", 2),
    ] {
        let row = advice.lines().find(|it| it.starts_with(row)).unwrap();
        let is_promised = row.split('|').nth(column).unwrap().contains("starts late");
        assert_eq!(started.lines().any(|it| it == name), is_promised, "{name}");
    }
}
