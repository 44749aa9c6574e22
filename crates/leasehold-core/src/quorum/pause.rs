//! How long a waiter pauses before its next ballot.

use core::time::Duration;

use super::Defeat;
use crate::backoff::scaled;

/// Whether one other has the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // each has its own pause
pub enum Rival {
    /// Nobody can have a majority.
    None,
    /// One has, if nodes that did not answer gave it too.
    Perhaps,
    /// A majority names it.
    Holds,
}

/// What a waiter knows when it lost a ballot.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // a driver fills in every field
pub struct Loser {
    /// Why it lost.
    pub defeat: Defeat,
    /// To whom.
    pub rival: Rival,
    /// How long a majority takes to answer.
    pub round_trip: Duration,
    /// How long it has waited already.
    pub age: Duration,
    /// When the lock can come free without a notification, as far as a majority knows.
    pub change_in: Duration,
}

/// The pause, `dice` being random bits.
///
/// Several that lost to each other must not meet again, so the pause is random; and nothing queues
/// them, so those that have waited longer are given shorter ones, and win in the end.
#[must_use]
pub fn after(loser: &Loser, dice: u64) -> Duration {
    const SHORTEST: Duration = Duration::from_millis(1);
    const REPROBE: Duration = Duration::from_secs(1);
    const DOUBT: Duration = Duration::from_millis(50);
    let round_trip = loser.round_trip.clamp(SHORTEST, REPROBE);
    let age = aged(loser.age);
    match loser.defeat {
        // Until it can change, or until a notification comes. Behind it, by age.
        Defeat::Outvoted if loser.rival == Rival::Holds => {
            loser.change_in.min(REPROBE) + scaled(round_trip * 8 / age, dice)
        }
        // It may be another that lost as well, or one that holds for long.
        Defeat::Outvoted if loser.rival == Rival::Perhaps => round_trip + scaled(DOUBT, dice),
        Defeat::Outvoted | Defeat::Slipped => round_trip / 2 + scaled(round_trip * 4 / age, dice),
        Defeat::Unreachable | Defeat::TooLate => {
            let span = (round_trip * 8).max(Duration::from_millis(100));
            span / 2 + scaled(span, dice)
        }
    }
}

/// The pause after a notification that the lock may be free: spread, so that not all ask at once, the
/// longest waiting first.
#[must_use]
pub fn after_notification(round_trip: Duration, age: Duration, dice: u64) -> Duration {
    scaled(round_trip * 4 / aged(age), dice)
}

/// By how much a waiter's pauses shrink: one more for each quarter of a second, up to twelve.
fn aged(age: Duration) -> u32 {
    let quarters = u32::try_from(age.as_millis() / 250).unwrap_or(u32::MAX);
    quarters.min(11) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRIP: Duration = Duration::from_millis(4);

    fn loser(defeat: Defeat, rival: Rival, age: u64) -> Loser {
        Loser {
            defeat,
            rival,
            round_trip: TRIP,
            age: Duration::from_millis(age),
            change_in: Duration::from_millis(300),
        }
    }

    #[test]
    fn the_longest_waiting_pause_the_least() {
        for (defeat, rival) in [
            (Defeat::Outvoted, Rival::Holds),
            (Defeat::Outvoted, Rival::None),
            (Defeat::Slipped, Rival::None),
        ] {
            let old = after(&loser(defeat, rival, 60_000), u64::MAX);
            assert!(old < after(&loser(defeat, rival, 0), u64::MAX));
            assert!(after(&loser(defeat, rival, 60_000), 0) <= old);
        }
        assert!(
            after_notification(TRIP, Duration::from_secs(9), u64::MAX)
                < after_notification(TRIP, TRIP, u64::MAX)
        );
    }

    #[test]
    fn who_lost_a_split_vote_is_back_after_half_a_round_trip_at_the_earliest() {
        let split = loser(Defeat::Outvoted, Rival::None, 0);
        assert_eq!(after(&split, 0), TRIP / 2);
    }

    #[test]
    fn nodes_that_do_not_answer_are_given_time() {
        let silent = loser(Defeat::Unreachable, Rival::None, 0);
        let span = Duration::from_millis(100);
        assert_eq!(after(&silent, 0), span / 2);
        assert!((span..=span * 3 / 2).contains(&after(&silent, u64::MAX)));
    }

    #[test]
    fn a_held_lock_is_asked_for_when_it_can_change() {
        let held = loser(Defeat::Outvoted, Rival::Holds, 0);
        assert_eq!(after(&held, 0), Duration::from_millis(300));
        let far = Loser {
            change_in: Duration::MAX,
            ..held
        };
        assert!(after(&far, u64::MAX) <= Duration::from_millis(1_050));
    }
}
