//! Protects the holders of a value that another program has emptied, deleted or restored.
//!
//! On a register that keeps free values, a name's last token never falls, and one machine's writes
//! never go back in time. If either happens, the holders that this process saw may still be working.
//! They return to the value as `kept`, which closes the name and cannot be renewed. A waiter's next
//! heartbeat stores that for all other clients.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use leasehold_core::{
    Instant, Mode, Name, Owner,
    entry::{Entry, Member},
    register::{Age, Command, Draft, Known, LocalClocks, Moment, NameCache, Stamp, Value, WRITTEN},
};

use crate::sync::Mutex;

/// For how long an observation counts. Later, the value may have been freed and cleaned up.
const RETENTION: Duration = Duration::from_secs(300);

/// The latest observation of each name that had holders.
#[derive(Debug, Default)]
pub(super) struct History(Mutex<HashMap<Name, Observation>>);

#[derive(Debug)]
struct Observation {
    at: Instant,
    position: Position,
    /// With their expiry on this process's clock.
    holders: Vec<Member>,
    /// The longest validity seen for each holder and waiter. A holder's line has no TTL.
    ttls: HashMap<Owner, Duration>,
    /// The stamp of the reinstated lines, once a rollback was detected.
    rollback: Option<u64>,
}

/// Where a value is in its name's history.
#[derive(Clone, Debug)]
pub(super) struct Position {
    last_token: u64,
    write: u64,
    moment: Moment,
}

impl Position {
    fn is_after(&self, value: &Value) -> bool {
        // Machines that were cloned from one snapshot share an id, so the wall clock must agree.
        const MAX_SKEW_MICROS: u64 = 1_000_000;
        let (seen, found) = (&self.moment, &value.moment);
        let is_earlier = found.machine == seen.machine
            && found.boot_micros < seen.boot_micros
            && found.wall_micros < seen.wall_micros.saturating_sub(MAX_SKEW_MICROS);
        // One write can show two tokens, because a Lease adds one for another program's holder.
        value.write != self.write
            && (value.last_token < self.last_token
                || value.last_token == self.last_token && is_earlier)
    }
}

impl History {
    /// What a read that is sent after this call must reach. Concurrent replies arrive in any order.
    pub(super) fn position(&self, name: &Name, now: Instant) -> Option<Position> {
        let names = self.0.lock();
        names
            .get(name)
            .filter(|it| it.counts(now))
            .map(|it| it.position.clone())
    }

    /// Records a value that was read, or reinstates its holders if it is older than `expected`.
    pub(super) fn check<V: Clone + PartialEq>(
        &self,
        name: &Name,
        expected: Option<Position>,
        known: &mut Known<V>,
        clocks: &LocalClocks,
    ) {
        if !expected.is_some_and(|it| it.is_after(&known.value)) {
            return self.record(
                name,
                &known.value,
                known.age.unwrap_or_default(),
                clocks.now,
            );
        }
        let mut names = self.0.lock();
        let Some(seen) = names.get_mut(name) else {
            return;
        };
        let is_new = seen.rollback.is_none();
        seen.reinstate(known, clocks);
        drop(names);
        if is_new {
            tracing::warn!(%name, "another program replaced, restored or deleted a held lock");
        }
    }

    /// Records a value that was read or written.
    pub(super) fn record(&self, name: &Name, value: &Value, age: Age, now: Instant) {
        let mut names = self.0.lock();
        let last = names.get(name).filter(|it| it.counts(now));
        if last.is_some_and(|it| it.position.is_after(value)) {
            return;
        }
        let waiters = value.entry.queue.iter();
        let mut ttls: HashMap<_, _> = waiters.map(|it| (it.owner.clone(), it.ttl.get())).collect();
        let mut holders = value.entry.members.clone();
        holders.retain_mut(|it| {
            let left = it.expires - WRITTEN;
            let ttl = it.longest_promise.map_or(left, |it| it.get());
            let earlier = last.and_then(|last| last.ttls.get(&it.owner).copied());
            ttls.insert(it.owner.clone(), ttl.max(earlier.unwrap_or_default()));
            let claimed = if it.kept { age.claimed } else { Duration::ZERO };
            it.expires = now.after(left.saturating_sub(age.certain.max(claimed)));
            it.expires > now
        });
        if holders.is_empty() {
            names.remove(name);
            return;
        }
        let position = Position {
            last_token: value.last_token,
            write: value.write,
            moment: value.moment.clone(),
        };
        names.insert(
            name.clone(),
            Observation {
                at: now,
                position,
                holders,
                ttls,
                rollback: None,
            },
        );
    }

    /// `owner` has stopped working, and needs no protection.
    pub(super) fn forget(&self, name: &Name, owner: &Owner) {
        if let Some(seen) = self.0.lock().get_mut(name) {
            seen.holders.retain(|it| it.owner != *owner);
        }
    }

