//! The way to the server is closed for a while, or slow.

use std::{thread, time::Duration};

use leasehold_testkit::{
    proxy::Proxy,
    servers::{RedisServer, refusing_address},
};
use nix::sys::signal::Signal;
use tokio::runtime::Runtime;

use super::kit::{Running, Store, bare, wait_until};

/// A server, and a way to it that misbehaves.
struct Site {
    /// Asks the server itself.
    server: Store,
    /// Goes by the way.
    far: Store,
    way: Proxy,
    _runtime: Runtime,
    _process: RedisServer,
}

impl Site {
    fn new() -> Self {
        let process = RedisServer::start();
        let runtime = Runtime::new().unwrap();
        let way = runtime.block_on(Proxy::start(process.address()));
        Self {
            server: Store::at(&process.url()),
            far: Store::at(&format!("redis://{}", way.address())),
            way,
            _runtime: runtime,
            _process: process,
        }
    }

    /// Closes the way, does `begin`, and opens it a second later.
    fn blink<T>(&self, begin: impl FnOnce() -> T) -> T {
        self.way.refuse();
        let begun = begin();
        thread::sleep(Duration::from_secs(1));
        self.way.recover();
        begun
    }
}

#[test]
fn a_lock_is_free_after_its_command_though_the_way_was_closed() {
    let site = Site::new();
    for args in [&["run", "a"][..], &["run", "a", "--also", "b"]] {
        let script = site.far.script();
        let command = ["--ttl", "10m", "--", "sh", "-c", &script];
        let running = site.far.start([args, &command].concat());
        site.far.wait_begun();
        site.blink(|| site.far.let_end());
        let said = running.end();
        assert_eq!(said.code(), 0);
        assert!(!said.stderr.contains("not confirmed"), "{said:?}");
        assert!(!site.server.is_held("a") && !site.server.is_held("b"));
        site.far.begin_again();
    }
}

#[test]
fn a_lease_is_released_though_the_way_was_closed() {
    let site = Site::new();
    let lease = site.server.ask(["acquire", "a", "--ttl", "10m"]).stdout;
    let release = site.blink(|| site.far.start(["release", lease.trim()]));
    let said = release.end();
    assert_eq!((said.code(), said.stderr.as_str()), (0, ""));
    assert!(!site.server.is_held("a"));
}

#[test]
fn a_wait_that_is_ended_leaves_nothing_though_the_way_was_closed() {
    let site = Site::new();
    site.server.ask(["acquire", "a", "--ttl", "10m"]);
    let waiter = site.far.start(["run", "a", "--", "true"]);
    wait_until("it waits", || site.server.waiters("a") == 1);
    site.blink(|| waiter.signal(Signal::SIGTERM));
    assert_eq!(waiter.end().code(), 143);
    assert_eq!(site.server.waiters("a"), 0);
}

#[test]
fn a_store_that_is_down_at_the_start_is_waited_for() {
    let site = Site::new();
    for args in [
        &["run", "a", "--wait", "60s", "--", "true"][..],
        &["run", "a", "--", "true"],
        &["elect", "a", "--again", "--", "no-such-command"],
        &["acquire", "a", "--wait", "60s", "--ttl", "10m"],
    ] {
        let said = site.blink(|| site.far.start(args)).end();
        let expected = if args[0] == "elect" { 127 } else { 0 };
        assert_eq!(said.code(), expected, "{said:?}");
    }
}

#[test]
fn what_cannot_be_reached_is_said_after_a_while() {
    let mut command = bare();
    command.env(
        "LEASEHOLD_URL",
        format!("redis://:s3cret@{}", refusing_address()),
    );
    let running = Running::start(command.args(["run", "j", "--wait", "10m", "--", "true"]));
    wait_until("it is said", || running.stderr().contains('\n'));
    running.signal(Signal::SIGTERM);
    let said = running.end();
    assert_eq!(said.code(), 143);
    let line = said.stderr.lines().next().unwrap();
    assert!(
        line.starts_with(&format!(
            "warning: cannot reach redis://:***@{}: ",
            refusing_address()
        )) && line.contains("refused")
            && (30..=50).any(|it| line.ends_with(&format!("; trying for another 9 m {it} s"))),
        "{line}"
    );
}

#[test]
fn a_free_lock_is_had_however_short_the_wait_over_a_slow_line() {
    let site = Site::new();
    site.way.delay(Duration::from_millis(100));
    for wait in ["1ms", "50ms", "150ms", "300ms"] {
        let said = site.far.ask(["run", "a", "--wait", wait, "--", "true"]);
        assert_eq!((said.code(), said.stderr.as_str()), (0, ""), "{wait}");
    }
}
