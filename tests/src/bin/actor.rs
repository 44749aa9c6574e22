//! A process that acquires, holds and releases at random and writes down what happens to it, one
//! record per line of JSON, for tests that kill it, stop it or cut it off meanwhile.
//!
//! ```text
//! actor URL PROCESS SEED TASKS CYCLES TTL-MS HOLD-MS|mixed NAME...
//! ```
//!
//! The arguments are those of `chaos::Workload`. It says "ready", starts at one line on stdin and
//! ends after another, with "done". Unless its calls are mixed, it reports failures as "error ...".
//!
//! A name that begins with `rw` is read and written, one that begins with `pool` has three permits,
//! any other is a lock. Unless the calls are mixed, one that begins with `leader` is an election, and
//! `a+b` is a multi-lock. One that begins with `kept` has a minimum hold, and one with `lease` is
//! handed over and adopted. `a|b` is any one of these, and `rate` allows three grants a second.

#![allow(clippy::print_stdout)] // answering on stdout is this program's work

use std::{
    env, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};

use leasehold::{Client, Guard, LockRequest, Mode, Renew, backend};
use leasehold_testkit::{
    conformance::client_rate::arrival,
    history::{History, What},
    sim::{cancel::drop_after, dice::Dice, noted::Noted},
};
use leasehold_tests::chaos::MIN_HOLD;
use tokio::time::sleep;

/// Every wait ends before the test gives up on it.
const LONG: Duration = Duration::from_secs(60);

#[tokio::main(worker_threads = 2)]
async fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [url, process, seed, tasks, cycles, ttl, hold, names @ ..] = arguments.as_slice() else {
        panic!("too few arguments");
    };
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let (dice, hold_ms) = (Dice::new(number(seed)), hold.parse().ok());
    let over = Arc::new(AtomicBool::new(false));
    let (sender, told) = mpsc::channel();
    let ends = Arc::clone(&over);
    // Before connecting: the end of stdin has to stop the retries when the test is killed.
    std::thread::spawn(move || {
        for (at, _) in io::stdin().lines().enumerate() {
            ends.store(at > 0, Ordering::Relaxed);
            let _ = sender.send(());
        }
        std::process::exit(1);
    });
    let store = loop {
        // The test may be at its worst already. Only an attempt that begins after its end must succeed.
        let is_last = over.load(Ordering::Relaxed);
        match backend::connect(url).await {
            Ok(store) => break store,
            Err(_) if !is_last => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("{error}"),
        }
    };
    let ttl = match number(ttl) {
        0 => store.capabilities().ttl.get(),
        millis => Duration::from_millis(millis),
    };
    let history = History::printed();
    let client = match hold_ms {
        Some(_) => Client::new(store),
        None => Client::new(Noted::new(store, history.clone())),
    };
    let client = client.expect("a runtime");
    println!("ready");
    let _ = told.recv();
    let tasks = (0..number(tasks)).map(|task| {
        let task = Task {
            client: client.clone(),
            dice: dice.split(),
            history: history.clone(),
            process: process.clone(),
            names: names.to_vec(),
            ttl,
            hold_ms,
            over: Arc::clone(&over),
            op: task * 1_000_000,
        };
        tokio::spawn(task.run(number(cycles)))
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("no panic");
    }
    let _ = client.shutdown(Duration::from_secs(20)).await;
    let _ = told.recv();
    println!("done");
}

struct Task {
    client: Client,
    dice: Dice,
    history: History,
    process: String,
    names: Vec<String>,
    ttl: Duration,
    hold_ms: Option<u64>,
    over: Arc<AtomicBool>,
    op: u64,
}

