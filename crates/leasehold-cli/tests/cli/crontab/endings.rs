//! What a line leaves in the log and the record when it is skipped, or ends during an outage.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{ask, command, due_now, job, write};
use crate::kit::{Running, Store, wait_until};

const HOOK: &str = "LEASEHOLD_ON_FAILURE=cat > input; echo alert $LEASEHOLD_STATUS\n";

#[test]
fn a_busy_skip_is_logged_in_the_foreground_and_silent_under_cron() {
    let store = &Store::new();
    assert_eq!(store.ask("acquire index --ttl 2h".split(' ')).code(), 0);
    let line = || job("job --also index --skip-if-busy", &due_now(), "echo ran");
    write(store, &line());
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
    write(store, &line());
    let runner = Running::start(&mut command(store, "crontab run"));
    wait_until("the skip is logged", || {
        runner.stderr().contains("holds the lock \"index\"")
    });
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert_eq!((said.code(), &*said.stdout), (0, ""), "{said:?}");
}

/// A line that has ended during an outage, and has warned of that.
struct Outage {
    runner: Running,
    /// When the job began.
    began: Instant,
    schedule: String,
    proxy: Proxy,
    server: RedisServer,
    host: Store,
    _runtime: Runtime,
}

impl Outage {
    fn begin(options: &str) -> Self {
        Self::of("crontab run --once", "", options, "true")
    }

    /// The runner gets `arguments`, the file begins with `settings`, and the job ends with `last`.
    fn of(arguments: &str, settings: &str, options: &str, last: &str) -> Self {
        let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
        let proxy = runtime.block_on(Proxy::start(server.address()));
        let (host, schedule) = (
            Store::at(&format!("redis://{}", proxy.address())),
            due_now(),
        );
        let annotation = format!("job {options}");
        let script = format!("{}; {last}", host.script());
        write(
            &host,
            &(settings.to_owned() + &job(&annotation, &schedule, &script)),
        );
        let runner = Running::start(&mut command(&host, arguments));
        host.wait_begun();
        let began = Instant::now();
        proxy.refuse();
        // A release that is still sent on the old connection has an unknown outcome.
        wait_until("it notices", || {
            runner.stderr().contains("lost the connection")
        });
        host.let_end();
        wait_until("it retries", || runner.stderr().contains("retrying the "));
        Self {
            runner,
            began,
            schedule,
            proxy,
            server,
            host,
            _runtime: runtime,
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_success_during_an_outage_is_recorded_and_not_retried_on_another_host() {
    for loses_data in [false, true] {
        let outage = Outage::begin("--retry-failed");
        let other = &Store::at(&outage.server.url());
        let line = "run job --retry-failed --ttl 5m --timezone UTC -c false --cron";
        let call = || other.start(line.split(' ').chain([&*outage.schedule]));
        let waiting = (!loses_data).then(call);
        if loses_data {
            outage.server.cli(&["FLUSHALL"]);
        }
        outage.proxy.recover();
        let said = outage.runner.end();
        assert!(
            said.code() == 0 && said.stderr.contains("the store is back"),
            "{said:?}"
        );
        assert_eq!(
            said.stderr.contains("lock was gone"),
            loses_data,
            "{said:?}"
        );
        let skipped = waiting.unwrap_or_else(call).end();
        assert_eq!(skipped.code(), 0, "{skipped:?}");
        let record = other.ask(["jobs", "--json"]).json()["jobs"][0].take();
        assert!(
            record["summary"] == "succeeded" && record["healthy"] == true,
            "{record}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_signal_ends_the_retries_and_leaves_the_lines_status() {
    let outage = Outage::begin("--retry-failed --no-record");
    // The runner passes only its second signal on.
    outage.runner.signal(Signal::SIGINT);
    outage.runner.signal(Signal::SIGTERM);
    let log = outage.runner.end().stderr;
    assert!(
        log.contains("not confirmed") && !log.contains("job: failed"),
        "{log}"
    );
}

#[test]
#[ignore = "slow"]
fn a_retried_release_warns_that_its_lock_is_gone() {
    let outage = Outage::begin("");
    outage.server.cli(&["FLUSHALL"]);
    outage.proxy.recover();
    let said = outage.runner.end();
    assert!(
        said.code() == 0 && said.stderr.contains("the lock was gone"),
        "{said:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_failure_during_an_outage_is_reported_once_while_its_record_is_retried() {
    for (mode, status) in [("", 0), (" --once", 1), (" --now job", 3)] {
        let arguments = format!("crontab run{mode}");
        let outage = Outage::of(&arguments, HOOK, "", "printf broken; exit 3");
        let runner = outage.runner;
        if mode.is_empty() {
            runner.signal(Signal::SIGTERM);
        }
        wait_until("the failure is reported", || {
            runner.stdout().contains("alert 3")
                && runner.stderr().contains("job: failed (status 3)")
        });
        let input = fs::read_to_string(outage.host.path().join("input")).unwrap();
        assert!(input.contains("broken"), "{input}");

        outage.proxy.recover();
        let said = runner.end();
        let alerts = said.stdout.matches("alert").count();
        let logged = said.stderr.matches("job: failed").count();
        assert_eq!((said.code(), alerts, logged), (status, 1, 1), "{said:?}");
        assert!(said.stderr.contains("the store is back"), "{said:?}");
        let jobs = outage.host.ask(["jobs", "--json"]).json();
        assert_eq!(jobs["jobs"][0]["last_run"]["outcome"], "failed", "{jobs}");
    }
}

#[test]
#[ignore = "slow"]
fn a_success_during_an_outage_runs_no_hook_and_its_duration_omits_the_retries() {
    let outage = Outage::of("crontab run --log-format json", HOOK, "", "true");
    let until_retries = outage.began.elapsed();
    // The rest of the outage.
    thread::sleep(Duration::from_secs(8));
    outage.proxy.recover();
    outage.runner.signal(Signal::SIGTERM);
    let said = outage.runner.end();
    let last: Value = serde_json::from_str(said.stderr.lines().last().unwrap()).unwrap();
    assert!(
        last["event"] == "succeeded" && said.stdout.is_empty(),
        "{said:?}"
    );
    let took = u128::from(last["duration_ms"].as_u64().unwrap());
    assert!(took < until_retries.as_millis(), "{said:?}");
}
