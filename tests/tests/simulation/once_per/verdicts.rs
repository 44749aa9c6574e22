//! What a caller concludes from the holder that a store reports, and how long that takes.

use std::time::Duration;

use leasehold::{
    Client, ErrorKind,
    backend::{
        Attachment, Attempt, Backend, BoxFuture, Busy, CallContext, Capabilities, ClientHandle,
        Cursor, Failure, Holder, HolderKind, Name, Owner, Released, Renewal, Renewed, Replies,
        Request, ScanStep, Status, memory::Memory,
    },
};
use tokio::time::Instant;

/// Never grants a lock, and reports the holder that a function gives for the elapsed seconds.
#[derive(Debug)]
struct Scripted {
    holder: fn(u64) -> Option<Holder>,
    has_min_hold: bool,
    start: Instant,
    memory: Memory,
}

impl Backend for Scripted {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.memory.capabilities();
        capabilities.min_hold = self.has_min_hold;
        capabilities
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        self.memory.attach(client)
    }

    /// As on etcd, only `inspect` reports the holder's age.
    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            if request.min_hold.is_some() && !self.has_min_hold {
                return Err(Failure::unsupported("no minimum hold"));
            }
            let mut holder = (self.holder)(self.start.elapsed().as_secs());
            holder.iter_mut().for_each(|it| it.held_for = None);
            Ok(Attempt::Busy(Busy::new(Duration::ZERO, holder)))
        })
    }

    fn inspect<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            let holders = Vec::from_iter((self.holder)(self.start.elapsed().as_secs()));
            Ok(Status::new(name.to_string(), holders, Vec::new()))
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        _: &'a Name,
        _: &'a Owner,
        _: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move { Ok(Released::NotOurs) })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        _: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        unreachable!()
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        _: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        unreachable!()
    }

    fn scan<'a>(
        &'a self,
        _: &'a CallContext,
        _: &'a str,
        _: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        unreachable!()
    }

    fn force_release<'a>(
        &'a self,
        _: &'a CallContext,
        _: &'a Name,
        _: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        unreachable!()
    }

    fn ping<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { Ok(()) })
    }
}

#[derive(Clone, Copy)]
struct Job {
    period: u64,
    ttl: u64,
    retry: bool,
    unaligned: bool,
    has_min_hold: bool,
}

/// Polls every second, and times out after 29.
const ALIGNED: Job = Job {
    period: 400,
    ttl: 20,
    retry: false,
    unaligned: false,
    has_min_hold: true,
};
const UNALIGNED: Job = Job {
    unaligned: true,
    ..ALIGNED
};

const SKIPPED: Option<ErrorKind> = None;
const BLOCKED: Option<ErrorKind> = Some(ErrorKind::Busy);

impl Job {
    fn retried(mut self) -> Self {
        self.retry = true;
        self
    }

    /// The outcome of one call, and how many seconds it took.
    async fn meets(self, holder: fn(u64) -> Option<Holder>) -> (Option<ErrorKind>, u64) {
        let start = Instant::now();
        let store = Scripted {
            holder,
            has_min_hold: self.has_min_hold,
            start,
            memory: Memory::new(),
        };
        let lock = Client::new(store).unwrap().lock("job");
        let job = lock
            .with_ttl(Duration::from_secs(self.ttl))
            .once_per(Duration::from_secs(self.period))
            .with_retry_failed(self.retry)
            .unaligned(self.unaligned);
        let outcome = tokio::time::timeout(super::DAY, job.call()).await;
        let error = outcome.expect("the wait is bounded").err();
        (error.map(|it| it.kind()), start.elapsed().as_secs())
    }
}

fn holder(kind: HolderKind, age: u64, left: u64) -> Holder {
    let mut holder = Holder::foreign(kind, "first".into(), Some(Duration::from_secs(left)));
    holder.held_for = Some(Duration::from_secs(age));
    holder
}

fn kept(age: u64, left: u64) -> Holder {
    holder(HolderKind::Kept, age, left)
}

/// A holder that is never seen to renew.
fn silent(age: u64) -> Holder {
    holder(HolderKind::Held, age, 10)
}

/// A holder that renews at second 5.
fn renewing(age: u64, now: u64) -> Holder {
    holder(HolderKind::Held, age + now, 20 - now % 5)
}

#[tokio::test(start_paused = true)]
async fn a_run_of_this_period_is_skipped_at_once() {
    assert_eq!(ALIGNED.meets(|_| Some(silent(200))).await, (SKIPPED, 0));
    assert_eq!(UNALIGNED.meets(|_| Some(silent(400))).await, (SKIPPED, 0));
}

