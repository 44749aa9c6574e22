//! `hold`: the protocol, as a caller sees it.

use std::{
    fs,
    io::{self, BufRead, BufReader, Lines, Write},
    process::{self, Child, ChildStdout, Command, Stdio},
    thread,
};

use leasehold_testkit::{platform::require_linux, servers::RedisServer};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::kit::{Running, Store, peak_memory, wait_until};

mod helpers;
mod programs;

struct Hold {
    process: Child,
    events: Lines<BufReader<ChildStdout>>,
}

impl Hold {
    fn start(store: &Store, arguments: &str) -> Self {
        Self::spawn(&mut command(store, arguments))
    }

    fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        // The test harness captures `eprintln!`, and shows it only if the test fails.
        let messages = BufReader::new(process.stderr.take().unwrap()).lines();
        thread::spawn(|| {
            for message in messages.map_while(Result::ok) {
                eprintln!("{message}");
            }
        });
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

    fn pid(&self) -> Pid {
        Pid::from_raw(self.process.id().cast_signed())
    }

    fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    #[track_caller]
    fn ends(mut self, event: &str, status: i32) -> Value {
        let last = self.expect(event);
        assert_eq!(last["status"], status);
        assert!(self.events.next().is_none());
        assert_eq!(self.process.wait().unwrap().code(), Some(status));
        last
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let _ = self.process.kill().and(self.process.wait());
    }
}

fn command(store: &Store, arguments: &str) -> Command {
    store.command(["hold"].into_iter().chain(arguments.split(' ')))
}

/// `hold` without a URL, for which the default store is in the folder of `store`.
fn without_url(store: &Store, arguments: &str) -> Command {
    let mut command = command(store, arguments);
    command.env_remove("LEASEHOLD_URL");
    command.env("XDG_STATE_HOME", store.path());
    command
}

/// The youngest child of any of its threads.
fn child_of(parent: Pid) -> Option<Pid> {
    require_linux();
    let threads = fs::read_dir(format!("/proc/{parent}/task")).unwrap();
    threads.flatten().find_map(|thread| {
        let children = fs::read_to_string(thread.path().join("children")).ok()?;
        let youngest = children.split_whitespace().last()?;
        Some(Pid::from_raw(youngest.parse().unwrap()))
    })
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
    assert_eq!(hold.ends("released", 7)["cause"], Value::Null);
    assert!(!store.is_held("job") && !store.is_held("other"));
}

#[test]
fn events_name_the_lock_that_was_free_and_the_holder_that_is_in_the_way() {
    let store = Store::new();
    let _first = Hold::held(&store, "a --label first");
    let mut second = Hold::start(&store, "a --or b");
    assert_eq!(second.expect("held")["name"], "b");
    let busy = Hold::start(&store, "a -n").ends("busy", 124);
    assert_eq!(busy["holder"]["label"], "first");
}

#[test]
fn a_huge_input_line_is_neither_stored_nor_taken_for_a_status() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 5m");
    let before = peak_memory(hold.pid());
    // Its start and its end each look like a status.
    hold.write(&format!("1{}2", " ".repeat(32 << 20)));
    let growth = peak_memory(hold.pid()).saturating_sub(before);
    assert!(growth < 16 << 10, "{growth} KiB");
    hold.write("7");
    hold.ends("released", 7);
}

#[test]
fn a_force_release_of_all_asks_every_holder_before_any_has_answered() {
    let store = Store::new();
    let mut holds = [(); 3].map(|()| Hold::held(&store, "job --shared --ttl 5m"));
    let force = store.start("release --force job --all --yes --json".split(' '));
    for hold in &mut holds {
        assert_eq!(hold.expect("stop")["cause"], "force_released");
    }
    assert_eq!(store.status("job")["holders"].as_array().unwrap().len(), 3);
    holds.iter_mut().for_each(|it| it.write("0"));
    assert_eq!(force.end().json()["owners"].as_array().unwrap().len(), 3);
    assert!(!store.is_held("job"));
}

#[test]
#[ignore = "slow"]
fn holders_that_do_not_answer_are_force_released_at_one_deadline() {
    let store = Store::new();
    let _holds = [(); 3].map(|()| Hold::held(&store, "job --permits 3 --ttl 5m"));
    let said = store.ask("release --force job --all --yes".split(' '));
    let counts = ["waiting up to", "did not release", "force-released"];
    assert_eq!(counts.map(|it| said.stderr.matches(it).count()), [1, 3, 3]);
    assert!(!store.is_held("job"));
}

