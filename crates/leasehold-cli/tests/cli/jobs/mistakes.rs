//! What a cron job says about a mistake, and the options that avoid one.

use std::{fs, process::Command};

use leasehold_testkit::{
    platform::{IS_POSIX, require_linux, require_that},
    servers::{RedisServer, refusing_address},
};
use serde_json::json;

use super::{ask, cron::Daily, record};
use crate::kit::{Marker, Running, Said, Store, finish, wait_until};

/// The status, the output and the messages.
fn result(said: &Said) -> (i32, &str, &str) {
    (said.code(), &said.stdout, &said.stderr)
}

#[test]
fn a_command_line_runs_whole_under_the_lock_and_only_on_one_host() {
    let (store, daily) = (&Store::new(), Daily::minutes_ago(0));
    let output = store.path().join("dump");
    let line = format!("echo $LEASEHOLD_NAME | tr j J > {}", output.display());
    for _ in 0..2 {
        let said = finish(daily.command(store, "").args(["-c", &line]));
        assert_eq!(result(&said), (0, "", ""));
        assert_eq!(fs::read_to_string(&output).unwrap(), "Job\n");
    }
    for (shell, output) in [
        ("/bin/echo", "-c echo $0\n"),
        ("/usr/sbin/nologin", "/bin/sh\n"),
        ("", "/bin/sh\n"),
    ] {
        let said = finish(
            store
                .command(["elect", "a", "-c", "echo $0"])
                .env("SHELL", shell),
        );
        assert_eq!(result(&said), (0, output, ""));
    }
    for wrong in [&["-c", " "][..], &["-c", "true", "--", "true"]] {
        assert_eq!(store.ask(["run", "a"].iter().chain(wrong)).code(), 125);
    }
    let status = format!("KEY=secret {} status a", env!("CARGO_BIN_EXE_leasehold"));
    let said = store.ask(["run", "a", "-c", &status]);
    assert!(
        said.code() == 0 && !said.stdout.contains("secret"),
        "{said:?}"
    );
}

#[test]
fn a_call_that_another_schedule_skips_says_so_once() {
    let (store, daily) = (&Store::new(), Daily::minutes_ago(0));
    let minute = daily.expression.split(' ').next().unwrap();
    let hourly = Daily {
        expression: format!("{minute} * * * *"),
        ..daily.clone()
    };
    assert!(hourly.runs(store, "", 0));
    let said = daily.call(store, "", 0).end();
    assert_eq!((said.code(), &*said.stdout), (0, ""));
    for part in [&daily.expression, &hourly.expression, "--also"] {
        assert!(said.stderr.contains(part), "{said:?}");
    }
    for line in [&daily, &hourly] {
        assert_eq!(result(&line.call(store, "", 0).end()), (0, "", ""));
    }
    let other = format!("{} UTC", daily.expression);
    assert_eq!(record(store)["conflicting_schedules"], json!([other]));
    assert!(
        ask(store, "jobs")
            .stdout
            .contains(&format!("also scheduled as {other}"))
    );
}

#[test]
fn a_change_of_schedule_is_silent_and_a_second_zone_is_not() {
    let (store, [old, new]) = (&Store::new(), [200, 0].map(Daily::minutes_ago));
    assert!(old.runs(store, "--deadline 6h", 0));
    let run = |zone| {
        let line = format!("run job --timezone {zone} --deadline 6h -c true --cron");
        store.ask(line.split(' ').chain([&*new.expression]))
    };
    assert_eq!(result(&run("Etc/GMT-2")), (0, "", ""));
    let said = run("UTC");
    assert!(said.stderr.contains("the same time zone"), "{said:?}");
}