    pub(super) fn prune(&self, now: Instant) {
        self.0.lock().retain(|_, it| it.counts(now));
    }
}

impl Observation {
    fn counts(&self, now: Instant) -> bool {
        match self.rollback {
            Some(_) => self.holders.iter().any(|it| it.expires > now),
            None => now - self.at < RETENTION && !self.holders.is_empty(),
        }
    }

    fn reinstate<V: Clone + PartialEq>(&mut self, known: &mut Known<V>, clocks: &LocalClocks) {
        let write = *self.rollback.get_or_insert_with(|| {
            // Each may have renewed just before the rollback.
            for it in self.holders.iter_mut().filter(|it| !it.kept) {
                let ttl = self.ttls.get(&it.owner).copied().unwrap_or_default();
                it.expires = it.expires.max(clocks.now.after(ttl));
            }
            clocks.write
        });
        // The value's age applies to its own lines, and not to the reinstated ones.
        known.value.entry = NameCache::default().observe(known, WRITTEN);
        known.age = Some(Age::default());
        let value = &mut known.value;
        for holder in &self.holders {
            let mut holder = holder.clone();
            (holder.expires, holder.longest_promise) =
                (WRITTEN.after(holder.expires - clocks.now), None);
            value.entry.members.retain(|it| it.owner != holder.owner);
            value.entry.queue.retain(|it| it.owner != holder.owner);
            let stamp = Stamp {
                write,
                seemed_over: false,
            };
            value.stamps.insert(holder.owner.clone(), stamp);
            value.entry.members.push(holder);
        }
        evict(value, |_| true);
        // Without a value there is no floor, and tokens restart from the clock.
        let restart = if known.version.is_none() {
            clocks.moment.wall_micros
        } else {
            0
        };
        value.last_token = value.last_token.max(self.position.last_token).max(restart);
    }
}

/// The selected members have lost the lock and may not know it yet, so the name stays closed until
/// they expire. A shared line that is `kept` already is only marked for [`stale_token`].
pub(crate) fn evict(value: &mut Value, is_selected: fn(&Member) -> bool) {
    let members = &mut value.entry.members;
    for it in members.iter_mut().filter(|it| is_selected(it)) {
        if it.kept && it.mode.is_shared() {
            value
                .stamps
                .entry(it.owner.clone())
                .or_default()
                .seemed_over = true;
        } else {
            (it.kept, it.mode, it.note) = (true, Mode::Exclusive, None);
        }
    }
    // The first member's mode decides who may join.
    members.sort_by_key(|it| it.mode.is_shared());
}

/// The newest token that may come from a backup, so that nobody should inherit it: all who have it
/// seem expired by the wall clocks, or [`evict`] or [`keep_passed_over`] has marked it.
///
/// It counts even behind a newer token, because that one's holder may leave in the same write. A
/// holder that one of `commands` renews is alive, so no write both renews a lease and passes it over.
pub(super) fn stale_token<V>(known: &Known<V>, commands: &[Command]) -> Option<u64> {
    let Value { entry, stamps, .. } = &known.value;
    let is_marked = |it: &Member| stamps.get(&it.owner).is_some_and(|it| it.seemed_over);
    let seems_expired = |it: &Member| {
        is_marked(it)
            || known
                .age
                .is_some_and(|age| it.expires - WRITTEN <= age.claimed)
    };
    let is_renewed = |member: &Member| {
        use Command::{Annotate, Detach, Renew};
        let renews = |command: &Command| {
            matches!(command, Renew(it) | Detach(it) | Annotate(it, _)
                if it.owner == member.owner && it.token == member.token)
        };
        !member.kept && commands.iter().any(renews)
    };
    let live = (entry.members.iter()).filter(|it| !seems_expired(it) || is_renewed(it));
    let in_use: HashSet<_> = live.map(|it| it.token).collect();
    let is_stale = |it: &&Member| !in_use.contains(&it.token) || it.kept && is_marked(it);
    let stale = entry.members.iter().filter(is_stale);
    stale.map(|it| it.token.get()).max()
}

/// If `draft` has drawn a new token because of a [`stale_token`], stores the members with older ones as
/// `kept` and marks them. Otherwise a late renewal would make their token current again, and once the
/// new holder has left, the next one would inherit it.
///
/// They keep their mode and their expiry, because the wall clocks may have jumped while they work.
pub(super) fn keep_passed_over<V>(draft: &mut Draft<V>) {
    let newest = |entry: &Entry| entry.members.iter().map(|it| it.token).max();
    let drawn = newest(&draft.entry).filter(|it| Some(*it) > newest(&draft.before));
    let Value { entry, stamps, .. } = &mut draft.value;
    let members = entry.members.iter_mut().chain(&mut draft.entry.members);
    for it in members.filter(|it| Some(it.token) < drawn) {
        (it.kept, it.note) = (true, None);
        stamps.entry(it.owner.clone()).or_default().seemed_over = true;
    }
}
