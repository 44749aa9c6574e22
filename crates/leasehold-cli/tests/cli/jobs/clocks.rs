//! The verdicts of `jobs` on every store, between hosts whose clocks are wrong.

use std::{
    os::unix::fs::symlink,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_testkit::{
    deployments::Kind,
    on_deployments,
    platform::require_linux,
    proxy::Proxy,
    servers::{PostgresServer, previous_cli, require},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{ask, cron::Daily, record, wait_for};
use crate::kit::{Running, Said, Store, finish, wait_until};

const HOUR: i64 = 3600;

fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    now.as_secs().try_into().unwrap()
}

/// `leasehold LINE` with a wall clock that is `ahead` by so many seconds. `_` stands for a space.
fn host(store: &Store, ahead: i64, line: &str) -> Command {
    require_linux();
    // faketime would shift the timers of the guard process, which keeps its own name.
    let program = store.path().join("host");
    let _ = symlink(env!("CARGO_BIN_EXE_leasehold"), &program);
    let mut command = Command::new(require("faketime"));
    command
        .args(["-m", "--exclude-monotonic", "-f", &format!("{ahead:+}")])
        .arg(program);
    command.args(line.split_whitespace().map(|it| it.replace('_', " ")));
    command
        .env("FAKETIME_SKIP_CMDS", "leasehold")
        .env("LEASEHOLD_URL", store.url());
    command
}

fn read(store: &Store, ahead: i64, name: &str) -> Value {
    finish(&mut host(store, ahead, &format!("jobs {name} --json"))).json()["jobs"][0].take()
}

/// A job that is due every minute, on hosts that are some minutes ahead.
struct Minutely<'a> {
    store: &'a Store,
    /// The time of minute 0.
    origin: i64,
}

impl<'a> Minutely<'a> {
    fn new(store: &'a Store) -> Self {
        let origin = (now() / 60 + 1) * 60;
        Self { store, origin }
    }

    fn command(&self, minute: i64, options: &str) -> Command {
        let line = format!("run job --cron *_*_*_*_* --timezone UTC --deadline 45s {options}");
        host(self.store, self.origin + minute * 60 + 1 - now(), &line)
    }

    fn run(&self, minute: i64) {
        let said = finish(&mut self.command(minute, "-c echo"));
        assert_eq!((said.code(), &*said.stdout), (0, "\n"), "{said:?}");
    }

    fn miss(&self, count: u32, last: i64) -> Value {
        let last = UNIX_EPOCH + Duration::from_secs((self.origin + last * 60).unsigned_abs());
        let last = humantime::format_rfc3339_millis(last).to_string();
        json!({ "count": count, "last": last, "unconfirmed": false })
    }
}

/// `readers` are the clocks that the store lets a monitor have.
fn misses_are_counted(store: &Store, readers: &[i64]) {
    let job = Minutely::new(store);
    job.run(0);
    job.run(1);
    assert_eq!(record(store)["last_miss"], Value::Null);
    job.run(4);
    for &ahead in readers {
        let read = read(store, ahead, "job");
        assert_eq!(
            (&read["missed"], &read["last_miss"]),
            (&json!(true), &job.miss(2, 3))
        );
    }
    assert_eq!(ask(store, "jobs --check job").code(), 1);
    assert_eq!(ask(store, "jobs --check job --overdue-after 1h").code(), 0);

    // The run of minute 5 lasts through minute 6.
    let mut overrun = job.command(5, "--ttl 6s -c");
    let overrun = Running::start(overrun.arg(store.script()));
    store.wait_begun();
    wait_for(store, "running");
    let said = finish(&mut job.command(6, "--skip-if-busy -c echo"));
    assert_eq!((said.code(), &*said.stdout), (0, ""), "{said:?}");
    store.let_end();
    assert_eq!(overrun.end().code(), 0);
    job.run(7);
    assert_eq!(record(store)["last_miss"], job.miss(2, 3));
    assert_eq!(ask(store, "jobs --forget job").code(), 0);
}

