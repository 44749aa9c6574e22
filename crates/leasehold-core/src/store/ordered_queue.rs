//! Who of an ordered queue holds, and for whom the others wait.
//!
//! The first holds, and so do those right behind it for as long as they can share with it. The
//! first that cannot, and all behind that one, wait. Whoever holds goes on holding until it leaves,
//! whatever the others do.

use crate::Mode;

/// What one in a queue waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // whoever waits has to know for what
pub enum Turn {
    /// For nothing: it holds.
    Now,
    /// For the one at this place to leave, or to become one that it can share with.
    After(usize),
    /// For permits: all in front share with it, and take too many.
    Room,
}

/// What one of `mode` waits for behind those that came before it.
#[must_use]
pub fn turn(before: &[Mode], mode: Mode) -> Turn {
    if let Some(at) = before.iter().rposition(|other| !mode.joins(*other)) {
        return Turn::After(at);
    }
    let weight = |mode: &Mode| u64::from(mode.weight());
    let taken: u64 = before.iter().map(weight).sum();
    if mode.limit() == 0 || taken + weight(&mode) <= u64::from(mode.limit()) {
        Turn::Now
    } else {
        Turn::Room
    }
}

/// How many hold: the first, and those behind it that share.
#[must_use]
pub fn holders(queue: &[Mode]) -> usize {
    let Some(&first) = queue.first() else {
        return 0;
    };
    let mut taken = 0;
    let together = queue.iter().take_while(|mode| {
        taken += u64::from(mode.weight());
        mode.joins(first) && (first.limit() == 0 || taken <= u64::from(first.limit()))
    });
    together.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Mode::{Exclusive as X, Read as R};
    use proptest::prelude::*;

    const fn permits(limit: u32, weight: u32) -> Mode {
        Mode::Permit { limit, weight }
    }

    fn any_mode() -> impl Strategy<Value = Mode> {
        prop_oneof![
            Just(X),
            Just(R),
            (1_u32..4, 1_u32..4).prop_map(|(limit, weight)| permits(limit, weight.min(limit))),
        ]
    }

    proptest! {
        #[test]
        fn those_hold_whose_turn_it_is(queue in proptest::collection::vec(any_mode(), 0..12)) {
            let count = holders(&queue);
            for at in 0..queue.len() {
                let is_now = turn(&queue[..at], queue[at]) == Turn::Now;
                prop_assert_eq!(is_now, at < count, "{} of {:?}", at, &queue);
            }
        }
    }

    #[test]
    fn one_waits_for_what_has_to_go_before_it_can_come_in() {
        let p = permits(2, 1);
        let cases: [(&[Mode], Mode, Turn); 9] = [
            (&[], X, Turn::Now),
            (&[R, R], R, Turn::Now),
            (&[X, R], X, Turn::After(1)),
            (&[R, X, R], R, Turn::After(1)),
            (&[p], p, Turn::Now),
            (&[p, p], p, Turn::Room),
            (&[p, p, p], p, Turn::Room),
            (&[permits(3, 1)], p, Turn::After(0)),
            (&[X, p], p, Turn::After(0)),
        ];
        for (before, mode, expected) in cases {
            assert_eq!(turn(before, mode), expected, "{before:?} {mode:?}");
        }
    }
}
