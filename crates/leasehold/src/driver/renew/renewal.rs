//! Renews one batch of leases, until each has an answer or no request is left in flight.
//!
//! An answer counts as soon as it arrives, from before its own request. Repeats contain only the
//! leases that have none yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    slice,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use leasehold_core::{
    Instant, Renewal, Renewed,
    lease::{Outcome, State},
    lifecycle::Event,
};
use tokio::sync::mpsc;

use super::backlog::{Answered, Due, InFlight};
use crate::{
    backend::{BoxFuture, CallContext, Failure, Priority, Replies, hedge, replies::Part},
    driver::{progress::InFlightGuard, shared::Shared, state::LockState},
    sync::Mutex,
    task::JoinSet,
};

/// A batch's limit is near zero if one of its leases is about to end. The others need no such haste.
const SHORTEST_DELAY: Duration = Duration::from_millis(50);

/// Renews `batch`, and then publishes the values of its leaders again.
pub(super) async fn run(shared: Arc<Shared>, batch: Vec<Due>, in_flight: InFlight) {
    let (leaders, mut to_publish) = mpsc::unbounded_channel();
    let renew = async {
        let round = Round::new(&shared, &batch, Some((in_flight, leaders)));
        let refused = round.run().await;
        renew_refused(&shared, refused).await;
    };
    let publish = async {
        while let Some(held) = to_publish.recv().await {
            republish(&shared, &held).await;
        }
    };
    tokio::join!(biased; renew, publish);
}

/// What the requests for one batch share.
struct Round<'a> {
    shared: &'a Arc<Shared>,
    batch: &'a [Due],
    /// The positions of the held leases without an answer, and the last failure of each.
    open: Mutex<BTreeMap<usize, Option<Failure>>>,
    refused: Mutex<Vec<Due>>,
    in_flight: Mutex<Option<InFlight>>,
    /// Gets each leader whose renewal has ended.
    leaders: Option<Leaders>,
}

type Leaders = mpsc::UnboundedSender<Arc<LockState>>;

impl<'a> Round<'a> {
    fn new(
        shared: &'a Arc<Shared>,
        batch: &'a [Due],
        planned: Option<(InFlight, Leaders)>,
    ) -> Self {
        let (in_flight, leaders) = planned.unzip();
        Self {
            shared,
            batch,
            open: Mutex::new((0..batch.len()).map(|at| (at, None)).collect()),
            refused: Mutex::default(),
            in_flight: Mutex::new(in_flight),
            leaders,
        }
    }

    /// Waits for the store's answers for as long as a lease lacks one and is held. Returns the leases
    /// that the store has refused.
    async fn run(&self) -> Vec<Due> {
        let clock = &self.shared.clock;
        let begun = clock.now();
        let has_failed = &AtomicBool::new(false);
        let delay = self.delay(has_failed);
        let overdue = begun.after(self.limit().max(delay(1)));
        let cx = &CallContext::NORMAL.with_priority(Priority::Urgent);
        let mut ended = pin!(hedge::hedged(cx, clock, delay, |cx| {
            has_failed.store(false, Relaxed);
            Box::pin(async move {
                let ended = self.request(&cx).await;
                // The first request may hang until the deadline, and hide a refused login.
                if let (Err(failure), true) = (&ended, cx.is_repeat()) {
                    has_failed.store(true, Relaxed);
                    self.warn(failure);
                }
                ended
            })
        }));
        let ended = tokio::select! { biased;
            ended = &mut ended => ended,
            () = clock.sleep_until(overdue) => {
                // So that a silent shard cannot fill the window.
                self.leave_window(begun, Answered::None);
                self.warn(&Failure::no_answer("the renewal is overdue"));
                ended.await
            }
        };
        if let Err(last) = ended {
            self.leave_window(begun, Answered::None);
            let open = self.open.lock().clone();
            for (at, failure) in open {
                self.finish(at, begun, &Err(failure.unwrap_or_else(|| last.clone())));
            }
        }
        mem::take(&mut self.refused.lock())
    }

    /// One request for the open leases. It fails if it leaves one without an answer.
    async fn request(&self, cx: &CallContext) -> Result<(), Failure> {
        let shared = self.shared;
        let decided = InFlightGuard::new(&shared.renewing);
        // Read before the call: what the store grants counts from here at the earliest.
        let sent = shared.clock.now();
        let (positions, renewals) = self.refresh(sent);
        if !renewals.is_empty() {
            let renew = Box::pin(async { shared.backend.renew(cx, &renewals).await });
            let replies = decided.until_polled(caught(renew));
            let mut replies = replies.await.unwrap_or_default();
            let missing = || Err(shared.no_answer("the renewal"));
            replies.answers.resize_with(renewals.len(), missing);
            self.take_in_first(cx, &positions, sent, &replies);
            while let Some(Some(late)) = caught(self.next_late(&positions, &mut replies)).await {
                for (index, answer) in late {
                    self.take_in(positions[index], sent, &answer);
                }
            }
        }
        let first = self.open.lock().values().next().cloned();
        first.map_or(Ok(()), |it| {
            Err(it.unwrap_or_else(|| shared.no_answer("the renewal")))
        })
    }

