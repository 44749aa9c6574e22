//! A held lock, as a host object that may outlive its release and its process.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Waker},
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{
    JobEnding, Mode,
    fence::sql::{LockedTransaction, Request},
};
use serde_json::json;
use tokio::sync::oneshot;

pub(crate) use self::grant::Grant;
use crate::{
    background,
    call::{Call, Output},
    client::Client,
    events::{Event, Timeline},
    failure::{Failure, Result},
    fork::{ProcessLocal, lock},
    options::{Language, Options},
};

mod grant;
mod kept;

/// One or more held locks. Until it is [delivered](Self::deliver), dropping it cancels their
/// acquisition or adoption. From then on they outlive it: the work may go on after the host has
/// collected the guard.
pub struct Guard {
    client: Arc<Client>,
    /// Empty after the release.
    held: ProcessLocal<Mutex<Option<Arc<Held>>>>,
    tokens: Vec<(String, u64)>,
    ttl: f64,
    is_renewed: bool,
    occurrence: Option<f64>,
    /// The wait that the lock was asked with, which also limits the claim of its transaction.
    pub(crate) wait: Option<Duration>,
}

/// How the work under a guard ended, for a job's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// It returned.
    Succeeded,
    /// It threw an error or was cancelled.
    Failed,
    /// The user stopped it, as with Ctrl-C.
    Interrupted,
}

struct Held {
    grant: Grant,
    /// Only with a hook, and until the end of the hold is reported.
    timeline: Mutex<Option<Timeline>>,
    /// Each has registered a waker for the loss of one name.
    listeners: Mutex<Vec<Pin<Box<dyn Future<Output = ()> + Send>>>>,
}

impl Guard {
    pub(crate) fn new(
        client: Arc<Client>,
        grant: Grant,
        is_renewed: bool,
        timeline: Option<Timeline>,
    ) -> Self {
        let token = |it: &leasehold::Guard| (it.name().as_str().into(), it.fencing_token().get());
        let occurrence = grant.each().next().and_then(leasehold::Guard::occurrence);
        let ttl = grant.each().map(|it| it.ttl().get()).min();
        let occurrence = occurrence.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Self {
            occurrence: occurrence.map(|it| client.language.number(it)),
            tokens: grant.each().map(token).collect(),
            ttl: client.language.number(ttl.unwrap_or_default()),
            client,
            held: ProcessLocal::new(Mutex::new(Some(Arc::new(Held {
                grant,
                timeline: Mutex::new(timeline),
                listeners: Mutex::default(),
            })))),
            is_renewed,
            wait: None,
        }
    }

    /// Called once, as the guard reaches its caller. Fails, and releases what is left, if the lock
    /// was lost while the caller was not scheduled.
    pub fn deliver(&self) -> Result<()> {
        let held = self.held()?;
        let deliver = || held.each().for_each(leasehold::Guard::deliver);
        let delivered = self
            .check()
            .map(|()| deliver())
            .and_then(|()| match &held.grant {
                // A loss just before the delivery has removed the marker of the occurrence.
                Grant::Job(run) => self
                    .check()
                    .inspect_err(|_| run.set_ending(JobEnding::NotStarted(None))),
                Grant::Locks(_) | Grant::Borrowed(_) => Ok(()),
            });
        if let Err(mut lost) = delivered {
            // Only `close` releases a guard that nobody has yet.
            if lost.get("reason") == Some("released") {
                lost = Failure::closed();
            }
            drop(self.take());
            if let Some(timeline) = held.take_timeline() {
                timeline.end(&Event::failed("not_acquired", &lost, "code"));
            }
            return Err(lost);
        }
        let reported = lock(&held.timeline)
            .as_mut()
            .map(|it| it.acquired(&self.tokens));
        if reported.is_some() {
            self.keep(held);
        }
        Ok(())
    }

    /// Each name with its fencing token.
    pub fn tokens(&self) -> &[(String, u64)] {
        &self.tokens
    }

    /// [`tokens`](Self::tokens) as JSON.
    pub fn tokens_json(&self) -> String {
        json!(self.tokens).to_string()
    }

    /// The shortest TTL that was granted, in the host's unit.
    pub const fn ttl(&self) -> f64 {
        self.ttl
    }

    /// A cron job's scheduled time since 1970, in the host's unit.
    pub const fn occurrence(&self) -> Option<f64> {
        self.occurrence
    }

    /// Whether the lock is renewed in the background, so that forgetting it is a mistake.
    pub const fn is_renewed(&self) -> bool {
        self.is_renewed
    }

    /// Whether it has not been released, and admits no other holder.
    pub fn is_exclusive(&self) -> bool {
        let is_alone = |mode| matches!(mode, Mode::Exclusive | Mode::Permit { limit: 1, .. });
        self.held()
            .is_ok_and(|held| held.each().all(|it| is_alone(it.mode())))
    }

    pub(crate) fn language(&self) -> Language {
        self.client.language
    }

