//! The leases that entries hang on: one for each. One that may have to wait comes with two, of
//! which the store takes the shorter if others are in front.
//!
//! So giving up what was never answered is revoking its lease, which also forbids whatever is still
//! under way: a request that names a lease which is gone is refused. Leases of locks that were
//! released with a clear answer are used again, and are [longer](lease_length) than their locks
//! need: so an uncontended lock mostly costs one transaction and no heartbeat.

use std::{
    collections::HashMap,
    future::ready,
    iter,
    pin::pin,
    sync::{
        Arc, MutexGuard, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold_core::{Instant, Ttl};
use tokio::{sync::mpsc, try_join};

use super::{lease_limit::LeaseLimit, revoker::Abandoned, transport::Transport};
use crate::{
    backend::{CallContext, Failure, Sent, ordered_queue::Session},
    clock::Clock,
    error::ErrorKind,
    sync::Mutex,
};

/// The shortest lease that is asked for. Servers round up further.
const SHORTEST: u64 = 2;

/// How much of a lease has to be left for it to be used again.
const SLACK: Duration = Duration::from_millis(500);

/// How many of one length are kept for later.
const SPARE: usize = 1024;

/// One use of a lease in the store. If a request that names it may still be under way when the last
/// clone is dropped, it is revoked in the background.
#[derive(Clone, Debug)]
pub(super) struct Lease(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    terms: Terms,
    clock: Clock,
    /// Until when the store keeps it at least; none when the lease is over.
    kept: Mutex<Option<Instant>>,
    /// A request that names it may still be under way, and create something.
    is_tainted: AtomicBool,
    abandon: mpsc::UnboundedSender<Abandoned>,
}

/// What the store has granted.
#[derive(Clone, Copy, Debug)]
struct Terms {
    id: i64,
    /// What a lock on it can have.
    ttl: Duration,
    /// How long it lasts after a keepalive.
    length: Duration,
}

impl Drop for Inner {
    fn drop(&mut self) {
        if *self.is_tainted.get_mut() {
            let id = self.terms.id;
            let expiry = self.clock.now().after(self.terms.length);
            let _ = self.abandon.send(Abandoned { id, expiry });
        }
    }
}

impl Lease {
    pub(super) fn id(&self) -> i64 {
        self.0.terms.id
    }

    /// Known to be over.
    pub(super) fn end(&self) {
        *self.kept() = None;
    }

    pub(super) fn taint(&self) {
        self.0.is_tainted.store(true, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.kept().is_none_or(|until| until <= self.0.clock.now())
    }

    fn kept(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.kept.lock()
    }
}

/// What an entry hangs on, or will once it is there.
#[derive(Clone, Debug)]
pub struct EntryLeases {
    pub(super) whole: Lease,
    /// For one that has to wait.
    waiting: Option<Lease>,
    /// Whether it had to, and the other lease if that needs revoking; unset until the entry is seen.
    waits: Arc<OnceLock<(bool, Option<Lease>)>>,
}

impl EntryLeases {
    pub(super) fn new(whole: Lease, waiting: Option<Lease>) -> Self {
        Self {
            whole,
            waiting,
            waits: Arc::default(),
        }
    }

    /// The lease that it hangs on, as far as is known.
    pub(super) fn lease(&self) -> &Lease {
        match (&self.waiting, self.waits.get()) {
            (Some(waiting), Some((true, _))) => waiting,
            _ => &self.whole,
        }
    }

    /// The lease for one that has to wait.
    pub(super) fn waiting(&self) -> &Lease {
        self.waiting.as_ref().unwrap_or(&self.whole)
    }

    /// Those that something hangs on, or may.
    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        let (whole, waiting) = match self.waits.get() {
            None => (Some(&self.whole), self.waiting.as_ref()),
            Some(_) => (Some(self.lease()), None),
        };
        waiting.into_iter().chain(whole)
    }

    /// The same, after the unused lease if that needs revoking.
    pub(super) fn leases_to_retire(&self) -> impl Iterator<Item = &Lease> {
        let unused = self.waits.get().and_then(|it| it.1.as_ref());
        unused.into_iter().chain(self.leases())
    }

    /// The entry was seen on the lease `id`. The other one, if there was a choice; `Err` if it is
    /// on neither, or was seen on the other before: a retry has then recreated a deleted entry.
    pub(super) fn settle(&self, id: i64) -> Result<Option<Lease>, ()> {
        let waits = id != self.whole.id();
        if waits && id != self.waiting().id() {
            return Err(());
        }
        let other = if waits {
            Some(&self.whole)
        } else {
            self.waiting.as_ref()
        };
        let tainted = other.filter(|it| it.0.is_tainted.load(Ordering::Relaxed));
        let is_first = self.waits.set((waits, tainted.cloned())).is_ok();
        if self.lease().id() != id {
            return Err(());
        }
        Ok(other.filter(|_| is_first).cloned())
    }
}

impl Session for EntryLeases {
    fn id(&self) -> i64 {
        self.lease().id()
    }

    /// Whole seconds, rounded up: never less than what was asked for.
    fn in_effect(&self, ttl: Ttl) -> Ttl {
        ttl.covering(Some(Duration::from_secs(seconds(ttl))))
    }

    fn serves(&self, ttl: Ttl) -> bool {
        self.lease().0.terms.ttl >= ttl.get()
    }

    fn is_over(&self) -> bool {
        self.lease().is_over()
    }
}

/// Grants, reuses and revokes leases.
#[derive(Debug)]
pub(super) struct Leases {
    /// Those that nothing hangs on, by their seconds, and until when they are kept.
    spare: Mutex<Spare>,
    limit: LeaseLimit,
    abandon: mpsc::UnboundedSender<Abandoned>,
}

type Spare = HashMap<u64, Vec<(Terms, Instant)>>;

impl Leases {
    pub(super) fn new(abandon: mpsc::UnboundedSender<Abandoned>) -> Self {
        Self {
            spare: Mutex::default(),
            limit: LeaseLimit::new(),
            abandon,
        }
    }

    /// As [`obtain`](Self::obtain), but it requests new leases only within [`LeaseLimit`]. It fails if
    /// `give_up` completes first, and then keeps what it has got for the next caller.
    pub(super) async fn obtain_within_limit(
        &self,
        cx: &CallContext,
        store: &impl Transport,
        clock: &Clock,
        ttl: Ttl,
        waiting: Option<Ttl>,
        give_up: impl Future<Output = ()> + Send,
    ) -> Result<EntryLeases, Failure> {
        if let Some(pair) = self.spare_pair(clock, ttl, waiting) {
            return Ok(pair);
        }
        let too_late = || Failure::unavailable("the store does not grant leases fast enough");
        let request = async {
            let mut give_up = pin!(give_up);
            let permit = tokio::select! { biased;
                () = &mut give_up => return Err(too_late()),
                permit = self.limit.acquire(clock) => permit,
            };
            if let Some(pair) = self.spare_pair(clock, ttl, waiting) {
                return Ok(pair);
            }
            let sent = clock.now();
            let pair = self.obtain(cx, store, clock, ttl, waiting).await;
            permit.finish(pair.is_ok().then(|| sent..clock.now()));
            // An empty lease needs no withdrawal. A try still makes one, because it waits for that
            // before its only retry, and so outlasts an election.
            let pair = match waiting {
                Some(_) => pair.map_err(Failure::unsent)?,
                None => pair?,
            };
            tokio::select! { biased;
                () = give_up => {
                    pair.leases().for_each(|it| self.keep_for_later(it));
                    Err(too_late())
                }
                () = ready(()) => Ok(pair),
            }
        };
        Box::pin(request).await
    }

    /// A pair of spare leases. It takes none unless it can take all.
    fn spare_pair(&self, clock: &Clock, ttl: Ttl, waiting: Option<Ttl>) -> Option<EntryLeases> {
        let whole = self.reuse(clock, ttl, SLACK)?;
        let Some(waiting) = waiting.filter(|it| *it < ttl) else {
            return Some(EntryLeases::new(whole, None));
        };
        let Some(waiting) = self.reuse(clock, waiting, SLACK) else {
            self.keep_for_later(&whole);
            return None;
        };
        Some(EntryLeases::new(whole, Some(waiting)))
    }

    /// What an entry for `ttl` can hang on, or one for `waiting` if it has to wait.
    pub(super) async fn obtain(
        &self,
        cx: &CallContext,
        store: &impl Transport,
        clock: &Clock,
        ttl: Ttl,
        waiting: Option<Ttl>,
    ) -> Result<EntryLeases, Failure> {
        let whole = self.lease(cx, store, clock, ttl);
        let waiting = async {
            match waiting.filter(|waiting| *waiting < ttl) {
                Some(waiting) => self.lease(cx, store, clock, waiting).await.map(Some),
                None => Ok(None),
            }
        };
        let (whole, waiting) = try_join!(whole, waiting)?;
        Ok(EntryLeases::new(whole, waiting))
    }

    /// The last retired lease for `ttl` that lasts for more than `span`. It drops later ones.
    pub(super) fn reuse(&self, clock: &Clock, ttl: Ttl, span: Duration) -> Option<Lease> {
        let mut spares = iter::from_fn(|| self.spare().get_mut(&seconds(ttl))?.pop());
        let (terms, kept) = spares.find(|(_, kept)| *kept - clock.now() > span)?;
        Some(self.begin(terms, kept, clock))
    }

    /// A lease for `ttl`: the last that was returned, or a new one.
    async fn lease(
        &self,
        cx: &CallContext,
        store: &impl Transport,
        clock: &Clock,
        ttl: Ttl,
    ) -> Result<Lease, Failure> {
        if let Some(spare) = self.reuse(clock, ttl, SLACK) {
            return Ok(spare);
        }
        let seconds = seconds(ttl);
        let sent = clock.now();
        let asked = i64::try_from(lease_length(seconds)).unwrap_or(i64::MAX);
        let (id, granted) = store.grant(cx, asked).await?;
        if u64::try_from(granted).is_ok_and(|granted| granted < seconds) {
            let message = format!("etcd gives a lease of {granted} s where {seconds} s are needed");
            return Err(Failure::new(ErrorKind::Protocol, Sent::No, message));
        }
        let ttl = Duration::from_secs(seconds);
        let length = span(granted);
        Ok(self.begin(Terms { id, ttl, length }, sent.after(length), clock))
    }

    /// Begins a use of a lease. It shares nothing with the clones of an earlier use.
    fn begin(&self, terms: Terms, kept: Instant, clock: &Clock) -> Lease {
        Lease(Arc::new(Inner {
            terms,
            clock: clock.clone(),
            kept: Mutex::new(Some(kept)),
            is_tainted: AtomicBool::new(false),
            abandon: self.abandon.clone(),
        }))
    }

    /// Sends a keepalive for those that may not last for their locks' TTL from `since` on, or for
    /// all if there is no `since`; which of them live.
    pub(super) async fn keep(
        &self,
        cx: &CallContext,
        store: &impl Transport,
        clock: &Clock,
        pairs: &[EntryLeases],
        since: Option<Instant>,
    ) -> Result<Vec<bool>, Failure> {
        let is_old = |lease: &&Lease| {
            let is_short = |until| since.is_none_or(|since| until < since.after(lease.0.terms.ttl));
            lease.kept().is_some_and(is_short)
        };
        let leases = pairs.iter().flat_map(EntryLeases::leases);
        let old: Vec<Lease> = leases.filter(is_old).cloned().collect();
        if !old.is_empty() {
            let sent = clock.now();
            let ids: Vec<i64> = old.iter().map(Lease::id).collect();
            let left = store.keep_alive(cx, &ids).await?;
            let mut is_short = false;
            for (lease, left) in old.into_iter().zip(left) {
                // A later keepalive may have been answered first.
                let mut kept = lease.kept();
                *kept = kept
                    .filter(|_| left > 0)
                    .map(|it| it.max(sent.after(span(left))));
                drop(kept);
                is_short |= left > 0 && span(left) < lease.0.terms.ttl;
            }
            if is_short {
                return Err(Failure::no_answer(
                    "the proxy's keepalive did not extend the lease",
                ));
            }
        }
        let lives = |pair: &EntryLeases| pair.leases().all(|lease| lease.kept().is_some());
        Ok(pairs.iter().map(lives).collect())
    }

    /// Nothing known hangs on the lease: it is for the next, unless something may still come.
    pub(super) async fn retire(
        &self,
        cx: &CallContext,
        store: &impl Transport,
        lease: Lease,
    ) -> Result<(), Failure> {
        if lease.0.is_tainted.load(Ordering::Relaxed) {
            store.revoke(cx, lease.id()).await?;
            lease.end();
            lease.0.is_tainted.store(false, Ordering::Relaxed);
            return Ok(());
        }
        self.keep_for_later(&lease);
        Ok(())
    }

    fn keep_for_later(&self, lease: &Lease) {
        let kept = *lease.kept();
        if let Some(kept) = kept.filter(|it| *it > lease.0.clock.now()) {
            let mut spare = self.spare();
            let seconds = lease.0.terms.ttl.as_secs();
            let spare = spare.entry(seconds).or_default();
            // The oldest ends first.
            if spare.len() >= SPARE {
                spare.remove(0);
            }
            spare.push((lease.0.terms, kept));
        }
    }

    fn spare(&self) -> MutexGuard<'_, Spare> {
        self.spare.lock()
    }
}

/// What an entry with this TTL has, whose lease has so much left. The extra time that a client has
/// asked for is not worth telling; what the server added is. A stored lease of any length can have a
/// tenth extra.
pub(super) fn told(left: Duration, ttl: Ttl) -> Duration {
    if left.as_secs() > plus_a_tenth(seconds(ttl)) {
        left
    } else {
        left.min(ttl.get())
    }
}

/// The lease to ask for, so that a lock can have so many `seconds`. Only a minimum hold outlasts the
/// longest TTL. It gets little extra, because a job's record is dated by the time that it has left,
/// and that stands still during the extra time.
fn lease_length(seconds: u64) -> u64 {
    const EXTRA_FOR_HOLDS: u64 = 10;
    match seconds > Ttl::MAX.get().as_secs() {
        true => seconds + EXTRA_FOR_HOLDS,
        false => plus_a_tenth(seconds),
    }
}

const fn plus_a_tenth(seconds: u64) -> u64 {
    seconds + seconds.div_ceil(10)
}

fn span(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

fn seconds(ttl: Ttl) -> u64 {
    let millis = u64::try_from(ttl.get().as_millis()).unwrap_or(u64::MAX);
    millis.div_ceil(1000).max(SHORTEST)
}

#[cfg(test)]
mod tests;
