//! `hold`: the protocol, as a caller sees it.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{Child, ChildStdout, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::kit::{Store, wait_until};

mod helpers;

struct Hold {
    process: Child,
    events: Lines<BufReader<ChildStdout>>,
}

impl Hold {
    fn start(store: &Store, arguments: &str) -> Self {
        let mut command = store.command(["hold"].into_iter().chain(arguments.split(' ')));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let events = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, events }
    }

    fn held(store: &Store, arguments: &str) -> Self {
        let mut hold = Self::start(store, arguments);
        hold.expect("held");
        hold
    }

    #[track_caller]
    fn expect(&mut self, event: &str) -> Value {
        loop {
            let line = self.events.next().expect(event).unwrap();
            let parsed: Value = serde_json::from_str(&line).unwrap();
            // A lease that runs out has further causes, as has any on a busy machine.
            if parsed["event"] != "stop" || event == "stop" {
                assert_eq!(parsed["event"], event, "{line}");
                return parsed;
            }
        }
    }

    fn write(&mut self, line: &str) {
        // In one write, because the sentinel exits at the first byte.
        let mut stdin = self.process.stdin.as_ref().unwrap();
        stdin.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.process.id().cast_signed()), signal).unwrap();
    }

    #[track_caller]
    fn ends(mut self, event: &str, status: i32) {
        assert_eq!(self.expect(event)["status"], status);
        assert!(self.events.next().is_none());
        assert_eq!(self.process.wait().unwrap().code(), Some(status));
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let _ = self.process.kill().and(self.process.wait());
    }
}

fn outcome(store: &Store) -> Value {
    store.ask(["jobs", "job", "--json"]).json()["jobs"][0]["last_run"]["outcome"].clone()
}

#[test]
fn only_a_status_releases_the_lock() {
    let store = Store::new();
    let mut hold = Hold::start(&store, "job --also other");
    let held = hold.expect("held");
    let token = |name| store.status(name)["holders"][0]["fencing_token"].clone();
    assert_eq!(held["fencing_token"], token("job"));
    assert_eq!(held["fencing_tokens"]["other"], token("other"));
    hold.write("done");
    hold.write("7");
    hold.ends("released", 7);
    assert!(!store.is_held("job") && !store.is_held("other"));
}

#[test]
fn the_last_event_says_why_there_is_no_lock() {
    let store = Store::new();
    let _holder = Hold::held(&store, "job");
    Hold::start(&store, "job -n").ends("busy", 124);
    Hold::start(&store, "job -n -E 0").ends("busy", 0);
    Hold::start(&store, "job --leave-daemons").ends("error", 125);
    Hold::start(&store, "job -- true").ends("error", 125);
    let down = format!("redis://{}", leasehold_testkit::servers::refusing_address());
    Hold::start(&Store::at(&down), "job -n").ends("unavailable", 122);
}

#[test]
fn a_job_is_recorded_with_its_caller_s_status_and_then_skipped() {
    let store = Store::new();
    let job = "job --cron @daily --timezone UTC --deadline 24h --retry-failed";
    let mut failing = Hold::start(&store, job);
    assert!(failing.expect("held")["occurrence"].is_string());
    drop(failing.process.stdin.take());
    failing.ends("released", 1);
    assert_eq!(outcome(&store), "failed");
    let (store, job) = (Store::new(), "job --once-per 1w");
    let mut hold = Hold::held(&store, job);
    hold.write("0");
    hold.ends("released", 0);
    assert_eq!(outcome(&store), "succeeded");
    Hold::start(&store, job).ends("skipped", 0);
}

#[test]
fn the_end_of_the_input_leaves_the_queue() {
    let store = Store::new();
    let (_holder, mut waiter) = (Hold::held(&store, "job"), Hold::start(&store, "job"));
    wait_until("it waits", || store.waiters("job") == 1);
    drop(waiter.process.stdin.take());
    assert_eq!(waiter.expect("cancelled")["status"], 143);
    assert_eq!(store.waiters("job"), 0);
}

#[test]
fn no_signal_releases_the_lock() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 6s");
    for signal in [
        Signal::SIGTERM,
        Signal::SIGINT,
        Signal::SIGINT,
        Signal::SIGUSR1,
    ] {
        hold.signal(signal);
    }
    assert_eq!(hold.expect("stop")["cause"], "signal");
    let left = || store.status("job")["holders"][0]["remaining_ms"].as_u64();
    let mut before = left();
    wait_until("it is renewed", || {
        std::mem::replace(&mut before, left()) < before
    });
    hold.write("143");
    hold.ends("released", 143);
}

#[test]
fn after_the_maximum_hold_the_lock_passes_on_when_the_lease_ends() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 4s --max-hold 200ms");
    assert_eq!(hold.expect("stop")["cause"], "max_hold");
    hold.ends("lost", 123);
    assert_eq!(
        store.ask(["run", "job", "-w", "20", "--", "true"]).code(),
        0
    );
}

#[test]
fn a_force_release_waits_for_the_answer() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 5m");
    let force = store.start(["release", "--force", "job", "--yes"]);
    let stop = hold.expect("stop");
    assert_eq!(stop["cause"], "force_released");
    assert!(store.is_held("job"));
    hold.write("0");
    hold.ends("lost", 123);
    assert_eq!(force.end().code(), 0);
    assert!(!store.is_held("job"));
}

#[test]
fn a_killed_hold_keeps_the_lock_until_the_answer() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 5m");
    hold.signal(Signal::SIGKILL);
    assert_eq!(hold.expect("stop")["cause"], "killed");
    assert!(store.is_held("job"));
    hold.write("0");
    hold.expect("lost");
    wait_until("it is free", || !store.is_held("job"));
}

#[test]
fn a_stopped_hold_still_says_stop() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 4s");
    hold.signal(Signal::SIGSTOP);
    assert_eq!(hold.expect("stop")["cause"], "unresponsive");
    hold.expect("lost");
}