#[test]
fn the_last_event_says_why_there_is_no_lock() {
    let store = Store::new();
    let _holder = Hold::held(&store, "job");
    Hold::start(&store, "job -n").ends("busy", 124);
    Hold::start(&store, "job -n -E 0").ends("busy", 0);
    Hold::start(&store, "job --leave-daemons").ends("error", 125);
    Hold::start(&store, "job -- true").ends("error", 125);
    let unparsed = Hold::start(&store, "job --tll 1s").ends("error", 125);
    assert!(unparsed["hint"].as_str().unwrap().contains("--ttl"));
    let stray = Hold::start(&store, "job redis://:secret@host").ends("error", 125);
    assert!(!stray.to_string().contains("secret"), "{stray}");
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
    let mut hold = Hold::held(&store, "job --ttl 15s");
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
    assert_eq!(hold.ends("released", 143)["cause"], "signal");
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
    let lost = hold.ends("lost", 123);
    assert_eq!(lost["cause"], "force_released");
    assert!(lost["message"].as_str().unwrap().contains("by force"));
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
    assert_eq!(hold.expect("lost")["cause"], "killed");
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

#[test]
fn after_the_maximum_hold_the_status_is_123_and_the_answer_decides_a_retry() {
    let store = Store::new();
    let job = "job --once-per 1w --retry-failed --max-hold 50ms";
    for answer in ["1", "0"] {
        let mut hold = Hold::held(&store, job);
        assert_eq!(hold.expect("stop")["message"], "--max-hold has expired");
        hold.write(answer);
        assert_eq!(hold.ends("released", 123)["cause"], "max_hold");
        assert_eq!(outcome(&store), "terminated");
    }
    Hold::start(&store, job).ends("skipped", 0);
}

#[test]
fn stop_comes_a_grace_period_before_the_deadline() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 15s --grace 5s");
    let _gate = store.close_gate();
    // On a busy machine the guard process is first.
    let mut stops = std::iter::repeat_with(|| hold.expect("stop"));
    let stop = stops.find(|it| it["cause"] != "unresponsive").unwrap();
    assert_eq!(stop["cause"], "expiring");
    let left = stop["remaining_ms"].as_u64().unwrap();
    assert!((1250..=5000).contains(&left), "{stop}");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Redis")]
fn held_names_the_store_and_status_names_the_caller() {
    let redis = RedisServer::start();
    let store = Store::at(&redis.url());
    let url = format!("redis://default:secret@{}", redis.address());
    let mut hold = Hold::spawn(command(&store, "job --require-url").env("LEASEHOLD_URL", &url));
    assert_eq!(hold.expect("held")["store"], url.replace("secret", "***"));
    assert_eq!(store.status("job")["holders"][0]["pid"], process::id());
}

#[test]
fn the_default_store_can_be_refused() {
    let store = Store::new();
    let refused = Hold::spawn(&mut without_url(&store, "job --require-url")).ends("error", 125);
    assert!(refused["hint"].as_str().unwrap().contains("PHP-FPM"));
    assert_eq!(fs::read_dir(store.path()).unwrap().count(), 0);
    Hold::spawn(&mut without_url(&store, "job --require-url --url file:")).expect("held");
}

#[test]
fn an_early_status_warns_and_waits_only_while_the_output_is_read() {
    let store = Store::new();
    let mut holder = Hold::held(&store, "job");
    let early_status = || {
        let (input, mut writer) = io::pipe().unwrap();
        writer.write_all(b"0\n").unwrap();
        input
    };
    let stays = Running::start(command(&store, "job").stdin(early_status()));
    let mut leaves = command(&store, "job");
    leaves.stdin(early_status()).stdout(Stdio::piped());
    let mut leaves = leaves.stderr(Stdio::null()).spawn().unwrap();
    wait_until("both wait", || store.waiters("job") == 2);
    drop(leaves.stdout.take());
    wait_until("one has left", || leaves.try_wait().unwrap().is_some());
    assert_eq!(store.waiters("job"), 1);
    holder.write("0");
    let said = stays.end();
    assert_eq!(said.code(), 0);
    assert!(said.stderr.contains("before the lock was held"), "{said:?}");
}

#[test]
fn a_killed_guard_process_is_replaced_at_once() {
    let store = Store::new();
    let mut hold = Hold::held(&store, "job --ttl 1h");
    let first = child_of(hold.pid()).unwrap();
    kill(first, Signal::SIGKILL).unwrap();
    // It has the caller's input once it has its orders.
    let has_orders = |pid: Pid| {
        let input = fs::read_link(format!("/proc/{}/fd/0", hold.pid())).ok();
        let open = fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten();
        open.flatten()
            .any(|it| fs::read_link(it.path()).ok() == input)
    };
    wait_until("it is replaced", || {
        child_of(hold.pid()).is_some_and(|it| it != first && has_orders(it))
    });
    // This is answered after the orders are complete.
    hold.signal(Signal::SIGTERM);
    assert_eq!(hold.expect("stop")["cause"], "signal");
    hold.signal(Signal::SIGKILL);
    assert_eq!(hold.expect("stop")["cause"], "killed");
}