    /// The next late answers to the request for `positions`. It gives up those that a repeat has made
    /// useless, because a store may keep their names' other calls waiting behind them.
    fn next_late<'b>(
        &'b self,
        positions: &'b [usize],
        replies: &'b mut Replies<'_>,
    ) -> BoxFuture<'b, Option<Part>> {
        Box::pin(poll_fn(move |context| {
            let is_open = |index: &usize| self.open.lock().contains_key(&positions[*index]);
            replies.late.retain(|it| it.0.iter().any(is_open));
            pin!(replies.next_late()).poll(context)
        }))
    }

    /// The renewals to send at `now`, with their positions. It drops what was released, lost or
    /// downgraded, so that no renewal is sent after a release. The renewal policy applies anew,
    /// because a repeat can be much later.
    fn refresh(&self, now: Instant) -> (Vec<usize>, Vec<Renewal>) {
        let renewal = |at: usize| {
            let Due { held, renewal, .. } = &self.batch[at];
            if self.shared.apply(held, Event::Check).is_err()
                || held.lock().lifecycle.terms().mode != renewal.mode
            {
                self.open.lock().remove(&at);
                return None;
            }
            let Some(ttl) = held.lock().lifecycle.lease().renewal_ttl(now) else {
                // A failure leaves the earlier requests alive.
                let stalled = Failure::unavailable("the holder has reported no progress");
                self.take_in(at, now, &Err(stalled));
                return None;
            };
            let mut renewal = renewal.clone();
            renewal.ttl = ttl;
            Some((at, renewal))
        };
        self.positions().into_iter().filter_map(renewal).unzip()
    }

    /// Takes in what the store has answered at first to the request for `positions`.
    fn take_in_first(
        &self,
        cx: &CallContext,
        positions: &[usize],
        sent: Instant,
        replies: &Replies<'_>,
    ) {
        let shared = self.shared;
        let answers = &replies.answers;
        let count = answers.iter().flatten().count();
        if count == answers.len() {
            shared.latency.record(sent, shared.clock.now());
            self.leave_window(sent, Answered::All);
        } else if count > 0 {
            self.leave_window(sent, Answered::Some);
        }
        let late = BTreeSet::from_iter(replies.late.iter().flat_map(|it| &it.0));
        // A lease that no request is left for must not wait for the late ones.
        let is_final = count > 0 && !cx.is_repeat();
        for (index, answer) in answers.iter().enumerate() {
            match is_final && !late.contains(&index) {
                true => self.finish(positions[index], sent, answer),
                false => self.take_in(positions[index], sent, answer),
            }
        }
    }

    /// An answer ends the renewal of a lease. A failure does not, because another request may succeed.
    fn take_in(&self, at: usize, sent: Instant, answer: &Result<Renewed, Failure>) {
        match answer {
            Ok(_) => self.finish(at, sent, answer),
            Err(failure) => {
                self.open
                    .lock()
                    .entry(at)
                    .and_modify(|it| *it = Some(failure.clone()));
            }
        }
    }

    /// Reports how the renewal of a lease has ended, unless it has ended before.
    fn finish(&self, at: usize, sent: Instant, answer: &Result<Renewed, Failure>) {
        if self.open.lock().remove(&at).is_none() {
            return;
        }
        if answer.as_ref().is_err_and(|it| !it.is_transient()) {
            self.refused.lock().push(self.batch[at].clone());
        }
        let Due { held, renewal, .. } = &self.batch[at];
        let event = Event::Renewed {
            mode: renewal.mode,
            sent,
            outcome: (answer.as_ref()).map_or(Outcome::Failed, |it| Outcome::Answered(*it)),
            dice: self.shared.random.dice(),
        };
        report(self.shared, held, event, answer);
        if let Some(leaders) = (self.leaders.as_ref()).filter(|_| held.lock().note.is_some()) {
            let _ = leaders.send(Arc::clone(held));
        }
    }

    fn warn(&self, failure: &Failure) {
        for Due { held, renewal, .. } in self.positions().into_iter().map(|at| &self.batch[at]) {
            report(
                self.shared,
                held,
                Event::Overdue(renewal.mode),
                &Err(failure.clone()),
            );
        }
    }

    fn leave_window(&self, sent: Instant, answered: Answered) {
        let Some(in_flight) = self.in_flight.lock().take() else {
            return;
        };
        let shared = self.shared;
        let (now, ttl) = (shared.clock.now(), self.batch[0].held.ttl());
        in_flight.finish(answered, sent..now, ttl, &shared.latency);
        if answered != Answered::None {
            shared.admission.renews(ttl, now);
        }
        shared.schedule.sooner.notify_one();
    }

    /// How long to wait for a reply after so many requests. A repeat that `has_failed` has left no
    /// load on the store, so the next follows soon.
    fn delay(&self, has_failed: &AtomicBool) -> impl Fn(u32) -> Duration {
        let shared = self.shared;
        let soon = self.limit();
        let left = self.batch[0].held.deadline() - shared.clock.now();
        let pace = |due: &Due| due.held.lock().lifecycle.lease().pace(due.renewal.ttl);
        let shortest_ttl = self.batch.iter().map(pace).min();
        let longest = soon.max(hedge::renewal_spacing(shortest_ttl.unwrap_or_default()));
        move |count| {
            let longest = if has_failed.load(Relaxed) {
                soon
            } else {
                longest
            };
            let factor = 1 << count.min(16);
            let backoff = longest.min(hedge::DELAY * factor / 2).max(SHORTEST_DELAY);
            // A store that is known to be slow gets no more load, while time remains for a repeat.
            backoff.max((2 * shared.latency.latest()).min(left / factor))
        }
    }

    /// How soon the most urgent renewal is overdue.
    fn limit(&self) -> Duration {
        self.batch
            .iter()
            .map(|it| it.limit)
            .min()
            .unwrap_or_default()
    }

    fn positions(&self) -> Vec<usize> {
        self.open.lock().keys().copied().collect()
    }
}

