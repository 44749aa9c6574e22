//! Takes a lock: runs the core's acquisition against the backend, in the caller's task.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Attempt, FencingToken, Grant, Holder, Instant, Owner, Renewal,
    acquisition::{Acquisition, Next, Stop, Terms},
    lease::Renew,
};
use tokio::sync::SemaphorePermit;
use tracing::Instrument;

use super::{
    Driver,
    admission::MIN_WINDOW,
    ask::Ask,
    held::Held,
    latency::Latency,
    progress::Unfinished,
    registry::{Mailbox, Push},
    release::Undo,
    story::Story,
};
use crate::{
    backend::{Failure, Sent},
    error::{ErrorKind, Result},
};

mod report;

/// The longest anyone waits: a year.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How long a caller whose time is up waits for its withdrawal to be answered.
const WITHDRAWAL: Duration = Duration::from_secs(1);

/// How long the store has to answer the first request, however short the wait: until then nobody
/// knows whether the lock is free.
const FIRST_ANSWER: Duration = Duration::from_secs(1);

/// After how long a wait is worth a warning, and then ten times as long.
const LONG: Duration = Duration::from_secs(10);

/// How long a waiter retries when the store denies it after it has answered before. In a rotation
/// the server can have the new credentials before the client does.
const ROTATION_GRACE: Duration = Duration::from_secs(30);

/// Takes the lock, waiting for `wait` at most while another has it. Without any time to wait it is
/// a try, which leaves no trace in the queue.
///
/// Dropping the future withdraws from the queue and undoes a grant that may have been made, in the
/// background.
pub(crate) async fn acquire(driver: &Arc<Driver>, ask: &Ask, wait: Duration) -> Result<Arc<Held>> {
    let shared = &driver.shared;
    let story = Story::begin(&ask.name, &shared.settings.meter, shared.clock.now());
    let pursued = pursue(driver, ask, wait, &story).instrument(story.span.clone());
    pursued.await.map_err(|error| {
        let error = error.with_lock_name(ask.name.as_str());
        story.not_acquired(&error, shared.clock.now());
        error
    })
}

async fn pursue(
    driver: &Arc<Driver>,
    ask: &Ask,
    wait: Duration,
    story: &Story,
) -> Result<Arc<Held>> {
    driver.check_usable()?;
    let mut pursuit = Pursuit::new(driver, ask, wait, story);
    let mut next = Next::Call;
    loop {
        next = match next {
            Next::Call => match pursuit.admit().await {
                Ok(permit) => {
                    driver.check_open()?;
                    pursuit.call(permit, false).await
                }
                Err(next) => next,
            },
            Next::Hold { .. } | Next::Confirm(_) if pursuit.owes_min_hold => {
                pursuit.start_min_hold().await
            }
            Next::Sleep(until) => pursuit.rest(until).await,
            Next::Confirm(token) => pursuit.confirm(token).await,
            Next::StartOver(pause) => pursuit.start_over(pause).await,
            Next::Hold { grant, sent } => return driver.hand_out(pursuit.hold(grant, sent)),
            Next::Stop(stop) => return Err(pursuit.stop(stop).await),
        };
        driver.check_usable()?;
    }
}

/// One acquisition with what it needs from outside.
struct Pursuit<'a> {
    driver: &'a Arc<Driver>,
    ask: &'a Ask,
    story: &'a Story,
    machine: Acquisition,
    began: Instant,
    owner: Owner,
    mailbox: Option<Arc<Mailbox>>,
    undo: Undo,
    /// Dropped last: a shutdown waits until what this left behind is in the reaper's hands.
    _unfinished: Unfinished,
    /// Nothing was asked yet.
    is_first: bool,
    /// It has had a place in the store's queue.
    is_queued: bool,
    /// Something of this owner may be in the store.
    left: bool,
    /// Told to ask again while the last request was under way.
    has_news: bool,
    /// The time was up while a request was under way.
    is_cut_off: bool,
    /// The minimum hold was left out of the last request.
    owes_min_hold: bool,
    /// The store has accepted this client's credentials.
    was_answered: bool,
    /// The first denial since the last answer.
    denied_at: Option<Instant>,
    failure: Option<Failure>,
    holder: Option<Holder>,
    /// When to say next that this takes long.
    says_so_at: Instant,
}

impl<'a> Pursuit<'a> {
    fn new(driver: &'a Arc<Driver>, ask: &'a Ask, wait: Duration, story: &'a Story) -> Self {
        let shared = &driver.shared;
        let began = shared.clock.now();
        let waits = !wait.is_zero();
        let give_up = if waits {
            began.after(wait.min(LONGEST_WAIT))
        } else {
            Instant::MAX
        };
        let owner = shared.new_owner(&ask.name, &ask.label);
        let mailbox = waits.then(|| shared.registry.wait(&owner));
        let terms = Terms {
            ttl: ask.ttl,
            drift: shared.settings.drift,
            waits,
            give_up,
            renews: ask.renew != Renew::Never,
            fresh_owners: shared.backend.capabilities().fresh_owners,
        };
        Self {
            undo: Undo::new(driver, &ask.name, &owner, None, ask.longest()),
            driver,
            ask,
            story,
            machine: Acquisition::new(terms),
            began,
            owner,
            mailbox,
            _unfinished: Unfinished::new(&shared.reaping),
            is_first: true,
            is_queued: false,
            left: false,
            has_news: false,
            is_cut_off: false,
            owes_min_hold: false,
            was_answered: false,
            denied_at: None,
            failure: None,
            holder: None,
            says_so_at: began.after(LONG),
        }
    }

