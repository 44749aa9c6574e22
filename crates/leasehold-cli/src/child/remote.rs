//! Supervises work that is not a child of this process: that of the program which has started
//! `hold`. It can only be asked to stop, so nothing but its answer or the lease's end frees the lock.

use std::{
    io::{self, BufRead, Read},
    os::fd::AsFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use leasehold::{Client, Loss, MultiGuard};
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::signal::{Signal, kill},
    unistd::getpid,
};
use tokio::sync::oneshot;

use super::{
    Options, Outcome,
    events::{self, Cause},
    plan::Plan,
    sentinel::Sentinel,
};
use crate::{
    exit::{Exit, Problem},
    output::{Level, Reporter, word},
    signals::{Received, Signals},
    time::{CLOCK, Instant},
};

/// The status of a caller whose input ends without one.
const FAILED: Exit = Exit::Code(1);

/// An input line of more bytes is no status, and is skipped without being stored.
const MAX_LINE: usize = 1024;

/// The program that has started `hold`.
#[derive(Debug)]
pub(crate) struct Remote {
    sentinel: Sentinel,
    answer: oneshot::Receiver<Exit>,
    was_granted: Arc<AtomicBool>,
    /// The causes that it was told to stop for.
    told: Vec<Cause>,
    loss: Option<Problem>,
    /// The store's URL, without its password.
    store: String,
}

impl Remote {
    /// Begins to read the input. If the caller is gone before the grant, this process gets TERM,
    /// and so leaves the queue. The `Signals` must exist already.
    ///
    /// # Errors
    ///
    /// The system is out of processes or descriptors.
    pub(crate) fn start(store: String, reporter: &Reporter) -> Result<Self, Problem> {
        let sentinel = Sentinel::start().map_err(cannot_start)?;
        let (sender, answer) = oneshot::channel();
        let was_granted = Arc::<AtomicBool>::default();
        let (reporter, is_holding) = (reporter.clone(), Arc::clone(&was_granted));
        let read = move || read_answer(sender, &is_holding, &reporter);
        thread::Builder::new().spawn(read).map_err(cannot_start)?;
        Ok(Self {
            sentinel,
            answer,
            was_granted,
            told: Vec::new(),
            loss: None,
            store,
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
        events::held(lease, name, &self.store);
        let mut max_hold = options.max_hold.map(|span| clock.now().after(span));
        let mut is_lost = false;
        let answer = loop {
            let (now, plan) = (clock.now(), plan());
            if is_lost && now >= plan.kill {
                break None;
            }
            if now >= plan.term && !is_lost {
                self.stop(Cause::Expiring, plan.kill);
            }
            if max_hold.take_if(|limit| now >= *limit).is_some() {
                self.stop(Cause::MaxHold, plan.kill);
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
                    let is_forced = loss == Loss::Revoked;
                    self.stop(if is_forced { Cause::ForceReleased } else { Cause::Lost }, now);
                }
                answer = &mut self.answer => break Some(answer.unwrap_or(FAILED)),
                received = signals.next_for_command() => match received {
                    Received::Stop => signals.suspend(),
                    Received::Sent(Signal::SIGUSR1 | Signal::SIGUSR2) => {}
                    Received::Sent(_) | Received::Typed(_) => self.stop(Cause::Signal, plan.kill),
                },
                () = self.sentinel.exited() => {}
                () = clock.sleep_until(wake) => {}
            }
        };
        let _ = self.sentinel.plan(Plan::NEVER, None);
        self.loss = lease.check().err().map(Problem::from);
        let exit = answer.filter(|_| !is_lost);
        Ok(Outcome {
            lost: is_lost,
            terminated: exit.is_none(),
            told_to_end: !self.told.is_empty(),
            ..Outcome::of(exit.unwrap_or(Exit::LOST))
        })
    }

    /// Prints the last `event`, and returns its status.
    pub(crate) fn finish(self, event: &str, outcome: Outcome) -> Exit {
        // A job has got the caller's own answer, so work that did finish is not retried.
        let has_overrun = self.told.contains(&Cause::MaxHold);
        let exit = if has_overrun {
            Exit::LOST
        } else {
            outcome.exit
        };
        let unknown = || Problem::with_exit(Exit::LOST, "the lock was lost");
        let loss = outcome.lost.then(|| self.loss.unwrap_or_else(unknown));
        events::last(event, exit, self.told.first().copied(), loss.as_ref());
        exit
    }

    fn stop(&mut self, cause: Cause, until: Instant) {
        if !self.told.contains(&cause) {
            self.told.push(cause);
            events::stop(cause, until - CLOCK.now());
        }
    }
}

fn read_answer(answer: oneshot::Sender<Exit>, was_granted: &AtomicBool, reporter: &Reporter) {
    let cancel = || {
        if !was_granted.load(Relaxed) {
            let _ = kill(getpid(), Signal::SIGTERM);
        }
    };
    let Some(status) = read_status(reporter) else {
        // Dropping `answer` then reports the failure.
        return cancel();
    };
    let is_early = !was_granted.load(Relaxed);
    if is_early {
        let message = "a status came before the lock was held, so it will be released at once";
        let hint = "wait for the event \"held\", do the work, and then write its status";
        reporter.say_hinted(Level::Warning, message, Some(hint));
    }
    let _ = answer.send(status);
    // The input may end now, so only the output tells whether the caller is still there.
    if is_early && wait_for_closed_output() {
        cancel();
    }
}

/// Blocks until nobody reads stdout any more; `false` if the system cannot tell.
fn wait_for_closed_output() -> bool {
    let stdout = io::stdout();
    let mut polled = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    while poll(&mut polled, PollTimeout::NONE) == Err(Errno::EINTR) {}
    let closed = PollFlags::POLLERR | PollFlags::POLLHUP;
    polled[0].revents().is_some_and(|it| it.intersects(closed))
}

/// The first exit status in the input. Any other line must not release the lock under the work.
fn read_status(reporter: &Reporter) -> Option<Exit> {
    let mut input = io::stdin().lock();
    loop {
        let mut line = Vec::new();
        let read = input
            .by_ref()
            .take(MAX_LINE as u64 + 1)
            .read_until(b'\n', &mut line);
        let is_cut = read.ok().filter(|&it| it > 0)? > MAX_LINE && !line.ends_with(b"\n");
        let line = String::from_utf8_lossy(line.trim_suffix(b"\n"));
        if !is_cut && let Ok(status) = line.trim().parse() {
            return Some(Exit::Code(status));
        }
        let start: String = line.chars().take(20).collect();
        let message = format!("ignoring the input line {}", word(&start));
        let hint = "to release the lock, write an exit status from 0 to 255";
        reporter.say_hinted(Level::Warning, &message, Some(hint));
        if is_cut {
            input.skip_until(b'\n').ok()?;
        }
    }
}

fn cannot_start(error: io::Error) -> Problem {
    Problem::usage(format!("cannot start the guard process: {error}"))
        .hint("the system may be out of processes or memory")
}

#[cfg(test)]
mod tests {
    use leasehold::LockRequest;

