//! What happened between two looks, as far as they show it.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use leasehold::{FencingToken, Holder, HolderKind, JobRecord, JobRun, Status, Waiting};

use crate::{
    records::{self, State},
    time::Instant,
};

/// A lease counts as expired only if it was still seen with at most this much time left. One that
/// was last seen earlier may as well have been released.
const LAST_MOMENT: Duration = Duration::from_millis(250);

/// How long before its end an unrenewed lease is read again. The first read has time to be late, and
/// the second leaves little time for a release that nobody sees.
const FINAL_READS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(50)];

/// Something that happened to a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) what: What,
    /// Of which lock.
    pub(crate) name: String,
    /// Whose doing, as the store has it.
    pub(crate) owner: String,
    /// The same in words.
    pub(crate) who: String,
    /// The holder's last known state; `None` for a waiter.
    pub(crate) state: Option<State>,
    /// Whether a release is known to have been forced.
    pub(crate) forced: bool,
}

/// What can happen to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum What {
    /// It was held at the first look.
    Held,
    /// Somebody holds it now.
    Acquired,
    /// Its holder has it no more. A poll cannot tell a release from a loss, as in a restart of the store.
    Released,
    /// Its holder did not renew it, and was seen to have it until its time was up.
    Expired,
    /// Somebody waits for it.
    Waits,
    /// A waiter has left the queue, and was not seen to hold the lock.
    GaveUp,
    /// Its holder is done, and only the minimum hold is left.
    Finished,
    /// The job that holds it has stopped sending heartbeats.
    Crashed,
}

impl What {
    /// In one word, for programs and people.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Acquired => "acquired",
            Self::Released => "released",
            Self::Expired => "expired",
            Self::Waits => "waits",
            Self::GaveUp => "gave-up",
            Self::Finished => "finished",
            Self::Crashed => "crashed",
        }
    }
}

impl Change {
    fn new(what: What, name: &str, owner: &str, who: &str) -> Self {
        Self {
            what,
            name: name.into(),
            owner: owner.into(),
            who: who.into(),
            state: None,
            forced: false,
        }
    }

    /// Nobody knows when this began.
    pub(super) const fn was_there(&mut self) {
        if matches!(self.what, What::Acquired) {
            self.what = What::Held;
        }
    }
}

/// What is remembered of a lock until the next look.
#[derive(Debug, Default)]
pub(super) struct Seen {
    holders: ByOwner<Held>,
    waiters: ByOwner<String>,
}

/// A map that is sorted by owner. Most locks have one holder, and a `BTreeMap` allocates for eleven.
#[derive(Debug)]
struct ByOwner<T>(Box<[(String, T)]>);

impl<T> ByOwner<T> {
    fn new(entries: impl Iterator<Item = (String, T)>) -> Self {
        let mut entries = Vec::from_iter(entries);
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|a, b| a.0 == b.0);
        Self(entries.into())
    }

    fn get(&self, owner: &str) -> Option<&T> {
        let index = self.0.binary_search_by(|it| it.0.as_str().cmp(owner));
        Some(&self.0[index.ok()?].1)
    }

    fn has(&self, owner: &str) -> bool {
        self.get(owner).is_some()
    }
}

impl<T> Default for ByOwner<T> {
    fn default() -> Self {
        Self(Box::default())
    }
}

#[derive(Debug)]
struct Held {
    who: String,
    at: Instant,
    /// What it had left then, if it is a lease that can run out.
    left: Option<Duration>,
    /// The longest that it had left at any look.
    longest: Duration,
    state: State,
    token: Option<FencingToken>,
    /// Until when only a force-release can end it, if its holder is gone.
    stays_until: Option<Instant>,
}

/// Compares `locks`, which were read at some time during `poll`, with those of the last look.
pub(super) fn compare(
    mut last: BTreeMap<String, Seen>,
    locks: &[Status],
    jobs: &[JobRecord],
    poll: Range<Instant>,
) -> (BTreeMap<String, Seen>, Vec<Change>) {
    let now = poll.end;
    let mut changes = Vec::new();
    let mut seen = BTreeMap::new();
    let nothing = Seen::default();
    for lock in locks {
        let before = last.remove(&lock.name).unwrap_or_default();
        let job = records::find(jobs, &lock.name);
        let after = Seen::new(lock, job, &before, poll.start);
        before.until(&after, &lock.name, job, now, &mut changes);
        seen.insert(lock.name.clone(), after);
    }
    for (name, before) in &last {
        before.until(&nothing, name, records::find(jobs, name), now, &mut changes);
    }
    (seen, changes)
}

