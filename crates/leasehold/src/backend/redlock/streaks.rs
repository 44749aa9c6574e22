//! Leaves a busy lock free now and then, for clients outside the queue.
//!
//! Other libraries poll, and very distant waiters lose every race against the
//! releaser or its successor. Nobody can see such clients, so the pauses happen in any case.

use std::{collections::HashMap, time::Duration};

use leasehold_core::{Instant, Name, Owner};

/// For how long the lock is left free.
const PAUSE: Duration = Duration::from_millis(50);

/// After how long. A loop without a competitor thus loses less than 5 % of its time.
const MAX_STREAK: Duration = Duration::from_secs(1);

/// A call with no more than this left of its wait never pauses.
const SHORT_WAIT: Duration = Duration::from_secs(1);

/// The names that this client holds, or has just released.
#[derive(Debug, Default)]
pub(super) struct Streaks {
    by_name: HashMap<Name, Streak>,
    swept: Option<Instant>,
}

/// Grants of one name with less than [`PAUSE`] between them.
#[derive(Debug)]
struct Streak {
    began: Instant,
    /// The owner of the last grant, and when its release was sent.
    owner: Owner,
    released: Option<Instant>,
    /// The last grant went to an exempt call during a pause. Another pause would only let such a
    /// call overtake this client's waiters again.
    skips_pause: bool,
}

impl Streak {
    /// How much longer the lock must stay free to end the streak; `None` if it is held, or ended.
    fn ends_in(&self, now: Instant) -> Option<Duration> {
        Some(self.released?.after(PAUSE) - now).filter(|it| !it.is_zero())
    }
}

impl Streaks {
    /// How long a call that waits until `give_up` has to pause before it asks for `name`.
    pub(super) fn pause(&self, name: &Name, now: Instant, give_up: Instant) -> Option<Duration> {
        let streak = self.by_name.get(name)?;
        let is_due =
            now - streak.began >= MAX_STREAK && !streak.skips_pause && !is_exempt(now, give_up);
        streak.ends_in(now).filter(|_| is_due)
    }

    /// Records the grant of a request that was `sent` then, by a call that waits until `give_up`.
    pub(super) fn granted(&mut self, name: &Name, owner: &Owner, sent: Instant, give_up: Instant) {
        let last = self
            .by_name
            .get(name)
            .filter(|it| it.ends_in(sent).is_some());
        let was_due = last.is_some_and(|it| sent - it.began >= MAX_STREAK);
        // Calls that never pause must not make the others of this client pause for ever.
        let last = last.filter(|_| !was_due);
        let streak = Streak {
            began: last.map_or(sent, |it| it.began),
            owner: owner.clone(),
            released: None,
            skips_pause: was_due && is_exempt(sent, give_up),
        };
        self.by_name.insert(name.clone(), streak);
    }

    /// A waiter has got the lock from the queue, where [`hand_off_delay`] makes the pauses.
    pub(super) fn end(&mut self, name: &Name) {
        self.by_name.remove(name);
    }

    pub(super) fn released(&mut self, name: &Name, owner: &Owner, now: Instant) {
        if let Some(streak) = self.by_name.get_mut(name).filter(|it| it.owner == *owner) {
            streak.released.get_or_insert(now);
        }
    }

    /// Forgets the streaks that have ended, at most once a second.
    pub(super) fn sweep(&mut self, now: Instant, is_held: impl Fn(&Owner) -> bool) {
        if self.swept.is_none_or(|swept| now - swept >= MAX_STREAK) {
            self.swept = Some(now);
            self.by_name
                .retain(|_, it| it.ends_in(now).is_some() || is_held(&it.owner));
        }
    }
}

/// How long the next waiter pauses after a holder that got the lock in its turn. No client sees the
/// whole streak, so each hold that spans a multiple of [`MAX_STREAK`] on its own clock ends one.
pub(super) fn hand_off_delay(granted: Instant, released: Instant) -> Duration {
    let period = |at: Instant| (at - Instant::ORIGIN).as_nanos() / MAX_STREAK.as_nanos();
    match period(granted) == period(released) {
        true => Duration::ZERO,
        false => PAUSE,
    }
}

fn is_exempt(now: Instant, give_up: Instant) -> bool {
    give_up - now <= SHORT_WAIT
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label};

    use super::*;

    /// The share of a minute that a loop spends in pauses. The arguments are milliseconds.
    fn paused(hold: u64, gap: u64, wait: u64) -> f64 {
        let [hold, gap, wait] = [hold, gap, wait].map(Duration::from_millis);
        let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
        let (mut streaks, name) = (Streaks::default(), Name::new("a").unwrap());
        let (mut now, mut paused) = (Instant::ORIGIN, Duration::ZERO);
        while now - Instant::ORIGIN < Duration::from_secs(60) {
            while let Some(pause) = streaks.pause(&name, now, now.after(wait)) {
                (now, paused) = (now.after(pause), paused + pause);
            }
            streaks.granted(&name, &owner, now, now.after(wait));
            streaks.sweep(now, |_| true);
            streaks.released(&name, &owner, now.after(hold));
            now = now.after(hold + gap);
        }
        streaks.sweep(now.after(MAX_STREAK), |_| false);
        assert!(streaks.by_name.is_empty());
        paused.div_duration_f64(now - Instant::ORIGIN)
    }

    #[test]
    fn a_loop_pauses_for_less_than_a_twentieth_of_its_time() {
        for hold in [1, 30, 370, 1000, 5000] {
            let share = paused(hold, 0, 30_000);
            assert!(share > 0.0 && share < 0.05, "{hold} ms: {share}");
        }
    }

    #[test]
    fn a_loop_of_tries_does_not_keep_a_waiter_paused() {
        let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
        let (mut streaks, name) = (Streaks::default(), Name::new("a").unwrap());
        let pauses = (0..100).filter_map(|step| {
            let now = Instant::ORIGIN.after(PAUSE / 2 * step);
            let pause = streaks.pause(&name, now, Instant::MAX);
            streaks.granted(&name, &owner, now, now);
            streaks.released(&name, &owner, now);
            pause
        });
        assert_eq!(pauses.count(), 2);
    }

    #[test]
    fn pauses_stop_while_tries_take_the_lock_during_them() {
        let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
        let name = Name::new("a").unwrap();
        let mut streaks = Streaks::default();
        let mut now = Instant::ORIGIN;
        let pauses = [0, 0, 0, 30].map(Duration::from_secs).map(|wait| {
            streaks.granted(&name, &owner, now, now.after(wait));
            now = now.after(MAX_STREAK);
            streaks.released(&name, &owner, now);
            streaks.pause(&name, now, Instant::MAX)
        });
        assert_eq!(pauses, [Some(PAUSE), None, None, Some(PAUSE)]);
    }

    #[test]
    fn a_short_wait_and_a_loop_with_gaps_never_pause() {
        assert_eq!([paused(370, 0, 1000), paused(370, 50, 30_000)], [0.0; 2]);
    }
}
