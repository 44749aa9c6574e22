//! What a line leaves in the log and the record when it is skipped, or ends during an outage.

use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use nix::sys::signal::Signal;
use tokio::runtime::Runtime;

use super::{ask, command, due_now, job, write};
use crate::kit::{Running, Store, wait_until};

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

/// A line that has succeeded during an outage, and has warned of that.
struct Outage {
    runner: Running,
    schedule: String,
    proxy: Proxy,
    server: RedisServer,
    _host: (Store, Runtime),
}

impl Outage {
    fn begin(options: &str) -> Self {
        let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
        let proxy = runtime.block_on(Proxy::start(server.address()));
        let (host, schedule) = (
            Store::at(&format!("redis://{}", proxy.address())),
            due_now(),
        );
        let annotation = format!("job {options}");
        write(&host, &job(&annotation, &schedule, &host.script()));
        let runner = Running::start(&mut command(&host, "crontab run --once"));
        host.wait_begun();
        proxy.refuse();
        // A release that is still sent on the old connection has an unknown outcome.
        wait_until("it notices", || {
            runner.stderr().contains("lost the connection")
        });
        host.let_end();
        wait_until("it retries", || runner.stderr().contains("retrying the "));
        Self {
            runner,
            schedule,
            proxy,
            server,
            _host: (host, runtime),
        }
    }
}

#[test]
#[ignore = "deep: waits through an outage"]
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
#[ignore = "deep: waits through an outage"]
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
#[ignore = "deep: waits through an outage"]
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