impl Seen {
    fn new(lock: &Status, job: Option<&JobRecord>, before: &Self, now: Instant) -> Self {
        let holder = |holder: &Holder| {
            let longest = before.holders.get(&holder.value).map(|it| it.longest);
            let left = holder.remaining.unwrap_or_default();
            let state = State::of(holder, job);
            // etcd can report a tenth more than it keeps, and stores round.
            let margin = (left + holder.held_for.unwrap_or_default()) / 8 + Duration::from_secs(5);
            let held = Held {
                state,
                token: holder.token,
                stays_until: (holder.kind == HolderKind::Kept || state == State::Crashed)
                    .then(|| now.after(left.saturating_sub(margin))),
                who: holder.to_string(),
                at: now,
                left: lease_left(holder),
                longest: longest.unwrap_or_default().max(left),
            };
            (holder.value.clone(), held)
        };
        let waiter = |waiter: &Waiting| (waiter.value.clone(), waiter.to_string());
        Self {
            holders: ByOwner::new(lock.holders.iter().map(holder)),
            waiters: ByOwner::new(lock.waiters.iter().map(waiter)),
        }
    }

    /// When to read this lock between two polls, to tell an expiry from a late release. Each range
    /// ends with the lease.
    pub(super) fn final_reads(&self) -> impl Iterator<Item = Range<Instant>> {
        let holders = self.holders.0.iter().map(|(_, held)| held);
        holders.flat_map(|held| {
            let margins = FINAL_READS.into_iter();
            margins.filter_map(|margin| {
                let left = held.left_unrenewed().filter(|_| !held.is_rounded())?;
                Some(held.at.after(left.checked_sub(margin)?)..held.at.after(left))
            })
        })
    }

    /// Notes how much time the `holders` had left during a final `read`. Other changes are left
    /// for the next poll to find.
    pub(super) fn note_time_left(&mut self, holders: &[Holder], read: Range<Instant>) {
        for (owner, held) in &mut self.holders.0 {
            match holders.iter().find(|holder| holder.value == *owner) {
                Some(holder) => (held.at, held.left) = (read.start, lease_left(holder)),
                None if held.ran_out(read.end) => {}
                None => held.left = None,
            }
        }
    }

    /// Adds what happened from this to `after`.
    fn until(
        &self,
        after: &Self,
        name: &str,
        job: Option<&JobRecord>,
        now: Instant,
        changes: &mut Vec<Change>,
    ) {
        let is_free = after.holders.0.is_empty() && after.waiters.0.is_empty();
        let mut add = |what, owner: &str, who: &str| {
            let held = after.holders.get(owner).or_else(|| self.holders.get(owner));
            changes.push(Change {
                state: held.map(|it| it.state),
                forced: what == What::Released
                    && held.is_some_and(|it| it.was_forced(job, is_free, now)),
                ..Change::new(what, name, owner, who)
            });
        };
        for (owner, held) in &self.holders.0 {
            if !after.holders.has(owner) {
                let what = if held.ran_out(now) {
                    What::Expired
                } else {
                    What::Released
                };
                add(what, owner, &held.who);
            }
        }
        for (owner, who) in &self.waiters.0 {
            let is_there = after.waiters.has(owner) || after.holders.has(owner);
            if !is_there {
                add(What::GaveUp, owner, who);
            }
        }
        for (owner, held) in &after.holders.0 {
            if !self.holders.has(owner) {
                add(What::Acquired, owner, &held.who);
            }
            match (self.holders.get(owner).map(|it| it.state), held.state) {
                (Some(State::Crashed), State::Crashed)
                | (Some(State::Kept | State::Finished), State::Kept | State::Finished)
                | (_, State::Held | State::Running) => {}
                (_, State::Crashed) => add(What::Crashed, owner, &held.who),
                (_, State::Kept | State::Finished) => add(What::Finished, owner, &held.who),
            }
        }
        for (owner, who) in &after.waiters.0 {
            if !self.waiters.has(owner) {
                add(What::Waits, owner, who);
            }
        }
    }
}

impl Held {
    /// Whether its run says so, or it is gone early although nobody was left to release it. The
    /// latter also happens if the store loses its data, which takes the record too, and if a manual
    /// run takes the lock over, which never leaves it free.
    fn was_forced(&self, job: Option<&JobRecord>, is_free: bool, now: Instant) -> bool {
        let is_own = |run: &&JobRun| self.token == Some(run.fencing_token);
        let finished = job.and_then(|it| it.last_finished.as_ref()).filter(is_own);
        let last = job.map(|it| &it.last_run).filter(is_own);
        finished.is_some_and(|run| run.force_released)
            || is_free && last.is_some() && self.stays_until.is_some_and(|until| now < until)
    }

