//! Calls in an occurrence's own minute: what the command gets, the log, and signals.

use std::{fs, os::unix::ffi::OsStrExt, process::Command, thread, time::Duration};

use leasehold_testkit::{
    on_deployments,
    platform::require_linux,
    servers::{RedisServer, refusing_address},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{FILE, ask, command, due_now, job, without_times, write};
use crate::{
    kit::{Marker, Running, Said, Store, finish, wait_until},
    terminal::Terminal,
};

#[test]
fn three_hosts_run_each_line_once_with_its_input_and_variables() {
    require_linux();
    let (store, due, agent) = (&Store::new(), &due_now(), Marker::new());
    let home = store.path().join("home");
    fs::create_dir(&home).unwrap();
    let lines = [
        job("first", due, r#"echo "[$A] $0 $INHERITED" >> first"#),
        "A = 'one  $two' \n".into(),
        job("input", due, r"tr a-z A-Z >> input%a \% b%c"),
        job(
            "agent",
            due,
            &format!(
                "setsid sleep {} >/dev/null 2>&1 & echo >> agent",
                agent.text()
            ),
        ),
        job(
            "secret",
            due,
            r"ps -o args= -p $PPID >> secret; env | grep -c one >> secret",
        ),
        format!("SHELL=/bin/bash\nHOME={}\nA=last\n", home.display()),
        job("last", due, r#"echo "[$A] $0 $SHELL" 100\% 'a\\b' >> last"#),
    ];
    write(store, &lines.concat());
    let hosts = [(); 3].map(|()| {
        let mut host = command(store, "crontab run --once");
        Running::start(host.env_clear().envs([
            ("INHERITED", "x"),
            ("SHELL", "/bin/false"),
            ("PATH", "/usr/bin:/bin"),
        ]))
    });
    for said in hosts.map(Running::end) {
        assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
    }
    let read = |name: &str| fs::read_to_string(store.path().join(name)).unwrap();
    assert_eq!(read("first"), "[] /bin/sh x\n");
    assert_eq!(read("input"), "A % B\nC\n");
    assert_eq!(read("home/last"), "[last] /bin/bash /bin/bash 100% a\\b\n");
    assert!(read("secret").ends_with("\n1\n") && !read("secret").contains("$two"));
    assert_eq!((&*read("agent"), agent.alive()), ("\n", 1));
}

#[test]
fn the_files_variables_do_not_move_the_locks_and_its_bytes_reach_the_command() {
    require_linux();
    let store = &Store::new();
    let mut text = b"LEASEHOLD_URL=file:\nCRON_TZ=UTC\nXDG_STATE_HOME=/dev/null\nA=\xe9\n".to_vec();
    text.extend(
        job("a", &due_now(), "echo $A $XDG_STATE_HOME > ")
            .trim_end()
            .bytes(),
    );
    text.extend(b"\xff");
    fs::write(store.path().join(FILE), text).unwrap();
    let said = finish(command(store, "crontab run --once").env("XDG_STATE_HOME", store.path()));
    assert_eq!((said.code(), &*said.stderr), (0, ""));
    let written = fs::read(store.path().join(std::ffi::OsStr::from_bytes(b"\xff")));
    assert_eq!(written.unwrap(), b"\xe9 /dev/null\n");
}

#[test]
fn once_prints_the_output_and_fails_for_a_job_or_an_invalid_line() {
    let (store, due) = (&Store::new(), &due_now());
    let lines = [
        job("a", due, "echo out; echo err >&2; exit 3"),
        format!("{due} echo unnamed\n{}", job("b", due, "echo named")),
        format!("SHELL=/missing\n{}", job("c", due, "true")),
    ];
    let [failed, invalid, unstarted] = lines.map(|lines| {
        write(store, &lines);
        let said = ask(store, "crontab run --once");
        assert_eq!(said.code(), 1, "{said:?}");
        said
    });
    let mail = ("out\n", "err\nerror: a: failed (status 3)\n");
    assert_eq!((&*failed.stdout, &*failed.stderr), mail);
    assert!(
        invalid.stdout == "named\n" && invalid.stderr.contains("app.cron:4: the job has no name")
    );
    assert!(
        unstarted.stderr.contains("cannot run /missing"),
        "{unstarted:?}"
    );
    // A host that has the shell can still run it.
    write(store, &job("c", due, "echo ran"));
    assert_eq!(ask(store, "crontab run --once").stdout, "ran\n");
}

#[test]
fn the_first_call_waits_for_an_obstacle_and_delays_no_other_job() {
    let (store, due) = (&Store::new(), &due_now());
    let lease = store.ask("acquire shared --ttl 1h".split(' ')).stdout;
    let lines = [
        job("waits --also shared", due, "echo waits"),
        job("gives-up --also shared --wait 1s", due, "echo never"),
        job("free", due, "echo free"),
    ];
    write(store, &lines.concat());
    let runner = Running::start(&mut command(store, "crontab run --once"));
    wait_until("one has run and one has given up", || {
        runner.stdout() == "free\n" && runner.stderr().contains("blocked")
    });
    // A line that has never run never starts late.
    assert!(!runner.stderr().contains("late start"));
    store.ask(["release", lease.trim()]);
    let said = runner.end();
    assert_eq!(
        (said.code(), &*said.stdout),
        (1, "free\nwaits\n"),
        "{said:?}"
    );
}

#[test]
fn an_outage_is_reported_for_each_job_that_is_not_due_every_minute() {
    let (store, due) = (
        &Store::at(&format!("redis://{}", refusing_address())),
        due_now(),
    );
    let minute: u32 = due.split(' ').next().unwrap().parse().unwrap();
    let frequent = format!("{}-{minute} * * * *", minute / 5 * 5);
    let lines = [
        job("daily --wait 1s", &due, "true"),
        job("frequent --wait 1s", &frequent, "true"),
    ];
    write(store, &lines.concat());
    let said = ask(store, "crontab run --once");
    assert!(
        said.code() == 1
            && said
                .stderr
                .contains("the job daily was not run on this host, and may have run on another"),
        "{said:?}"
    );
    assert!(said.stderr.contains("frequent"), "{said:?}");
}

#[test]
fn the_foreground_logs_each_line_with_its_jobs_name_and_rereads_the_file() {
    let store = &Store::new();
    write(
        store,
        &job("'a \"b'", &due_now(), "echo 1; printf 2 >&2; exit 3"),
    );
    let runner = Running::start(&mut command(store, "crontab run --log-format json"));
    wait_until("the job has ended", || {
        runner.stderr().contains("\"failed\"")
    });
    let log = runner.stderr() + &runner.stdout();
    let lines = log
        .lines()
        .skip(1)
        .map(|it| serde_json::from_str::<Value>(it).unwrap());
    let facts = lines.map(|it| match it["stream"].as_str() {
        Some(stream) => json!([it["job"], stream, it["message"]]),
        None => json!([it["job"], it["event"], it["status"]]),
    });
    let expected = json!([
        ["a \"b", "started", null],
        ["a \"b", "stderr", "2"],
        ["a \"b", "failed", 3],
        ["a \"b", "stdout", "1"],
    ]);
    assert_eq!(facts.collect::<Value>(), expected);

    write(store, "@daily unnamed");
    wait_until("the error", || {
        runner.stderr().contains("app.cron:4: the job has no name")
    });
    write(store, "LEASEHOLD_URL=file:other");
    wait_until("the refusal", || {
        runner.stderr().contains("previous jobs stay")
    });
    runner.signal(Signal::SIGTERM);
    assert_eq!(runner.end().code(), 0);
}

#[test]
fn term_to_process_1_cancels_a_waiting_call_and_lets_a_running_job_finish() {
    let (store, due) = (&Store::new(), &due_now());
    store.ask("acquire shared --ttl 1h".split(' '));
    let script = format!("kill -TERM 1; {}; sleep 0.5; echo finished", store.script());
    write(
        store,
        &(job("waits --also shared", due, "echo never") + &job("runs", due, &script)),
    );
    let mut runner = store.in_pid_namespace(env!("CARGO_BIN_EXE_leasehold"));
    let runner = Running::start(
        runner
            .current_dir(store.path())
            .args(["crontab", "run", FILE]),
    );
    wait_until("it stops", || runner.stderr().contains("stopping when"));
    store.let_end();
    let said = runner.end();
    assert_eq!(
        (said.code(), &*without_times(&said.stdout)),
        (0, "runs: finished\n"),
        "{said:?}"
    );
    assert!(said.stderr.contains("runs: succeeded"), "{said:?}");
    let log = without_times(&said.stderr);
    let waits = Vec::from_iter(log.lines().filter(|it| it.contains("waits")));
    assert_eq!(
        waits,
        ["note: waits: cancelled before its start, because the runner is stopping"]
    );
}

#[test]
fn a_second_signal_terminates_the_jobs_and_a_killed_runner_leaves_them_under_their_locks() {
    for is_killed in [false, true] {
        let (store, marker) = (&Store::new(), Marker::new());
        write(
            store,
            &job("a --ttl 10s", &due_now(), marker.script("").trim()),
        );
        let runner = Running::start(&mut command(store, "crontab run"));
        marker.wait_alive(2);
        if is_killed {
            runner.signal(Signal::SIGKILL);
            runner.end();
            assert!(store.is_held("a") && marker.alive() == 2);
            store.ask("release --force a --yes".split(' '));
        } else {
            runner.signal(Signal::SIGINT);
            wait_until("it stops", || runner.stderr().contains("stopping when"));
            assert_eq!(marker.alive(), 2);
            runner.signal(Signal::SIGTERM);
            assert!(
                runner
                    .end()
                    .stderr
                    .contains("a: failed (status 143, SIGTERM)")
            );
        }
        marker.wait_alive(0);
    }
}

#[test]
fn a_line_gets_the_ttl_that_its_schedule_and_its_partners_allow() {
    let (store, due) = (&Store::new(), &due_now());
    let lines = [
        ("daily", "300000"),
        ("explicit --ttl 7s", "7000"),
        ("urgent --deadline 3m", "90000"),
        ("very-urgent --deadline 50s", "30000"),
        ("partner --also disk", "150000"),
    ];
    let print = "echo $LEASEHOLD_NAME $LEASEHOLD_TTL_MS";
    let text = lines.map(|it| job(it.0, due, print)).concat();
    let others = [
        job("frequent --also disk", "*/10 0 29 2 *", "true"),
        job("irregular", "0,2 0 29 2 *", "true"),
        job("free --allow-overlap", "0 0 29 2 *", "true"),
    ];
    write(store, &(text + &others.concat()));
    let said = ask(store, "crontab run --once");
    for (options, ttl) in lines {
        let expected = format!("{} {ttl}", options.split(' ').next().unwrap());
        assert!(
            said.stdout.lines().any(|it| it == expected),
            "{expected}: {said:?}"
        );
    }
    let report = ask(store, "crontab check --json").json();
    let outages = report["jobs"].as_array().unwrap().iter();
    let outages: Value = outages.map(|it| it["survives_outage_ms"].clone()).collect();
    let expected = json!([167_000, 0, 45_000, 10_000, 80_000, 80_000, 10_000, null]);
    assert_eq!(outages, expected);
    assert!(ask(store, "crontab check").stdout.contains("  2 m 47 s\n"));
}

on_deployments! {
    #[ignore = "soak"]
    a_lines_ttl_is_never_below_the_stores_default: jobs => |kind| least_ttl(&Store::on(kind));
    slow: redis_sentinel postgres etcd;
}

fn least_ttl(store: &Store) {
    let print = "echo $LEASEHOLD_TTL_MS";
    let ttl = |said: Said| said.stdout.trim().parse::<u32>().unwrap();
    // A frequent job does not get the TTL that covers a failover.
    let default = ttl(store.ask(["run", "plain", "--once-per", "1m", "-c", print]));
    for (deadline, own) in [("20s", 10_000), ("90s", 45_000), ("1h", 300_000)] {
        write(
            store,
            &job(
                &format!("{deadline} --deadline {deadline}"),
                "@daily",
                print,
            ),
        );
        let said = ask(store, &format!("crontab run --now {deadline}"));
        assert_eq!(ttl(said), default.max(own), "{deadline}");
    }
}

#[test]
#[ignore = "soak"]
fn a_daily_job_survives_the_outage_that_check_prints_at_the_worst_moment() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    write(
        store,
        &job(
            "daily",
            &due_now(),
            &format!("{}; echo done", store.script()),
        ),
    );
    let outage = ask(store, "crontab check --json").json()["jobs"][0]["survives_outage_ms"].take();
    let runner = Running::start(&mut command(store, "crontab run --once"));
    store.wait_begun();
    // The first renewal comes after 90 to 110 s.
    thread::sleep(Duration::from_secs(88));
    server.pause();
    thread::sleep(Duration::from_millis(outage.as_u64().unwrap()) + Duration::from_secs(22));
    server.resume();
    wait_until("it is renewed", || {
        store.status("daily")["holders"][0]["remaining_ms"].as_u64() > Some(200_000)
    });
    store.let_end();
    let said = runner.end();
    assert_eq!((said.code(), &*said.stdout), (0, "done\n"), "{said:?}");
}

#[test]
fn a_line_is_run_by_hand_with_its_locks_variables_and_status() {
    let store = &Store::new();
    let lines = [
        "A=b\n".into(),
        job(
            "a --also index --skip-if-busy --wait 1h",
            "0 0 29 2 *",
            "echo $A $(cat); exit 3%c",
        ),
        job("due", "* * * * *", "echo never"),
    ];
    write(store, &lines.concat());
    let lease = store.ask("acquire index --ttl 1h".split(' ')).stdout;
    let said = ask(store, "crontab run --now a");
    assert_eq!((said.code(), &*said.stdout), (124, ""), "{said:?}");
    store.ask(["release", lease.trim()]);
    for _ in 0..2 {
        let said = ask(store, "crontab run --now a");
        assert_eq!((said.code(), &*said.stdout), (3, "b c\n"), "{said:?}");
    }
    assert_eq!(store.status("a")["job"]["last_run"]["manual"], true);
    let said = ask(store, "crontab run --now b");
    assert!(
        said.code() == 2 && said.stderr.contains("no valid job b"),
        "{said:?}"
    );

    write(store, &job("a", "0 0 29 2 *", &store.script()));
    let running = Running::start(&mut command(store, "crontab run --now a"));
    store.wait_begun();
    running.signal(Signal::SIGINT);
    assert_eq!(running.end().code(), 143);
}

#[test]
fn a_line_that_is_run_by_hand_has_no_terminal_to_prompt_on() {
    let store = &Store::new();
    write(store, &job("a", "@daily", "cat /dev/tty || exit 3"));
    let mut terminal = Terminal::new(store);
    terminal.press("$LEASEHOLD crontab run app.cron --now a; echo status $?\n");
    terminal.wait_for("status 3\r");
}

#[test]
fn more_jobs_run_than_the_soft_limit_on_files_allows_and_each_gets_that_limit() {
    let (store, due) = (&Store::new(), &due_now());
    let script = format!("ulimit -n; {}", store.script());
    let lines = (0..10).map(|it| job(&format!("job-{it} --no-record"), due, &script));
    write(store, &lines.collect::<String>());
    let mut runner = Command::new("sh");
    let line = format!("ulimit -S -n 40; exec \"$0\" crontab run {FILE}");
    runner.args(["-c", &line, env!("CARGO_BIN_EXE_leasehold")]);
    let runner = Running::start(runner.current_dir(store.path()).env_remove("LEASEHOLD_URL"));
    wait_until("all have started, or one cannot", || {
        runner.stdout().lines().count() == 10 || runner.stderr().contains("error")
    });
    store.let_end();
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert_eq!(said.stdout.matches(": 40\n").count(), 10, "{said:?}");
}

#[test]
fn the_runner_logs_why_a_line_waits_or_is_paused_and_cron_gets_no_mail() {
    let store = &Store::new();
    write(store, &job("prune", &super::minutes_ago(30), "true"));
    assert_eq!(ask(store, "crontab run --now prune").code(), 0);
    assert_eq!(store.ask("acquire disk --ttl 1h".split(' ')).code(), 0);
    let line = job("prune --also disk", &due_now(), "echo ran");
    write(store, &format!("LEASEHOLD_ON_FAILURE=touch alert\n{line}"));
    let once = Running::start(&mut command(store, "crontab run --once"));
    let runner = Running::start(&mut command(store, "crontab run"));
    wait_until("it logs the wait", || {
        runner.stderr().contains("; waiting until")
    });
    assert_eq!(
        store.ask("jobs --pause prune --for 1h".split(' ')).code(),
        0
    );
    wait_until("it logs the pause", || {
        runner.stderr().contains("paused the job")
    });
    let said = once.end();
    assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
    runner.signal(Signal::SIGTERM);
    let log = runner.end().stderr;
    assert_eq!(log.matches("is blocked by").count(), 1, "{log}");
    assert!(log.contains(env!("CARGO_PKG_VERSION")), "{log}");
    assert!(!store.path().join("alert").exists());
}