/// A store refuses a whole request because of one name, such as a key that an ACL denies. So the
/// refused leases are renewed separately, but only if a random one succeeds: otherwise the store
/// probably refuses all, and needs no further requests or logins.
async fn renew_refused(shared: &Arc<Shared>, mut refused: Vec<Due>) {
    if refused.len() < 2 {
        return;
    }
    let renew_alone = |due: Due| {
        let shared = Arc::clone(shared);
        async move {
            let round = Round::new(&shared, slice::from_ref(&due), None);
            let limit = shared.settings.call_timeout;
            let cx = &CallContext::NORMAL.with_priority(Priority::Urgent);
            shared.clock.within(limit, round.request(cx)).await?.ok()
        }
    };
    let sample = refused.swap_remove(shared.random.dice() as usize % refused.len());
    if renew_alone(sample).await.is_some() {
        let others = JoinSet::from_iter(refused.into_iter().map(renew_alone));
        others.join_all().await;
    }
}

/// The reply to `call`; `None` if the backend panics, which counts as a failed call.
async fn caught<T>(mut call: BoxFuture<'_, T>) -> Option<T> {
    poll_fn(|context| {
        let answer = catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(context)));
        answer.map_or(Poll::Ready(None), |answer| answer.map(Some))
    })
    .await
}

/// Reports the `event` that `answer` means, and warns of the first failure in a row.
fn report(
    shared: &Arc<Shared>,
    held: &Arc<LockState>,
    event: Event,
    answer: &Result<Renewed, Failure>,
) {
    held.telemetry.renewal(answer);
    let state = || held.lock().lifecycle.lease().state();
    let before = state();
    shared.report(held, event);
    if let (Err(failure), State::Held, State::Suspect { .. }) = (answer, before, state()) {
        held.telemetry
            .renewals_fail(failure, held.deadline() - shared.clock.now());
    }
}

/// Publishes a leader's value again, in case a `proclaim` failed or a failover lost it. A failure
/// changes nothing for the lease.
async fn republish(shared: &Arc<Shared>, held: &Arc<LockState>) {
    let Some(note) = held.lock().note.clone() else {
        return;
    };
    let decided = InFlightGuard::new(&shared.renewing);
    let now = shared.clock.now();
    if shared.apply(held, Event::Check).is_err() {
        return;
    }
    let renewal = held.capped_renewal(held.ttl(), now);
    let until = now.after(shared.settings.call_timeout).min(held.deadline());
    let cx = CallContext::NORMAL;
    let annotate = Box::pin(async { shared.backend.annotate(cx, &renewal, Some(&note)).await });
    tokio::select! { biased;
        _ = decided.until_polled(caught(annotate)) => {}
        () = shared.clock.sleep_until(until) => {}
    }
}
