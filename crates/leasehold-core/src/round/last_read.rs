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

/// The holders in a value that the store has returned.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LastRead {
    /// The request for the value was not sent before this.
    asked_at: Instant,
    holders: Vec<Member>,
}

impl LastRead {
    /// Leaves out the holders that `draft` removes, and those that have expired by wall clocks.
    pub(super) fn new<V>(asked_at: Instant, draft: &Draft<V>) -> Self {
        let stamps = &draft.value.stamps;
        let stays = |it: &&Member| stamps.get(&it.owner).is_some_and(|it| !it.seemed_over);
        let holders = draft.before.members.iter().filter(stays).cloned().collect();
        Self { asked_at, holders }
    }

    /// A holder that still keeps `request` out, unless the read may be older than `since`.
    /// `since` is on the clock of [`Conditions`](super::Conditions), and `now` on that of
    /// [`LocalClocks`](super::Here).
    pub fn blocker(mut self, request: &Request, since: Instant, now: Instant) -> Option<Holder> {
        self.holders.retain(|it| it.expires > now);
        let is_granted = self.holders.iter().any(|it| it.owner == request.owner);
        let (members, queue) = (self.holders, Vec::new());
        let entry = Entry { members, queue };
        if self.asked_at < since || is_granted || entry.fits(request.mode) {
            return None;
        }
        let status = entry.status(String::new(), now, &mut Everyone);
        status.holders.into_iter().next()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use core::time::Duration;

    use super::*;
    use crate::{
        Mode, Ttl,
        register::{Command, Known, NameCache},
        round::tests::{NOW, clocks, request},
    };

    fn permit(number: u128) -> Request {
        let mut request = request(number);
        request.mode = Mode::permits(2, 1).unwrap();
        request
    }

    /// What `commands` make of a semaphore whose two permits are taken. The first lasts a second.
    fn draft(commands: &[Command]) -> Draft<u64> {
        let mut brief = permit(1);
        brief.ttl = Ttl::from_millis(1000).unwrap();
        let (mut known, mut cache) = (Known::absent(), NameCache::default());
        let acquires = [brief, permit(2)].map(Command::Acquire);
        known.value = cache.draft(known.clone(), &acquires, clocks()).value;
        cache.draft(known, commands, clocks())
    }

    #[test]
    fn only_the_lasting_holds_of_others_count() {
        let blocks = |draft: &Draft<u64>, number, now| {
            let blocker = LastRead::new(NOW, draft).blocker(&permit(number), NOW, now);
            blocker.is_some()
        };
        let mut full = draft(&[]);
        assert!(blocks(&full, 3, NOW));
        assert!(!blocks(&full, 2, NOW), "it holds a permit itself");
        let later = NOW.after(Duration::from_secs(1));
        assert!(!blocks(&full, 3, later), "a permit has expired");
        let releasing = draft(&[Command::Release(permit(1).owner, None)]);
        assert!(!blocks(&releasing, 3, NOW), "a permit is being released");
        let stamp = full.value.stamps.get_mut(&permit(1).owner).unwrap();
        stamp.seemed_over = true;
        assert!(!blocks(&full, 3, NOW), "a permit seems expired");
    }
}