fn a_wrong_clock_changes_no_verdict(store: &Store, readers: &[i64]) {
    let run = |ahead, line: &str| finish(&mut host(store, ahead, line)).code();
    assert_eq!(run(0, "run fresh --once-per 1h -c true"), 0);
    // A failure after a longer period is stored for longer than its own plan says.
    assert_eq!(run(0, "run copy --once-per 1d --now -c true"), 0);
    assert_eq!(run(0, "run copy --once-per 1h --now -c false"), 1);
    assert_eq!(
        run(
            HOUR,
            "run stale --once-per 10s --ttl 4s --overdue-after 1s -c true"
        ),
        0
    );
    for &ahead in readers {
        for name in ["fresh", "copy"] {
            assert_eq!(read(store, ahead, name)["overdue"], false, "{name} {ahead}");
        }
        wait_until("it is overdue", || {
            read(store, ahead, "stale")["overdue"] == true
        });
    }
}

/// It is stopped with the entry of a cron host that has not written its marker.
fn a_silent_holder_is_no_run(store: &Store) {
    let daily = Daily::minutes_ago(0);
    let call = |name: &str| {
        let line = format!("run {name} --timezone UTC --ttl 6s -c echo --cron");
        store.ask(line.split(' ').chain([&*daily.expression]))
    };
    let hold = |line: &str| {
        let holder = store.start(line.split(' ').chain(["--ttl", "6s", "--", "sleep", "300"]));
        store.wait_held(line.split(' ').nth(1).unwrap());
        holder
    };
    let silent = hold("run silent --at-least 5m");
    store.pause(&silent);
    let _periodic = hold("run periodic --once-per 1d --no-record");
    let said = [call("silent"), call("periodic")];
    assert_eq!(
        said.each_ref().map(|it| (it.code(), &*it.stdout)),
        [(124, ""), (0, "")],
        "{said:?}"
    );
}

on_deployments! {
    #[ignore = "soak"]
    verdicts: jobs => |kind| {
        let readers: &[i64] = match kind {
            // etcd has no clock of its own to compare a fast one with.
            Kind::Etcd => &[0, -3 * HOUR],
            // For a slow clock, the server's certificate is not valid yet.
            Kind::Kubernetes => &[0, 3 * HOUR],
            _ => &[0, 3 * HOUR, -3 * HOUR],
        };
        let store = &Store::on(kind);
        misses_are_counted(store, readers);
        a_wrong_clock_changes_no_verdict(store, readers);
        a_silent_holder_is_no_run(store);
    };
    slow: redis postgres etcd;
}

#[test]
#[ignore = "slow"]
fn a_run_that_is_killed_between_the_writes_of_its_start_has_crashed_on_postgres() {
    let (server, runtime) = (
        PostgresServer::start(),
        tokio::runtime::Runtime::new().unwrap(),
    );
    let (store, proxy) = (
        &Store::at(&server.url()),
        runtime.block_on(Proxy::start(server.address())),
    );
    proxy.swallow_replies_to("job1,started");
    let url = server
        .url()
        .replace(&server.address().to_string(), &proxy.address().to_string());
    let run = super::start(&Store::at(&url), "--ttl 10s", "sleep 300");
    wait_for(store, "running");
    run.signal(Signal::SIGKILL);
    let holders = store.status("leasehold-job.job")["holders"].take();
    assert!(
        holders
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["state"] == "held"),
        "{holders}"
    );
    wait_for(store, "crashed");
}

#[test]
#[ignore = "needs faketime"]
fn a_lease_pauses_a_job_and_a_long_minimum_hold_is_ended_with_a_warning() {
    let store = &Store::new();
    let job = Minutely::new(store);
    ask(store, "run job --at-least 2h -- true");
    let lease = ask(store, "acquire paused --ttl 2h").stdout;
    // A hold from within the skew passes for the occurrence's run.
    wait_until("the holds are old", || {
        store.status("paused")["holders"][0]["held_for_ms"].as_u64() > Some(18_000)
    });
    let said = finish(&mut job.command(1, "-c echo"));
    assert!(
        said.stdout == "\n" && said.stderr.contains("jobs --pause NAME --for 2h"),
        "{said:?}"
    );
    assert_eq!(finish(&mut job.command(2, "-c echo")).stderr, "");
    let call = || {
        let line = "run paused --cron *_*_*_*_* --timezone UTC -c echo";
        finish(&mut host(store, 61 - now() % 60, line))
    };
    assert_eq!(call().code(), 124);
    store.ask(["release", lease.trim()]);
    assert_eq!(call().stdout, "\n");
}

