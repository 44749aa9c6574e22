//! Counts what happens, for whatever recorder the program has installed in the `metrics` facade.
//! Without the feature of that name it counts nothing.

#[cfg(not(feature = "metrics"))]
pub(crate) use self::off::Meter;
#[cfg(feature = "metrics")]
pub(crate) use self::on::{Grouping, Meter};

#[cfg(feature = "metrics")]
mod on {
    use std::{fmt, sync::Arc, time::Duration};

    use leasehold_core::{Name, lease::Loss};
    use metrics::{SharedString, counter, gauge, histogram};

    use crate::ErrorKind;

    /// Which series a lock belongs to.
    #[derive(Clone)]
    pub(crate) struct Grouping(pub(crate) Arc<dyn Fn(&str) -> String + Send + Sync>);

    impl fmt::Debug for Grouping {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.debug_struct("Grouping").finish_non_exhaustive()
        }
    }

    /// The series of one lock, or of all.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Meter {
        grouping: Option<Grouping>,
        group: SharedString,
    }

    impl Meter {
        pub(crate) fn new(grouping: Option<Grouping>) -> Self {
            let group = SharedString::default();
            Self { grouping, group }
        }

        pub(in crate::driver) fn of(&self, name: &Name) -> Self {
            let group = match &self.grouping {
                Some(Grouping(group)) => group(name.as_str()).into(),
                None => SharedString::default(),
            };
            let grouping = None;
            Self { grouping, group }
        }

        pub(in crate::driver) fn queued(&self, ahead: u32) {
            histogram!("leasehold_queue_length", "group" => self.group.clone())
                .record(f64::from(ahead));
        }

        pub(in crate::driver) fn acquired(&self, waited: Duration) {
            self.waited("acquired", waited);
            gauge!("leasehold_held", "group" => self.group.clone()).increment(1.0);
        }

        pub(in crate::driver) fn not_acquired(&self, kind: ErrorKind, waited: Duration) {
            let outcome = if kind.is_busy() { "busy" } else { "failed" };
            self.waited(outcome, waited);
        }

        pub(in crate::driver) fn renewed(&self, is_done: bool) {
            let outcome = if is_done { "renewed" } else { "failed" };
            counter!(
                "leasehold_renewals_total",
                "group" => self.group.clone(), "outcome" => outcome
            )
            .increment(1);
        }

        pub(in crate::driver) fn lost(&self, loss: Loss) {
            gauge!("leasehold_held", "group" => self.group.clone()).decrement(1.0);
            let cause = match loss {
                Loss::Missing => "missing",
                Loss::Revoked => "revoked",
                Loss::SessionEnded => "session_ended",
                Loss::Taken => "taken",
                _ => "expired",
            };
            counter!(
                "leasehold_lost_total",
                "group" => self.group.clone(), "cause" => cause
            )
            .increment(1);
        }

        pub(in crate::driver) fn given_up(&self, held: Duration, too_late: bool) {
            histogram!("leasehold_hold_seconds", "group" => self.group.clone())
                .record(held.as_secs_f64());
            if too_late {
                counter!("leasehold_late_releases_total", "group" => self.group.clone())
                    .increment(1);
            } else {
                gauge!("leasehold_held", "group" => self.group.clone()).decrement(1.0);
            }
        }

        fn waited(&self, outcome: &'static str, waited: Duration) {
            histogram!(
                "leasehold_wait_seconds",
                "group" => self.group.clone(), "outcome" => outcome
            )
            .record(waited.as_secs_f64());
        }
    }
}

#[cfg(not(feature = "metrics"))]
mod off {
    use std::time::Duration;

    use leasehold_core::{Name, lease::Loss};

    use crate::ErrorKind;

    #[derive(Clone, Copy, Debug, Default)]
    pub(crate) struct Meter {}

    #[allow(clippy::unused_self)] // as the one that counts
    impl Meter {
        pub(in crate::driver) const fn of(self, _: &Name) -> Self {
            self
        }
        pub(in crate::driver) const fn queued(self, _: u32) {}
        pub(in crate::driver) const fn acquired(self, _: Duration) {}
        pub(in crate::driver) const fn not_acquired(self, _: ErrorKind, _: Duration) {}
        pub(in crate::driver) const fn renewed(self, _: bool) {}
        pub(in crate::driver) const fn lost(self, _: Loss) {}
        pub(in crate::driver) const fn given_up(self, _: Duration, _: bool) {}
    }
}