impl Task {
    async fn run(mut self, cycles: u64) {
        let mut grants = 0;
        // A task waits for its first grant even after the end, but a wedged lock must not hang it.
        let limit = self.client.clock().now().after(LONG * 3);
        while grants < cycles
            || grants == 0 && self.client.clock().now() < limit
            || cycles == 0 && !self.over.load(Ordering::Relaxed)
        {
            self.op += 1;
            let name = self.dice.pick(&self.names);
            let is_request = name.contains('+') || name.starts_with("leader");
            if let (true, Some(most)) = (is_request, self.hold_ms) {
                grants += u64::from(self.hold_request(&name, most).await);
                continue;
            }
            if let (true, Some(most)) = (name.contains('|') || name == "rate", self.hold_ms) {
                grants += u64::from(self.hold_turn(&name, most).await.is_some());
                continue;
            }
            let renewed = self.hold_ms.is_some() || self.dice.chance(800);
            let renew = if renewed {
                Renew::UntilReleased
            } else {
                Renew::Never
            };
            let mode = self.mode(&name);
            let manner = mode.into();
            let take = |wait| self.take(&name, mode, renew, wait);
            self.note(What::Asked {
                name: name.clone(),
                manner,
                renewed,
            });
            let guard = match self.dice.below(8) {
                _ if self.hold_ms.is_some() => take(LONG).await.inspect_err(report).ok(),
                0 => take(Duration::ZERO).await.ok(),
                1 => drop_after(take(LONG), self.dice.pick(&[1, 2, 3, 4]))
                    .await
                    .and_then(Result::ok),
                2 => take(self.dice.millis(500)).await.ok(),
                _ => take(LONG).await.ok(),
            };
            match guard {
                Some(guard) => {
                    self.hold(guard).await;
                    grants += 1;
                }
                None => self.note(What::Refused),
            }
            if self.hold_ms.is_none() {
                sleep(self.dice.millis(20)).await;
            }
        }
    }

    fn mode(&self, name: &str) -> Mode {
        if name.starts_with("pool") {
            Mode::permits(3, if self.dice.chance(300) { 2 } else { 1 }).expect("within the limit")
        } else if name.starts_with("rw") && self.dice.chance(750) {
            Mode::Read
        } else {
            Mode::Exclusive
        }
    }

    async fn take(
        &self,
        name: &str,
        mode: Mode,
        renew: Renew,
        wait: Duration,
    ) -> leasehold::Result<Guard> {
        let (client, label) = (&self.client, format!("{}/{}", self.process, self.op));
        macro_rules! set {
            ($lock:expr) => {
                $lock
                    .with_ttl(self.ttl)
                    .with_renew(renew)
                    .with_label(label)
                    .with_wait(wait)
            };
        }
        match mode {
            Mode::Read => set!(client.rw_lock(name)).read().await,
            Mode::Permit { limit, weight } => {
                set!(client.semaphore(name, limit))
                    .acquire_many(weight)
                    .await
            }
            _ if name.starts_with("rw") => set!(client.rw_lock(name)).write().await,
            _ if name.starts_with("kept") => {
                let lock = client.lock(name).with_min_hold(MIN_HOLD);
                set!(lock).acquire().await
            }
            _ => set!(client.lock(name)).acquire().await,
        }
    }

    async fn hold(&self, guard: Guard) {
        let deadline = || guard.deadline().as_nanos();
        self.note(What::Granted {
            token: guard.fencing_token().get(),
            deadline: deadline(),
        });
        if let Some(most) = self.hold_ms {
            match most {
                0 => tokio::task::yield_now().await,
                _ => sleep(self.dice.millis(most)).await,
            }
            let deadline = deadline();
            self.note(What::Release { deadline });
            let released = match guard.name().as_str().starts_with("lease") {
                true => self.hand_over(guard, most).await,
                false => guard.release().await,
            };
            return released.unwrap_or_else(|error| report(&error));
        }
        let long = self.dice.chance(30);
        for _ in 0..self.dice.below(3) {
            let span = if long { self.ttl } else { self.dice.millis(20) };
            let lost = tokio::select! {
                biased;
                _ = guard.lost() => true,
                () = sleep(span) => false,
            };
            if lost {
                self.note(What::Lost {
                    deadline: deadline(),
                });
                break;
            }
            self.note(What::Held {
                deadline: deadline(),
            });
        }
        self.note(What::Release {
            deadline: deadline(),
        });
        if self.dice.chance(700) {
            let _ = guard.release().await;
        }
    }