    /// The transaction of a call that locks and commits. Fails unless the lock is held.
    pub(crate) fn transaction(&self, request: Request) -> Result<LockedTransaction> {
        self.check()?;
        let connection = self.client.own_connection();
        let client = connection.as_ref().and_then(|it| it.lazy.connected());
        let client = client.ok_or_else(Failure::closed)?;
        let ttl = self.held()?.grant.first().ttl().get();
        let transaction = LockedTransaction::new(request, client, ttl, self.wait);
        Ok(transaction.exclusive(self.is_exclusive()))
    }

    /// The validity left, in the host's unit; zero unless the lock is held.
    pub fn remaining(&self) -> f64 {
        let left = self.held().map(|it| it.grant.remaining());
        self.client.language.number(left.unwrap_or_default())
    }

    /// Fails unless the lock is held.
    pub fn check(&self) -> Result<()> {
        Ok(self.held()?.grant.check()?)
    }

    /// Reports progress, and fails unless the lock is held.
    pub fn progress(&self) -> Result<()> {
        let held = self.held()?;
        held.each().for_each(leasehold::Guard::progress);
        self.check()
    }

    /// Fails as soon as the lock is no longer held.
    pub fn watch(&self) -> Call {
        let held = self.held();
        Call::spawn(async {
            let held = held?;
            held.grant.lost().await;
            held.grant.check()?;
            Ok(Output::Nothing)
        })
    }

    /// Wakes `waker` when the lock is lost or its client is closed, but not when it is released.
    /// Unlike [`watch`](Self::watch) it needs no task. Fails unless the lock is held.
    pub fn wake_on_loss(&self, waker: &Waker) -> Result<()> {
        let held = self.held()?;
        for guard in held.each() {
            let mut listener = Box::pin(guard.lost_signal().cancelled_owned());
            let _ = listener.as_mut().poll(&mut Context::from_waker(waker));
            lock(&held.listeners).push(listener);
        }
        // Last, because an earlier loss wakes nobody.
        self.check()
    }

    /// Raises the minimum hold. `options` is JSON: `{"hold": …}`.
    pub fn hold_at_least(&self, options: &str) -> Result<()> {
        let options = Options::parse(self.client.language, options, &["hold"])?;
        let hold = options.required_duration("hold")?;
        let held = self.held()?;
        // A job sets its own hold, and Redis records no time of grant for a shared holder without one.
        if matches!(held.grant, Grant::Job(_)) || held.each().any(|it| it.mode().is_shared()) {
            let message = "only a plain exclusive lock can raise its minimum hold";
            let hint = "give the lock its minimum hold before you acquire it";
            return Err(Failure::new("invalid", message).with("hint", hint));
        }
        held.each().for_each(|it| it.hold_at_least(hold));
        self.check()
    }

    /// Extends the lease. `options` is JSON: `{"ttl": …}`.
    pub fn extend(&self, options: &str) -> Call {
        let options = Options::parse(self.client.language, options, &["ttl"]);
        let held = self.held();
        Call::spawn(async {
            let (ttl, held) = (options?.required_duration("ttl")?, held?);
            for guard in held.each() {
                guard.extend(ttl).await?;
            }
            Ok(Output::Nothing)
        })
    }

    /// Publishes a leader's value.
    pub fn proclaim(&self, value: String) -> Call {
        let held = self.held();
        Call::spawn(async move {
            let held = held?;
            held.grant.first().proclaim(&value).await?;
            Ok(Output::Nothing)
        })
    }

    /// Releases, and fails if the lock had been lost. Later calls in the same process do nothing.
    pub fn release(&self, ending: Ending) -> Call {
        let (held, is_renewed) = (self.slot(Option::take), self.is_renewed);
        let release = async move {
            let Some(held) = held? else {
                return Ok(Output::Nothing);
            };
            match (&held.grant, ending) {
                (Grant::Job(run), Ending::Succeeded) => run.set_ending(JobEnding::Succeeded),
                (Grant::Job(run), Ending::Interrupted) => run.set_ending(JobEnding::Terminated {
                    status: None,
                    is_complete: false,
                }),
                // Without an ending, a run has failed, or is terminated if its client is closing.
                _ => {}
            }
            let timeline = held.take_timeline();
            let outcome = held.grant.finish().await.map_err(Failure::from);
            report_end(timeline, outcome.as_ref().err(), None, is_renewed);
            outcome.map(|()| Output::Nothing)
        };
        Call::spawn_uncancellable(release)
    }

