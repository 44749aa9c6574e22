//! Who held a name when it was last read.
//!
//! A waiter joins the queue with a read and a write. If its time is up between the two, the read
//! still tells it that the lock is busy. This only chooses an error, and never grants a lock.

use alloc::{string::String, vec::Vec};

use super::Draft;
use crate::{
    Holder, Instant, Request,
    entry::{Entry, Member},
    register::Everyone,
};

/// The holders in a value that the store has returned, and when it did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LastRead {
    at: Instant,
    holders: Vec<Member>,
}

impl LastRead {
    /// Leaves out the holders that `draft` removes, and those that have expired by wall clocks.
    pub(super) fn new<V>(at: Instant, draft: &Draft<V>) -> Self {
        let stamps = &draft.value.stamps;
        let stays = |it: &&Member| stamps.get(&it.owner).is_some_and(|it| !it.seemed_over);
        let holders = draft.before.members.iter().filter(stays).cloned().collect();
        Self { at, holders }
    }

    /// A holder that still keeps `request` out, unless the read was before `since`.
    /// `since` is on the clock of [`Conditions`](super::Conditions), and `now` on that of
    /// [`Here`](super::Here).
    pub fn blocker(mut self, request: &Request, since: Instant, now: Instant) -> Option<Holder> {
        self.holders.retain(|it| it.expires > now);
        let is_granted = self.holders.iter().any(|it| it.owner == request.owner);
        let (members, queue) = (self.holders, Vec::new());
        let entry = Entry { members, queue };
        if self.at < since || is_granted || entry.fits(request.mode) {
            return None;
        }
        let status = entry.status(String::new(), now, &mut Everyone);
        status.holders.into_iter().next()
    }
}
