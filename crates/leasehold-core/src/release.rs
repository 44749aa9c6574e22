//! What the replies to the copies of one release prove.
//!
//! "Not ours" means a loss only if it arrives before the guard's deadline, and no other copy can
//! have released the lock. If one can, and its reply never arrives, nobody knows.

/// The copies of one owner's release, over all attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Copies {
    /// How many may have released the lock without saying so.
    unresolved: u32,
    /// One has found that the owner has nothing in the store.
    is_gone: bool,
    /// The guard's deadline passed before that, so the lease may have outlasted the work.
    is_late: bool,
    is_confirmed: bool,
    has_caller: bool,
}

/// How one copy has ended. A copy that is dropped has ended as `Unanswered`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// It has released the lock, or begun its minimum hold.
    Released,
    /// The owner had nothing in the store.
    NotOurs,
    /// It has certainly had no effect.
    Unsent,
    /// It may have had an effect.
    Unanswered,
}

/// What is known of the release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No copy has reached the store.
    Unsent,
    /// A copy may have been executed, and none was answered.
    Unconfirmed,
    /// The lock was held until a copy released it.
    Released,
    /// The lock had been lost before.
    Lost,
    /// The lock is gone. Either it had been lost, or an unanswered copy has released it, or it has
    /// expired while the release was in flight.
    Unknown,
}

impl Copies {
    /// A caller wants to know whether the lock had been lost.
    pub const fn await_verdict(&mut self) {
        self.has_caller = true;
    }

    /// Begins a copy, unless nothing is left to release.
    pub const fn send(&mut self) -> bool {
        if !self.is_gone {
            self.unresolved = self.unresolved.saturating_add(1);
        }
        !self.is_gone
    }

    /// The guard's deadline has passed, so a "not ours" that arrives from now on proves no loss.
    pub const fn pass_deadline(&mut self) {
        self.is_late |= !self.is_gone;
    }

    /// Takes in the end of a copy.
    pub const fn ended(&mut self, reply: Reply) {
        self.is_confirmed |= matches!(reply, Reply::Released);
        self.is_gone |= matches!(reply, Reply::Released | Reply::NotOurs);
        if !matches!(reply, Reply::Unanswered) {
            self.unresolved = self.unresolved.saturating_sub(1);
        }
    }

    /// Whether the copies that are still in flight are worth waiting for, although the lock is gone.
    #[must_use]
    pub const fn is_undecided(&self) -> bool {
        self.has_caller && matches!(self.verdict(), Verdict::Unknown)
    }

    /// What the replies so far prove.
    #[must_use]
    pub const fn verdict(&self) -> Verdict {
        match (self.is_gone, self.unresolved) {
            _ if self.is_confirmed => Verdict::Released,
            (false, 0) => Verdict::Unsent,
            (false, _) => Verdict::Unconfirmed,
            (true, 0) if !self.is_late => Verdict::Lost,
            (true, _) => Verdict::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_not_ours_must_arrive_before_the_deadline() {
        for (in_time, verdict) in [(0, Verdict::Unknown), (1, Verdict::Lost)] {
            let mut copies = Copies::default();
            assert!(copies.send() && copies.send());
            (0..in_time).for_each(|_| copies.ended(Reply::NotOurs));
            copies.pass_deadline();
            (in_time..2).for_each(|_| copies.ended(Reply::NotOurs));
            assert_eq!(copies.verdict(), verdict);
        }
    }
}