    /// Whether it was seen until its time was up, and that was by `now`.
    fn ran_out(&self, now: Instant) -> bool {
        let is_last = |left: Duration| left <= LAST_MOMENT || self.is_rounded();
        let is_over = |left: Duration| is_last(left) && self.at.after(left) <= now;
        self.left_unrenewed().is_some_and(is_over)
    }

    /// Whether the store reports whole seconds, as etcd does. It never shows a last moment, so the
    /// polls alone decide there, or no crash would be reported.
    fn is_rounded(&self) -> bool {
        self.longest.subsec_nanos() == 0 && self.left.is_some_and(|it| it.subsec_nanos() == 0)
    }

    /// The time left, if nobody renews the lease. Holders renew after a third of it, so one with
    /// less than half left has stopped.
    fn left_unrenewed(&self) -> Option<Duration> {
        self.left.filter(|&left| left < self.longest / 2)
    }
}

/// The time left of a lease. A minimum hold is none: it ends by itself, and nothing is lost by that.
fn lease_left(holder: &Holder) -> Option<Duration> {
    holder.remaining.filter(|_| holder.kind != HolderKind::Kept)
}

#[cfg(test)]
mod tests {
    use leasehold::Mode;

    use super::*;

    fn instant(millis: u64) -> Range<Instant> {
        let at = Instant::ORIGIN.after(Duration::from_millis(millis));
        at..at
    }

    /// How a lease of 5 s ends that a poll sees with 1 s left, and the next one no more. Between
    /// them, the first final reads show these milliseconds left; `None`: nobody holds it.
    fn ending(reads: &[Option<u64>]) -> What {
        ending_of(4990, reads)
    }

    fn ending_of(longest: u64, reads: &[Option<u64>]) -> What {
        let holders = |left: Option<u64>| {
            let holder = |left| Holder::foreign(HolderKind::Foreign, "x".into(), Some(left));
            Vec::from_iter(left.map(Duration::from_millis).map(holder))
        };
        let mut last: BTreeMap<String, Seen> = BTreeMap::new();
        for (at, left) in [(0, longest), (4000, 1000)] {
            assert!(last.values().flat_map(Seen::final_reads).next().is_none());
            let lock = Status::new("j".into(), holders(Some(left)), vec![]);
            last = compare(last, &[lock], &[], instant(at)).0;
        }
        let seen = last.get_mut("j").unwrap();
        let times = Vec::from_iter(seen.final_reads().map(|read| read.start));
        for (at, left) in times.into_iter().zip(reads) {
            seen.note_time_left(&holders(*left), at..at);
        }
        compare(last, &[], &[], instant(5000)).1[0].what
    }

    #[test]
    fn a_lease_has_expired_only_if_it_was_seen_until_its_end() {
        assert_eq!(ending(&[Some(200), Some(50)]), What::Expired);
        assert_eq!(ending(&[Some(200)]), What::Expired);
        assert_eq!(ending(&[Some(200), None]), What::Released);
        assert_eq!(ending(&[Some(200), Some(5000)]), What::Released);
        assert_eq!(ending(&[None]), What::Released);
        assert_eq!(ending(&[]), What::Released);
    }

    #[test]
    fn a_store_that_reports_whole_seconds_still_shows_an_expiry() {
        assert_eq!(ending_of(5000, &[None]), What::Expired);
    }

    #[test]
    fn a_waiter_that_gets_the_lock_has_not_given_up() {
        let waiting = Waiting::foreign("w".into(), Mode::Exclusive, 1);
        let locks = |holder: &str, waiters| {
            let left = Some(Duration::from_secs(9));
            let holder = Holder::foreign(HolderKind::Foreign, holder.into(), left);
            [Status::new("j".into(), vec![holder], waiters)]
        };
        let before = locks("h", vec![waiting]);
        let whats = |locks: &[Status]| -> Vec<What> {
            let (first, _) = compare(BTreeMap::new(), &before, &[], instant(0));
            let (_, changes) = compare(first, locks, &[], instant(1000));
            changes.iter().map(|it| it.what).collect()
        };
        assert_eq!(whats(&locks("w", vec![])), [What::Released, What::Acquired]);
        assert_eq!(whats(&locks("h", vec![])), [What::GaveUp]);
    }
}