#[cfg(feature = "serve")]
#[test]
#[ignore = "needs faketime, promtool and a browser"]
fn a_miss_fires_its_rule_and_shows_on_the_dashboard() {
    let store = &Store::new();
    let job = Minutely::new(store);
    job.run(0);
    job.run(2);
    assert!(
        ask(store, "jobs")
            .stdout
            .contains("missed 1, last run succeeded")
    );
    let page = crate::serve::Page::start(store, &[]);
    let metrics = page.get("/metrics").text;
    assert!(metrics.contains("\nleasehold_job_last_miss_occurrences{name=\"job\"} 1\n"));
    super::alerts::assert_alerts(&metrics, &["JobMissed"]);

    let name = "reports/monthly-invoices";
    let _running = store.start(["run", name, "--once-per", "1h", "--", "sleep", "300"]);
    let mut browser = crate::browser::Browser::start(1280, 800);
    browser.open(&format!("http://{}/", page.address));
    browser.wait_for(
        "by('jobs').querySelector('.unhealthy') && by('jobs').innerText.match(/missed/g).length === 1",
    );
    browser.wait_for(
        "by('sums').textContent.includes('Locks: 0 held, 1 more by running jobs') \
         && by('jobs').rows.length === 2",
    );
    browser.wait_for("by('none').textContent.includes('other than those of jobs')");
    let is_whole =
        "[...by('jobs').querySelectorAll('button')].every(it => it.scrollWidth <= it.clientWidth)";
    assert_eq!(browser.run(is_whole), true);
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_clis_share_a_job_in_both_orders: jobs => |kind| {
        share_a_job(&Store::on(kind));
    };
}

/// Nobody runs minute 3.
fn share_a_job(new: &Store) {
    let old = &Store::at(&new.url());
    symlink(previous_cli(), old.path().join("host")).unwrap();
    let (new_host, old_host) = (Minutely::new(new), Minutely::new(old));
    let hosts = [
        Minutely {
            origin: new_host.origin,
            ..old_host
        },
        new_host,
    ];
    for (minute, first) in [(0, 0), (1, 1), (2, 0), (4, 0), (5, 0)] {
        let said = [first, 1 - first].map(|it| finish(&mut hosts[it].command(minute, "-- echo")));
        let result = |it: &Said| {
            // Warnings about the server's clock and settings are expected.
            let messages = it.stderr.lines().filter(|it| !it.contains(", server "));
            (it.code(), it.stdout.clone() + &String::from_iter(messages))
        };
        assert_eq!(
            said.each_ref().map(result),
            [(0, "\n".into()), (0, String::new())]
        );
        let missed = if minute < 4 {
            Value::Null
        } else {
            hosts[1].miss(1, 3)
        };
        assert_eq!(record(new)["last_miss"], missed);
        for key in ["count", "last"] {
            assert_eq!(read(old, 0, "job")["last_miss"][key], missed[key]);
        }
    }
    let listed = finish(&mut host(old, 0, "list"));
    assert!(!listed.stdout.contains("leasehold-"), "{listed:?}");
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_hosts_share_a_pause_and_its_end: jobs => |kind| {
        share_a_pause(&Store::on(kind));
    };
}

fn share_a_pause(new: &Store) {
    let old = &Store::at(&new.url());
    symlink(previous_cli(), old.path().join("host")).unwrap();
    let new_host = Minutely::new(new);
    let origin = new_host.origin;
    let old_host = Minutely { store: old, origin };
    let operate = |second: i64, line: &str| {
        let said = finish(&mut host(new, origin + second - now(), line));
        assert_eq!(said.code(), 0, "{said:?}");
    };
    let both_skip = |minute: i64| {
        for host in [&old_host, &new_host] {
            let said = finish(&mut host.command(minute, "-E 9 -c echo"));
            assert_eq!((said.code(), &*said.stdout), (9, ""), "{said:?}");
        }
    };
    old_host.run(0);
    operate(10, "jobs --pause job --for 1m");
    both_skip(1);
    old_host.run(2);
    operate(130, "jobs --pause job --for 1h");
    both_skip(3);
    operate(190, "jobs --resume job");
    both_skip(3);
    old_host.run(4);
    new_host.run(5);
    for monitor in [old, new] {
        let job = read(monitor, 0, "job");
        assert!(
            job["healthy"] == true && job["last_miss"].is_null(),
            "{job}"
        );
    }
}
