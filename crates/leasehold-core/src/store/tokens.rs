//! How the SQL stores derive fencing tokens from clocks, so that they rise after lost commits.
//!
//! Tokens follow the server's clock, in microseconds. A client that finds another server or table
//! than the recorded one begins an *epoch* with a new *base*: the later of the server's clock and
//! its own. The base *jumps* only if tokens are ahead of both. So correct clocks never put tokens
//! ahead of the time, and a rollback need not be detected.
//!
//! From a base that is ahead, tokens rise at half the clock's speed until the clock has overtaken
//! them. So time still covers commits that are lost meanwhile.
//!
//! The rule is generic over [`Number`]: MySQL's client and the model checker compute it, and
//! PostgreSQL's client turns it into SQL, which the server evaluates under its lock.

use crate::Counter;

/// A number that is not negative, or an expression for one.
pub trait Number: Clone + From<u64> {
    #[must_use]
    fn plus(self, other: Self) -> Self;

    /// The difference, or zero if `other` is greater.
    #[must_use]
    fn minus(self, other: Self) -> Self;

    #[must_use]
    fn half(self) -> Self;

    #[must_use]
    fn greatest(self, other: Self) -> Self;

    #[must_use]
    fn least(self, other: Self) -> Self;

    /// `self` if `value` is above `limit`, and zero otherwise.
    #[must_use]
    fn if_above(self, value: Self, limit: Self) -> Self;
}

/// The stored epoch.
#[derive(Clone, Copy, Debug)]
pub struct Epoch<N> {
    /// No token at or below it is handed out again. Zero if no base was ever set.
    pub base: N,
    /// When the base was set, by the server's clock.
    pub since: N,
}

impl<N: Number> Epoch<N> {
    /// The token that corresponds to a `time` of the server's clock.
    pub fn token_time(self, time: N) -> N {
        let elapsed = time.clone().minus(self.since);
        let slewed = self.base.clone().plus(elapsed.half());
        time.greatest(slewed.if_above(self.base, 0.into()))
    }
}

/// How much skew a new epoch allows for. The model checker scales it down.
#[derive(Clone, Copy, Debug)]
pub struct Margins {
    /// The size of a jump, and the most that a client's clock can add.
    pub gap: u64,
    /// By how much a clock or a token may be ahead before that counts as skew.
    pub tolerance: u64,
}

impl Margins {
    /// Those of the stores.
    pub const SHIPPED: Self = Self {
        gap: Counter::RESTART_GAP,
        tolerance: 1_000_000,
    };

    /// The token that the `server`'s and the `client`'s clock call for.
    pub fn due<N: Number>(self, epoch: Epoch<N>, server: N, client: N) -> N {
        let latest = server.clone().plus(self.gap.into());
        epoch.token_time(client.least(latest).greatest(server))
    }

    /// The base of a new epoch, from the highest `known` token and the one that is [`due`](Self::due).
    /// It also jumps if `forced` is not zero.
    pub fn next_base<N: Number>(self, known: N, due: N, forced: N) -> N {
        let skew = known.clone().minus(due.clone().plus(self.tolerance.into()));
        let jump = N::from(self.gap).if_above(skew.plus(forced), 0.into());
        known.greatest(due).plus(jump)
    }
}

impl Number for u64 {
    fn plus(self, other: Self) -> Self {
        self.saturating_add(other)
    }

    fn minus(self, other: Self) -> Self {
        self.saturating_sub(other)
    }

    fn half(self) -> Self {
        self / 2
    }

    fn greatest(self, other: Self) -> Self {
        self.max(other)
    }

    fn least(self, other: Self) -> Self {
        self.min(other)
    }

    fn if_above(self, value: Self, limit: Self) -> Self {
        if value > limit { self } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The model checker has no tolerance and no forced jump, and accepts a clock that adds more.
    #[test]
    fn a_base_jumps_only_beyond_the_tolerance_or_when_forced() {
        let margins @ Margins { gap, tolerance } = Margins::SHIPPED;
        let (epoch, now) = (Epoch { base: 0, since: 0 }, 10 * gap);
        for (known, client, forced, expected) in [
            (0, 0, 0, now),
            (0, now + 5, 0, now + 5),
            (0, u64::MAX, 0, now + gap),
            (now + tolerance, now, 0, now + tolerance),
            (now + tolerance + 1, now, 0, now + tolerance + 1 + gap),
            (now + tolerance + 1, now + 1, 0, now + tolerance + 1),
            (0, now, 1, now + gap),
        ] {
            let due = margins.due(epoch, now, client);
            assert_eq!(margins.next_base(known, due, forced), expected);
        }
    }
}