    /// Stops renewing without releasing. The call produces the lease, for another process to adopt.
    /// If this fails at once, the guard is as it was. Otherwise the lock is released unless the
    /// caller takes the lease before it cancels the call or closes the client.
    pub fn hand_over(&self) -> Result<Call> {
        if self.tokens.len() > 1 || !matches!(self.held()?.grant, Grant::Locks(_)) {
            let message = "a multi-lock or a periodic job cannot be handed to another process";
            let hint = "acquire a plain lock for each name, and hand over each of them";
            return Err(Failure::new("invalid", message).with("hint", hint));
        }
        self.check()?;
        let connection = self.client.own_connection().ok_or_else(Failure::closed)?;
        let (held, is_renewed) = (self.take()?, self.is_renewed);
        // The client must stay registered for the cleanup at exit.
        let (client, undecided) = (Arc::clone(&self.client), connection.hand_overs.subscribe());
        let (reply, result) = oneshot::channel();
        let (receipt, mut taken) = oneshot::channel();
        let hand_over = async move {
            let timeline = held.take_timeline();
            // First, because only a hand-over that has been polled releases when it is dropped.
            let outcome = tokio::select! { biased;
                outcome = held.grant.first().guards()[0].hand_over() => Some(outcome),
                _ = &mut taken => None,
                () = connection.closed.cancelled() => None,
            };
            let lease = match outcome.transpose().map_err(Failure::from) {
                Ok(lease) => lease,
                Err(failure) => {
                    report_end(timeline, Some(&failure), None, is_renewed);
                    let _ = reply.send(Err(failure));
                    return;
                }
            };
            let text = lease.as_ref().map(|it| Output::Text(it.to_string()));
            let _ = reply.send(text.ok_or_else(Failure::closed));
            let is_taken = lease.is_some()
                && tokio::select! { biased;
                    receipt = &mut taken => receipt.is_ok(),
                    () = connection.closed.cancelled() => {
                        taken.close();
                        taken.try_recv().is_ok()
                    }
                };
            let reason = match (is_taken, connection.closed.is_cancelled()) {
                (true, _) => "handed_over",
                (false, true) => "closed",
                (false, false) => "cancelled",
            };
            report_end(timeline, None, Some(reason), is_renewed);
            // `close` runs on this thread, so it resumes only after the release has begun.
            drop(undecided);
            if let (Some(lease), Some(store), false) =
                (lease, connection.lazy.connected(), is_taken)
            {
                // After a failure it is retried in the background.
                let _ = store.release(lease).await;
            }
            drop(client);
        };
        background::spawn(Box::pin(hand_over));
        let call = Call::spawn(async { result.await.unwrap_or_else(|_| Err(Failure::closed())) });
        Ok(call.with_receipt(receipt))
    }

    /// Keeps the lock alive until it ends, and reports that end unless a release does.
    fn keep(&self, held: Arc<Held>) {
        // The client must stay registered for the cleanup at exit.
        let (client, is_renewed) = (Arc::clone(&self.client), self.is_renewed);
        let keeper = async move {
            held.grant.lost().await;
            if let timeline @ Some(_) = held.take_timeline() {
                let lost = held.grant.check().map_err(Failure::from).err();
                report_end(timeline, lost.as_ref(), None, is_renewed);
            }
            drop(client);
        };
        background::spawn(keeper);
    }

    fn held(&self) -> Result<Arc<Held>> {
        self.read(|held| held.clone())
    }

    fn take(&self) -> Result<Arc<Held>> {
        self.read(Option::take)
    }

    fn read(&self, read: Access) -> Result<Arc<Held>> {
        let released = || self.lost("released", "already released or handed over");
        self.slot(read)?.ok_or_else(released)
    }

    fn slot(&self, read: Access) -> Result<Option<Arc<Held>>> {
        let held = self.held.get().map(|it| read(&mut lock(it)));
        held.ok_or_else(|| self.lost("forked", "belongs to the parent process"))
    }

    fn lost(&self, reason: &str, message: &str) -> Failure {
        let name = self.tokens.first().map_or("", |(name, _)| name);
        let lost = Failure::new("lost", format!("lock {name:?}: {message}"));
        lost.with("reason", reason).with("lock", name)
    }
}

type Access = fn(&mut Option<Arc<Held>>) -> Option<Arc<Held>>;

impl Drop for Guard {
    fn drop(&mut self) {
        // With a hook, the keeper has been running since the delivery.
        if let Ok(Some(held)) = self.slot(Option::take)
            && lock(&held.timeline).is_none()
            && held.each().all(leasehold::Guard::is_in_use)
        {
            self.keep(held);
        }
    }
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Guard").field(&self.tokens).finish()
    }
}

impl Held {
    fn each(&self) -> impl Iterator<Item = &leasehold::Guard> + Send {
        self.grant.each()
    }

    fn take_timeline(&self) -> Option<Timeline> {
        lock(&self.timeline).take()
    }
}

/// Reports the end of a hold. `reason` is that of a release without a `failure`.
fn report_end(
    timeline: Option<Timeline>,
    failure: Option<&Failure>,
    reason: Option<&str>,
    is_renewed: bool,
) {
    let Some(timeline) = timeline else { return };
    timeline.end(&match failure.map(|it| (it, it.get("reason"))) {
        None => Event::new("released", reason),
        Some((_, Some("released"))) => Event::new("released", Some("closed")),
        Some((_, Some("expired"))) if !is_renewed => Event::new("expired", None),
        Some((lost, Some(_))) => Event::failed("lost", lost, "reason"),
        // A hand-over that fails releases the lock.
        Some((failure, None)) => Event::failed("released", failure, "code"),
    });
}