#[tokio::test(start_paused = true)]
async fn an_overrun_is_reported_at_its_next_renewal() {
    let outcome = ALIGNED.meets(|now| Some(renewing(201, now))).await;
    assert_eq!(outcome, (BLOCKED, 5));
    let outcome = UNALIGNED.meets(|now| Some(renewing(505, now))).await;
    assert_eq!(outcome, (BLOCKED, 5));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_holder_ends_after_about_one_ttl_or_one_period() {
    assert_eq!(ALIGNED.meets(|_| Some(silent(201))).await, (BLOCKED, 29));
    assert_eq!(UNALIGNED.meets(|_| Some(silent(505))).await, (BLOCKED, 29));
    assert_eq!(ALIGNED.meets(|_| None).await, (BLOCKED, 29));
    let long_ttl = Job {
        ttl: 3600,
        ..ALIGNED
    };
    assert_eq!(long_ttl.meets(|_| Some(silent(201))).await, (BLOCKED, 400));
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_expiry_is_awaited_for_one_period() {
    for job in [ALIGNED, UNALIGNED] {
        let outcome = job.meets(|_| {
            let mut holder = silent(0);
            holder.seems_expired = true;
            Some(holder)
        });
        assert_eq!(outcome.await, (BLOCKED, 400));
    }
}

#[tokio::test(start_paused = true)]
async fn with_retries_a_run_is_skipped_once_it_proves_alive() {
    for job in [ALIGNED.retried(), UNALIGNED.retried()] {
        assert_eq!(job.meets(|now| Some(renewing(0, now))).await, (SKIPPED, 5));
        assert_eq!(job.meets(|_| Some(silent(0))).await, (SKIPPED, 29));
        let replaced = job.meets(|now| {
            let mut holder = silent(0);
            holder.value = (now / 3).to_string();
            Some(holder)
        });
        assert_eq!(replaced.await, (SKIPPED, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn with_retries_the_wait_ends_while_a_success_would_still_show() {
    let outcome = ALIGNED.retried().meets(|now| Some(silent(190 + now))).await;
    assert_eq!(outcome, (SKIPPED, 8));
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_the_store_rounded_up_is_no_error() {
    assert_eq!(ALIGNED.meets(|_| Some(kept(300, 50))).await, (SKIPPED, 0));
    assert_eq!(ALIGNED.meets(|_| Some(kept(301, 50))).await, (BLOCKED, 0));
    assert_eq!(UNALIGNED.meets(|_| Some(kept(504, 50))).await, (SKIPPED, 0));
    assert_eq!(UNALIGNED.meets(|_| Some(kept(505, 50))).await, (BLOCKED, 0));
    // On etcd the lease of a crashed run outlasts the period.
    assert_eq!(UNALIGNED.meets(|_| Some(silent(410))).await, (SKIPPED, 29));
}

#[tokio::test(start_paused = true)]
async fn an_unaligned_call_waits_only_for_a_hold_that_ends_soon() {
    assert_eq!(UNALIGNED.meets(|_| Some(kept(379, 21))).await, (SKIPPED, 0));
    assert_eq!(UNALIGNED.meets(|_| Some(kept(400, 0))).await, (SKIPPED, 29));
    let long_ttl = Job {
        ttl: 100,
        ..UNALIGNED
    };
    assert_eq!(long_ttl.meets(|_| Some(kept(359, 41))).await, (SKIPPED, 0));
    let overtaken = long_ttl.meets(|now| Some(if now < 40 { kept(360, 40) } else { silent(0) }));
    assert_eq!(overtaken.await, (SKIPPED, 40));
}

#[tokio::test(start_paused = true)]
async fn a_foreign_value_counts_as_a_run_only_if_it_is_a_lock_that_expires() {
    for job in [ALIGNED, UNALIGNED] {
        let expiring = job.meets(|_| Some(holder(HolderKind::Foreign, 0, 10)));
        assert_eq!(expiring.await, (SKIPPED, 0));
        let permanent = job.meets(|_| Some(Holder::foreign(HolderKind::Foreign, "x".into(), None)));
        assert_eq!(permanent.await, (BLOCKED, 0));
        let no_lock = job.meets(|_| Some(holder(HolderKind::WrongType, 0, 10)));
        assert_eq!(no_lock.await, (BLOCKED, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_without_a_minimum_hold_is_rejected_in_every_mode() {
    for mut job in [ALIGNED, ALIGNED.retried(), UNALIGNED, UNALIGNED.retried()] {
        job.has_min_hold = false;
        assert_eq!(job.meets(|_| None).await, (Some(ErrorKind::Unsupported), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unaligned_period_longer_than_any_hold_is_rejected() {
    let mut job = UNALIGNED;
    job.period = 366 * 24 * 3600;
    assert_eq!(job.meets(|_| Some(silent(0))).await, (SKIPPED, 0));
    job.period += 1;
    assert_eq!(job.meets(|_| None).await, (Some(ErrorKind::Invalid), 0));
}
