//! What can be done to one name, so that it can be done again when another was faster.

use alloc::string::String;
use core::time::Duration;

use crate::{
    Attempt, Busy, Instant, Owner, Released, Renewal, Renewed, Request,
    entry::{Crowd, Entry, Turn, Waiter},
};

/// How many can wait in one value, which is written as a whole.
pub(crate) const QUEUE_LIMIT: usize = 256;

/// One thing to be done.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums)] // all that an entry can do
pub enum Command {
    /// Takes the lock, or a place in the queue.
    Acquire(Request),
    /// Lengthens a lease.
    Renew(Renewal),
    /// The same for one that is to outlive its process.
    Detach(Renewal),
    /// Turns a writer into a reader.
    Downgrade(Renewal),
    /// Publishes a note, or takes it back.
    Annotate(Renewal, Option<String>),
    /// Gives up what an owner has, after a minimum hold.
    Release(Owner, Option<Duration>),
    /// Asks the holder with this owner value to release.
    Ask(String),
    /// Ends its lease.
    Force(String),
}

/// What a [`Command`] came to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)] // each command has its own
pub enum Answer {
    /// Of an attempt.
    Attempt(Attempt),
    /// Of whatever changes a lease.
    Renewed(Renewed),
    /// Of a release.
    Released(Released),
    /// Whether the holder was there.
    Found(bool),
    /// Of an attempt that was not made, because a grace period lasts until then.
    InGrace(Instant),
}

impl Command {
    /// Only removes what has expired, as every command does first.
    pub const EXPIRE: Self = Self::Force(String::new());

    pub(super) fn run(&self, entry: &mut Entry, turn: &mut Turn<'_>) -> Answer {
        match self {
            Self::Acquire(it) => Answer::Attempt(acquire(it, entry, turn)),
            Self::Renew(it) => Answer::Renewed(entry.renew(it, None, turn)),
            Self::Detach(it) => Answer::Renewed(entry.detach(it, turn)),
            Self::Downgrade(it) => Answer::Renewed(entry.downgrade(it, turn)),
            Self::Annotate(it, note) => Answer::Renewed(entry.annotate(it, note.as_deref(), turn)),
            Self::Release(owner, hold) => Answer::Released(entry.release(owner, *hold, turn)),
            Self::Ask(observed) => Answer::Found(entry.ask_to_release(observed, turn).is_some()),
            Self::Force(observed) => Answer::Found(entry.force_release(observed, turn)),
        }
    }

    /// Records in `entry` what `answer` promises.
    ///
    /// A non-blocking attempt with a minimum hold is a scheduled job. It is promised only its TTL,
    /// so that after a crash the next run confirms the expiry within a TTL, however long the hold.
    pub(super) fn record_promise(&self, answer: &mut Answer, before: &Entry, entry: &mut Entry) {
        let owner = self.promised(answer);
        let Some(member) = entry.members.iter_mut().find(|it| Some(&it.owner) == owner) else {
            return;
        };
        let promise = match (self, answer) {
            (Self::Acquire(request), Answer::Attempt(Attempt::Granted(grant))) => {
                let is_new = before.members.iter().all(|it| it.owner != member.owner);
                if is_new && request.wait.is_none() && grant.first > grant.ttl {
                    grant.first = grant.ttl;
                    member.longest_promise.get_or_insert(grant.ttl);
                }
                grant.first
            }
            (_, Answer::Renewed(Renewed::Renewed(ttl))) => *ttl,
            _ => return,
        };
        member.longest_promise = member.longest_promise.map(|it| it.max(promise));
    }

    /// Whose lease `answer` promises a full TTL.
    pub(super) const fn promised(&self, answer: &Answer) -> Option<&Owner> {
        match (self, answer) {
            (Self::Acquire(it), Answer::Attempt(Attempt::Granted(_))) => Some(&it.owner),
            (
                Self::Renew(it) | Self::Detach(it) | Self::Downgrade(it) | Self::Annotate(it, _),
                Answer::Renewed(Renewed::Renewed(_)),
            ) => Some(&it.owner),
            _ => None,
        }
    }

    /// Whose lease or wait it is about.
    #[must_use]
    pub const fn owner(&self) -> Option<&Owner> {
        match self {
            Self::Acquire(it) => Some(&it.owner),
            Self::Renew(it) | Self::Detach(it) | Self::Downgrade(it) | Self::Annotate(it, _) => {
                Some(&it.owner)
            }
            Self::Release(owner, _) => Some(owner),
            Self::Ask(_) | Self::Force(_) => None,
        }
    }

    /// Whether it is of no use when nobody waits for its answer any more.
    #[must_use]
    pub const fn is_idle_alone(&self) -> bool {
        matches!(self, Self::Acquire(_) | Self::Renew(_) | Self::Annotate(..))
    }
}

fn acquire(request: &Request, entry: &mut Entry, turn: &mut Turn<'_>) -> Attempt {
    let mut request = request.clone();
    // An old ticket gets its place in a full queue too, but the value must stay bounded.
    if let Some(wait) = &mut request.wait
        && entry.queue.len() >= 2 * QUEUE_LIMIT
    {
        wait.ticket = None;
    }
    let had_place = entry.queue.iter().any(|it| it.owner == request.owner);
    let answer = entry.acquire(&request, None, turn);
    match answer {
        Attempt::Queued(queued) if !had_place && entry.queue.len() > QUEUE_LIMIT => {
            let is_last = entry.queue.pop_if(|last| last.owner == request.owner);
            match is_last {
                Some(_) => Attempt::Busy(Busy::new(queued.change_in, queued.holder)),
                None => Attempt::Queued(queued),
            }
        }
        answer => answer,
    }
}

/// Nothing is known of the processes behind entries: each is there until its time is up.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // it knows nothing
pub struct Everyone;

impl Crowd for Everyone {
    fn is_gone(&mut self, _session: &str) -> bool {
        false
    }

    fn can_hear(&mut self, _waiter: &Waiter) -> bool {
        true
    }
}
