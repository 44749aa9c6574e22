//! Writing a lease again that the store has lost in a crash or a failover.

use core::ops::Range;

use super::{Entry, Member, Turn};
use crate::{Mode, Owner, Reclaim};

impl Entry {
    /// Restores the lease of a valid guard during the `grace` period, in which the store grants
    /// nothing. All times are on the store's clock, which counts from 1970 as its tokens do.
    /// Returns whether the store has the lease now.
    ///
    /// It serves no waiter, because another holder may be about to reclaim its own lease.
    #[doc(hidden)]
    pub fn reclaim(
        &mut self,
        owner: &Owner,
        lease: &Reclaim,
        grace: Range<u64>,
        turn: &mut Turn<'_>,
    ) -> bool {
        if turn.wall_micros >= grace.end {
            return false;
        }
        self.begin(turn);
        let is_ours = |it: &Member| match lease.mode {
            Mode::Exclusive => it.owner == *owner && it.mode == Mode::Exclusive && !it.kept,
            mode => mode.joins(it.mode),
        };
        let first = self.members.first();
        if !first.is_some_and(|it| it.token == lease.token && is_ours(it)) {
            if !self.gives_way(lease) || may_have_had_rival(lease, grace.start, turn) {
                return false;
            }
            self.members.clear();
            // The next token follows the clock, which may be behind that of the former server.
            if lease.token.get() >= turn.wall_micros {
                turn.counter.pass(lease.token);
            }
        }
        let own = |it: &&mut Member| it.owner == *owner && !it.kept;
        if let Some(member) = self.members.iter_mut().find(own) {
            member.lengthen(turn.now, lease.ttl);
        } else {
            // This may overfill a semaphore. A rollback restores permits that were released, and the
            // store cannot tell them from those of live holders. Newcomers wait until they fit.
            let (granted, end) = (
                lease.granted.unwrap_or(turn.now),
                turn.now.after(lease.ttl.get()),
            );
            let member = Member::new(owner.clone(), lease.mode, lease.token, granted, end);
            self.members.push(member);
        }
        // The rollback may have put the holder back into the queue.
        self.queue.retain(|it| it.owner != *owner);
        true
    }

    /// Whether the members are from before `lease`: earlier holders whose release was lost, or the
    /// writer whose lost downgrade began its phase.
    fn gives_way(&self, lease: &Reclaim) -> bool {
        let is_downgraded =
            |it: &Member| lease.mode == Mode::Read && it.mode == Mode::Exclusive && !it.kept;
        (self.members.iter())
            .all(|it| it.token < lease.token || it.token == lease.token && is_downgraded(it))
    }
}

/// Whether a token was issued after the lease was last confirmed, or on this server. Its holder may
/// have come and gone.
fn may_have_had_rival(lease: &Reclaim, first_use: u64, turn: &Turn<'_>) -> bool {
    let (last, token) = (turn.counter.last(), lease.token.get());
    let confirmed = lease.confirmed.as_nanos() / 1000;
    last > token.max(confirmed) || last != token && last >= first_use
}