    use super::*;
    use crate::{
        child::{Daemons, OnLost},
        exit::Scheme,
        output::Format,
    };

    /// Nothing blocks between the grant and the event, so only a paused process gets there.
    #[tokio::test]
    async fn a_lease_that_is_lost_before_its_event_is_never_held() {
        let client = Client::connect("memory:").await.unwrap();
        let lease = client.acquire(&LockRequest::new(["job"])).await.unwrap();
        let owner = lease.guards()[0].owner().as_str();
        client.force_release("job", owner).await.unwrap();
        lease.lost().await;
        let (sentinel, _orders) = Sentinel::without_process().unwrap();
        let mut remote = Remote {
            sentinel,
            answer: oneshot::channel().1,
            was_granted: Arc::default(),
            told: Vec::new(),
            loss: None,
            store: "memory:".into(),
        };
        let options = Options {
            grace: Duration::ZERO,
            on_lost: OnLost::Warn,
            max_hold: None,
            daemons: Daemons::Wait,
            is_detached: false,
            format: Format::Text,
            quiet: true,
        };
        let (lock, mut signals) = ((&client, &lease, "job"), Signals::install().unwrap());
        let result = remote.run(lock, options, &mut signals).await;
        assert!(!remote.was_granted());
        assert_eq!(result.unwrap_err().exit(Scheme::Run), Exit::LOST);
    }
}