    /// Hands the lock over. Then releases the lease, or adopts it for up to `most` milliseconds.
    async fn hand_over(&self, guard: Guard, most: u64) -> leasehold::Result<()> {
        let lease = guard.into_lease().await?;
        if self.dice.chance(300) {
            return self.client.release(lease).await;
        }
        let guard = self.client.adopt(lease).await?;
        let (by, deadline) = (self.process.clone(), guard.deadline().as_nanos());
        self.note(What::Adopted { by, deadline });
        sleep(self.dice.millis(most)).await;
        let deadline = guard.deadline().as_nanos();
        self.note(What::Release { deadline });
        guard.release().await
    }

    /// Holds a multi-lock or a leadership for up to `most` milliseconds. Returns whether it got it.
    async fn hold_request(&mut self, name: &str, most: u64) -> bool {
        let mut request = LockRequest::new(name.split('+'));
        request.ttl = Some(self.ttl);
        request.wait = Some(LONG);
        request.leader_value = name.starts_with("leader").then(|| self.process.clone());
        // Each name is an operation of its own in the history.
        let (first, names) = (self.op, Vec::from_iter(request.names()));
        self.op += names.len() as u64;
        let note_each = |what: &dyn Fn(&str) -> What| {
            for (op, name) in (first..).zip(&names) {
                self.history.record(&self.process, op, what(name));
            }
        };
        note_each(&|name| What::Asked {
            name: name.into(),
            manner: Mode::Exclusive.into(),
            renewed: true,
        });
        let Ok(held) = self.client.acquire(&request).await.inspect_err(report) else {
            note_each(&|_| What::Refused);
            return false;
        };
        let guard = |name: &str| held.guard(name).expect("it was requested");
        note_each(&|name| What::Granted {
            token: guard(name).fencing_token().get(),
            deadline: guard(name).deadline().as_nanos(),
        });
        sleep(self.dice.millis(most)).await;
        note_each(&|name| What::Release {
            deadline: guard(name).deadline().as_nanos(),
        });
        held.release().await.unwrap_or_else(|error| report(&error));
        true
    }

    /// Holds any one of `names`, or a permit of the rate limit, unless the call is cancelled. In the
    /// history, that permit lasts for its window, so the checker counts the grants in each.
    async fn hold_turn(&self, names: &str, most: u64) -> Option<()> {
        const WINDOW: Duration = Duration::from_secs(1);
        let (clock, mut request) = (self.client.clock(), LockRequest::any(names.split('|')));
        if names == "rate" {
            request = LockRequest::new([names]);
            (request.mode, request.min_hold) = (Mode::permits(3, 1).ok()?, Some(WINDOW));
        }
        (request.ttl, request.wait) = (Some(self.ttl), Some(LONG));
        let polls = self.dice.pick(&[2, 5, 9, u32::MAX, u32::MAX, u32::MAX]);
        let call = drop_after(self.client.acquire(&request), polls);
        let (arrived, held) = arrival(&clock, call).await;
        let held = held?.inspect_err(report).ok()?;
        let guard = &held.guards()[0];
        let window = request.min_hold.map(|it| arrived.after(it * 99 / 100));
        let end = window.unwrap_or(guard.deadline()).min(guard.deadline());
        self.note(What::Asked {
            name: guard.name().to_string(),
            manner: request.mode.into(),
            renewed: false,
        });
        let (token, deadline) = (guard.fencing_token().get(), end.as_nanos());
        self.note(What::Granted { token, deadline });
        sleep(self.dice.millis(most)).await;
        if window.is_none() {
            self.note(What::Release { deadline });
        }
        held.release().await.unwrap_or_else(|error| report(&error));
        if let Some(end) = window {
            clock.sleep_until(end).await;
            self.note(What::Release { deadline });
        }
        Some(())
    }

    fn note(&self, what: What) {
        self.history.record(&self.process, self.op, what);
    }
}

fn report(error: &leasehold::Error) {
    println!("error {:?}: {error}", error.kind());
}