#[test]
fn a_scheduler_in_another_zone_fails_the_call_and_the_check_unless_somebody_has_run_the_job() {
    // Every minute of this hour and the next, by the clock of `date`.
    let this_hour = |tz: Option<&str>| {
        let mut date = Command::new("date");
        let hour = finish(
            date.arg("+%H")
                .env_remove("TZ")
                .envs(tz.map(|it| ("TZ", it))),
        );
        let hour: u8 = hour.stdout.trim().parse().unwrap();
        format!("* {hour},{} * * *", (hour + 1) % 24)
    };
    let host = finish(Command::new("date").arg("+%z").env_remove("TZ")).stdout;
    let offset = host[..3].parse::<i8>().unwrap();
    // That many hours east of this host. The sign of these names is reversed.
    let zone = |east: i8| format!("Etc/GMT{:+}", 12 - (offset + east + 12).rem_euclid(24));
    let call = |store: &Store, schedule: &str, tz: &str, options: &str| {
        let line = format!("run job --timezone {} {options} -c true --cron", zone(6));
        let mut command = store.command(line.split_whitespace().chain([schedule]));
        finish(command.env("TZ", tz))
    };
    let (store, tz) = (&Store::new(), &zone(12));
    let elsewhere = this_hour(Some(tz));
    assert_eq!(result(&call(store, &elsewhere, &zone(18), "")), (0, "", ""));
    assert!(!store.file().exists());
    // A program's scheduler follows TZ, and cron ignores it.
    for (schedule, tz) in [(elsewhere, tz), (this_hour(None), &zone(6))] {
        let store = &Store::new();
        let said = call(store, &schedule, tz, "");
        assert!(
            said.code() == 125 && said.stderr.contains("host's zone"),
            "{said:?}"
        );
        assert_eq!(ask(store, "jobs --check").code(), 1);
        assert_eq!(record(store)["summary"], "failed to start (status 125)");
        let down = Store::at(&format!("redis://{}", refusing_address()));
        let said = call(&down, &schedule, tz, "--connect-timeout 100ms");
        assert_eq!(result(&said), (0, "", ""));
        call(store, &schedule, tz, "--now");
        assert_eq!(result(&call(store, &schedule, tz, "")), (0, "", ""));
        assert_eq!(ask(store, "jobs --check").code(), 0);
    }
}

#[test]
fn a_job_shows_the_daemon_that_it_waits_for_and_keeps_its_commands_status() {
    require_linux();
    // The portable code loses a daemon whose parent exits at once.
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, daily, daemon) = (&Store::new(), Daily::minutes_ago(0), Marker::new());
    let script = format!("setsid sleep {} & exit 0", daemon.text());
    let run = daily.start(store, "", &["sh", "-c", &script]);
    wait_until("the record names it", || {
        record(store)["last_run"]["waiting_for"].is_string()
    });
    let shown = ask(store, "jobs").stdout;
    assert!(
        shown.contains("exited (status 0), waiting for sleep (")
            && shown.contains("--leave-daemons"),
        "{shown}"
    );
    daemon.kill();
    assert_eq!(run.end().code(), 0);
    assert_eq!(
        store.status("leasehold-job.job")["holders"]
            .as_array()
            .unwrap()
            .len(),
        1
    );

    let said = daily
        .start(store, "--now --max-hold 6s", &["sh", "-c", &script])
        .end();
    assert!(
        said.code() == 123 && said.stderr.contains("when it exited with 0"),
        "{said:?}"
    );
    let run = record(store)["last_run"].take();
    assert_eq!(
        (&run["outcome"], &run["status"]),
        (&json!("terminated"), &json!(0))
    );
}

#[test]
fn another_librarys_lock_skips_a_call_if_it_expires_and_blocks_it_otherwise() {
    let server = RedisServer::start();
    let (store, daily) = (&Store::at(&server.url()), Daily::minutes_ago(0));
    server.cli(&["SET", "lock:job", "theirs", "EX", "600"]);
    assert_eq!(result(&daily.call(store, "", 0).end()), (0, "", ""));
    server.cli(&["PERSIST", "lock:job"]);
    assert_eq!(daily.call(store, "--skip-if-busy", 0).end().code(), 124);
}

#[test]
fn a_call_is_blocked_by_another_lock_or_skips_it_or_waits_for_it() {
    let (store, daily) = (&Store::new(), Daily::minutes_ago(0));
    let lease = ask(store, "acquire data --ttl 1h").stdout;
    let calls = [
        "--wait 1h",
        "",
        "--skip-if-busy",
        "--skip-if-busy -E 9",
        "--now",
    ];
    let [waiting, others @ ..] = calls.map(|it| daily.call(store, &format!("--also data {it}"), 0));
    let others = others.map(Running::end);
    assert_eq!(others.each_ref().map(Said::code), [124, 0, 9, 124]);
    assert!(others[0].stderr.contains("status data"), "{others:?}");
    assert_eq!(result(&others[1]), (0, "", ""));
    store.ask(["release", lease.trim()]);
    assert_eq!(result(&waiting.end()), (0, &*daily.occurrence, ""));
    assert!(!store.is_held("data"));
    let said = daily
        .start(
            store,
            "--also data --now",
            &["printenv", "LEASEHOLD_FENCING_TOKENS"],
        )
        .end();
    assert_eq!(said.stdout.split(' ').count(), 2, "{said:?}");
}
