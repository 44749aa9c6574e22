//! Supervises work that is not a child of this process: that of the program which has started
//! `hold`. It can only be asked to stop, so nothing but its answer or the lease's end frees the lock.

use std::{
    io::{self, BufRead},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use leasehold::{Client, Loss, MultiGuard};
use nix::{
    sys::signal::{Signal, kill},
    unistd::getpid,
};
use tokio::sync::oneshot;

use super::{Options, Outcome, events, plan::Plan, sentinel::Sentinel};
use crate::{
    exit::{Exit, Problem},
    output::{Level, Talk, word},
    signals::{Received, Signals},
    time::{CLOCK, Instant},
};

/// The status of a caller whose input ends without one.
const FAILED: Exit = Exit::Code(1);

/// The program that has started `hold`.
#[derive(Debug)]
pub(crate) struct Remote {
    sentinel: Sentinel,
    answer: oneshot::Receiver<Exit>,
    was_granted: Arc<AtomicBool>,
    /// The causes that it was told to stop for.
    told: Vec<&'static str>,
}

impl Remote {
    /// Begins to read the input. If that ends before the grant, this process gets TERM, and so
    /// leaves the queue. The `Signals` must exist already.
    ///
    /// # Errors
    ///
    /// The system is out of processes or descriptors.
    pub(crate) fn start(talk: &Talk) -> Result<Self, Problem> {
        let sentinel = Sentinel::start().map_err(cannot_start)?;
        let (sender, answer) = oneshot::channel();
        let was_granted = Arc::<AtomicBool>::default();
        let (talk, is_holding) = (talk.clone(), Arc::clone(&was_granted));
        let read = move || {
            let status = read_status(&talk);
            if status.is_none() && !is_holding.load(Relaxed) {
                let _ = kill(getpid(), Signal::SIGTERM);
            }
            let _ = sender.send(status.unwrap_or(FAILED));
        };
        thread::Builder::new().spawn(read).map_err(cannot_start)?;
        Ok(Self {
            sentinel,
            answer,
            was_granted,
            told: Vec::new(),
        })
    }

    /// Whether the caller was told that it holds the lock.
    pub(crate) fn was_granted(&self) -> bool {
        self.was_granted.load(Relaxed)
    }

    /// Tells the caller that it holds `lease`, and waits until it answers or the lease is over.
    ///
    /// # Errors
    ///
    /// It was not told.
    pub(crate) async fn run(
        &mut self,
        (client, lease, name): (&Client, &MultiGuard, &str),
        options: Options,
        signals: &mut Signals,
    ) -> Result<Outcome, Problem> {
        let (clock, session) = (CLOCK, client.session());
        // Nothing is killed, so the caller has until the deadline itself.
        let plan = || {
            let kill = lease.deadline();
            let term = kill.before(options.grace);
            Plan { term, kill }
        };
        lease.check()?;
        (self.sentinel.plan(plan(), session.as_ref())).map_err(cannot_start)?;
        self.was_granted.store(true, Relaxed);
        events::held(lease, name);
        let mut max_hold = options.max_hold.map(|span| clock.now().after(span));
        let mut is_lost = false;
        let answer = loop {
            let (now, plan) = (clock.now(), plan());
            if is_lost && now >= plan.kill {
                break None;
            }
            if now >= plan.term && !is_lost {
                self.stop("expiring", plan.kill);
            }
            if max_hold.take_if(|limit| now >= *limit).is_some() {
                self.stop("max_hold", plan.kill);
            }
            // Once the caller knows of the deadline, the sentinel has nothing to add before the end.
            let is_told = is_lost || now >= plan.term;
            let term = if is_told { Instant::MAX } else { plan.term };
            let _ = self.sentinel.plan(Plan { term, ..plan }, session.as_ref());
            // A renewal has moved the deadline by then, or the end is near and the steps get small.
            let step = ((term.min(plan.kill) - now) / 2).max(Duration::from_millis(5));
            let wake = now.after(step).min(max_hold.unwrap_or(Instant::MAX));
            tokio::select! { biased;
                (_, loss) = lease.lost(), if !is_lost => {
                    is_lost = true;
                    // A force-release usually waits for the answer, but may not have.
                    self.stop(if loss == Loss::Revoked { "force_released" } else { "lost" }, now);
                }
                answer = &mut self.answer => break Some(answer.unwrap_or(FAILED)),
                received = signals.next_for_command() => match received {
                    Received::Stop => signals.suspend(),
                    Received::Sent(Signal::SIGUSR1 | Signal::SIGUSR2) => {}
                    Received::Sent(_) | Received::Typed(_) => self.stop("signal", plan.kill),
                },
                () = clock.sleep_until(wake) => {}
            }
        };
        let _ = self.sentinel.plan(Plan::NEVER, None);
        let exit = answer.filter(|_| !is_lost);
        Ok(Outcome {
            lost: is_lost,
            terminated: exit.is_none(),
            told_to_end: !self.told.is_empty(),
            ..Outcome::of(exit.unwrap_or(Exit::LOST))
        })
    }

    fn stop(&mut self, cause: &'static str, until: Instant) {
        if !self.told.contains(&cause) {
            self.told.push(cause);
            events::stop(cause, until - CLOCK.now());
        }
    }
}

/// The first exit status in the input. Any other line must not release the lock under the work.
fn read_status(talk: &Talk) -> Option<Exit> {
    for line in io::stdin().lock().split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        if let Ok(status) = line.trim().parse() {
            return Some(Exit::Code(status));
        }
        let start: String = line.chars().take(20).collect();
        let message = format!("ignoring the input line {}", word(&start));
        let hint = "to release the lock, write an exit status from 0 to 255";
        talk.say_hinted(Level::Warning, &message, Some(hint));
    }
    None
}

fn cannot_start(error: io::Error) -> Problem {
    Problem::usage(format!("cannot start the guard process: {error}"))
        .hint("the system may be out of processes or memory")
}