    /// Waits until the client has capacity for an attempt. A waiter's heartbeat is never held back:
    /// it would lose its place.
    async fn admit(&mut self) -> Result<Option<SemaphorePermit<'a>>, Next> {
        let shared = &self.driver.shared;
        let until = match self.mailbox {
            _ if self.is_queued => return Ok(None),
            Some(_) if self.is_first => self.machine.give_up().max(self.began.after(FIRST_ANSWER)),
            Some(_) => self.machine.give_up(),
            None => self.began.after(shared.settings.call_limit),
        };
        let permit = shared.admission.admit(&shared.clock, until).await;
        permit.map(Some).map_err(|overloaded| {
            // What the store said to an earlier attempt tells the caller more.
            self.failure.get_or_insert(overloaded);
            match self.mailbox {
                Some(_) => self.machine.woke(until),
                None => Next::Stop(Stop::Failed),
            }
        })
    }

    /// Repeats a granted request with its minimum hold. A waiter queues without it: otherwise a
    /// hand-off to a paused or dead process would block the name for the whole hold.
    async fn start_min_hold(&mut self) -> Next {
        (self.is_first, self.left) = (true, true);
        let next = self.call(None, true).await;
        self.owes_min_hold = !matches!(next, Next::Hold { .. } | Next::Confirm(_));
        next
    }

    async fn call(&mut self, mut permit: Option<SemaphorePermit<'_>>, is_granted: bool) -> Next {
        let shared = &self.driver.shared;
        // Read before anything is sent: the validity of what is granted counts from here.
        let sent = shared.clock.now();
        let mut request = self.ask.request(&self.owner);
        request.wait = self.machine.call(sent).filter(|_| !is_granted);
        let can_defer =
            |_: &mut _| request.wait.is_some() && shared.backend.capabilities().min_hold;
        self.owes_min_hold = request.min_hold.take_if(can_defer).is_some();
        self.undo.arm();
        let mut limit = self.machine.give_up();
        if self.is_first {
            limit = limit.max(sent.after(FIRST_ANSWER));
        }
        self.is_first = false;
        let limit = limit.min(sent.after(shared.settings.call_limit));
        let mailbox = self.mailbox.clone().filter(|_| !is_granted);
        self.has_news = false;
        let is_admitted = permit.is_some();
        // A few attempts cannot fill the window, and an early timer costs tokio a system call.
        let mut wake = limit;
        if shared.reaping.left() > MIN_WINDOW / 8 {
            wake = limit.min(sent.after(shared.latencies.threshold(self.ask.ttl)));
        }
        let answer = {
            let call = shared.backend.acquire(&request);
            tokio::pin!(call);
            loop {
                tokio::select! { biased;
                    answer = &mut call => break answer,
                    push = next_push(mailbox.as_deref()) => match push {
                        Push::Granted { token, seq } => {
                            self.left = true;
                            return self.machine.pushed(shared.clock.now(), token, seq);
                        }
                        Push::Again => self.has_news = true,
                    },
                    () = shared.clock.sleep_until(wake) => {
                        if wake < limit {
                            // A hung attempt must not starve those for other shards.
                            if let Some(hung) = permit.take_if(|_| !shared.latencies.blames_load()) {
                                shared.admission.answered(hung, Latency::High);
                            }
                            wake = limit;
                            continue;
                        }
                        if limit == self.machine.give_up() {
                            return self.cut_off();
                        }
                        break Err(shared.no_answer("the request"));
                    }
                }
            }
        };
        if let (true, Ok(answer)) = (is_admitted, &answer) {
            let latency = shared
                .latencies
                .answered(sent, shared.clock.now(), self.ask.ttl);
            if let Some(permit) = permit {
                shared.admission.answered(permit, latency);
            }
            self.is_queued = matches!(answer, Attempt::Queued(_));
        }
        match (self.take_in(answer), self.has_news) {
            // Told to ask again while the answer was on its way: it may be older than the news.
            (Next::Sleep(_), true) => self.machine.woke(shared.clock.now()),
            (next, _) => next,
        }
    }

    /// The time is up while a request is under way.
    fn cut_off(&mut self) -> Next {
        self.left = true;
        self.is_cut_off = true;
        self.machine.woke(self.driver.shared.clock.now())
    }

    fn take_in(&mut self, answer: Result<Attempt, Failure>) -> Next {
        let shared = &self.driver.shared;
        let (now, dice) = (shared.clock.now(), shared.random.dice());
        let nothing_left = match &answer {
            // Where an owner asks once, a store keeps nothing of one that lost.
            Ok(Attempt::Busy(_) | Attempt::Queued(_)) => shared.backend.capabilities().fresh_owners,
            Ok(answer) => matches!(
                answer,
                Attempt::Conflict { .. } | Attempt::Ended | Attempt::Undecided(_)
            ),
            Err(failure) => failure.sent() == Sent::No,
        };
        self.left |= !nothing_left;
        if matches!(answer, Ok(Attempt::Ended) | Err(_)) {
            // Its key may be what is in the way.
            shared.retire_key(&self.ask.name, &self.owner);
        }
        if !self.left {
            self.undo.disarm();
        }
        match answer {
            Ok(answer) => {
                (self.was_answered, self.denied_at) = (true, None);
                self.holder = match &answer {
                    Attempt::Queued(queued) => queued.holder.clone(),
                    Attempt::Busy(held) => held.holder.clone(),
                    _ => None,
                };
                self.tell(now, &answer);
                self.machine.answered(now, &answer, dice)
            }
            Err(failure) => {
                let is_transient = failure.is_passing() || self.may_be_rotation(&failure, now);
                let next = self.machine.failed(now, is_transient, dice);
                self.story.failed(&failure);
                if is_transient && self.is_warning_due(now) {
                    self.story.fails_long(&failure, now);
                }
                self.failure = Some(failure);
                next
            }
        }
    }

    fn may_be_rotation(&mut self, failure: &Failure, now: Instant) -> bool {
        self.was_answered
            && failure.kind() == ErrorKind::Denied
            && now - *self.denied_at.get_or_insert(now) < ROTATION_GRACE
    }

    async fn rest(&self, until: Instant) -> Next {
        let shared = &self.driver.shared;
        tokio::select! { biased;
            push = next_push(self.mailbox.as_deref()) => match push {
                Push::Granted { token, seq } => self.machine.pushed(shared.clock.now(), token, seq),
                Push::Again => self.machine.woke(shared.clock.now()),
            },
            () = shared.clock.sleep_until(until) => self.machine.woke(shared.clock.now()),
        }
    }

    async fn confirm(&mut self, token: FencingToken) -> Next {
        let shared = &self.driver.shared;
        let sent = shared.clock.now();
        let Ask {
            name, mode, ttl, ..
        } = self.ask;
        let renewal = [Renewal::new(
            name.clone(),
            self.owner.clone(),
            *mode,
            token,
            *ttl,
        )];
        // A grant to the first request can need a confirmation too.
        let give_up = self.machine.give_up().max(self.began.after(FIRST_ANSWER));
        let limit = sent.after(shared.settings.call_limit).min(give_up);
        let answer = tokio::select! { biased;
            mut answers = shared.backend.renew(&renewal) => answers.pop(),
            () = shared.clock.sleep_until(limit) => {
                if limit == give_up {
                    return self.cut_off();
                }
                None
            }
        };
        let answer = match answer {
            Some(Ok(answer)) => Some(answer),
            Some(Err(failure)) => {
                self.failure = Some(failure);
                None
            }
            None => None,
        };
        let (now, dice) = (shared.clock.now(), shared.random.dice());
        self.machine.confirmed(now, sent, token, answer, dice)
    }

    /// Gives back what this owner may have and goes on under a new one.
    async fn start_over(&mut self, pause: Instant) -> Next {
        let shared = &self.driver.shared;
        if self.left {
            self.story.starts_over();
            // Unanswered, it goes on in the background; either way this owner is used up.
            let _ = Box::pin(self.undo.release(WITHDRAWAL)).await;
        }
        shared.registry.remove(&self.owner);
        self.owner = shared.new_owner(&self.ask.name, &self.ask.label);
        self.mailbox = self
            .mailbox
            .is_some()
            .then(|| shared.registry.wait(&self.owner));
        let Ask { name, .. } = self.ask;
        self.undo = Undo::new(self.driver, name, &self.owner, None, self.ask.longest());
        self.left = false;
        self.machine.renew_owner();
        shared.clock.sleep_until(pause).await;
        self.machine.woke(shared.clock.now())
    }

    fn hold(&mut self, grant: Grant, sent: Instant) -> Arc<Held> {
        let shared = &self.driver.shared;
        let (owner, story) = (self.owner.clone(), self.story.clone());
        let identity = self.ask.identity(owner, grant, story);
        let held = shared.begin_holding(identity, sent, grant);
        self.undo.disarm();
        let unread = self.mailbox.take().is_some_and(|it| it.take().is_some());
        if unread || self.has_news {
            // Told something while the grant was on its way: it may be over already.
            held.verify(shared.clock.now());
            shared.replan(&held);
        }
        held
    }
}

impl Drop for Pursuit<'_> {
    fn drop(&mut self) {
        // Taken out of the mailbox's hands unless it became the holder's.
        if self.mailbox.is_some() {
            self.driver.shared.registry.remove(&self.owner);
        }
    }
}

/// The next push; never, for a caller that does not wait.
async fn next_push(mailbox: Option<&Mailbox>) -> Push {
    match mailbox {
        Some(mailbox) => mailbox.next().await,
        None => std::future::pending().await,
    }
}
