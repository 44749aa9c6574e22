//! Tells a busy lock from the other errors of an attempt.

use leasehold::Result;

/// For the result of a non-blocking attempt, in a test that must fail on an outage.
pub trait UnlessBusy<T>: Sized {
    /// `None` if the lock was busy.
    ///
    /// # Errors
    ///
    /// Any other error of the attempt.
    fn unless_busy(self) -> Result<Option<T>>;

    /// Drops the guard, if there is one. Panics at any other error.
    #[track_caller]
    fn was_granted(self) -> bool {
        self.unless_busy().expect("the store answers").is_some()
    }

    /// The opposite of [`was_granted`](Self::was_granted).
    #[track_caller]
    fn was_busy(self) -> bool {
        !self.was_granted()
    }
}

impl<T> UnlessBusy<T> for Result<T> {
    fn unless_busy(self) -> Result<Option<T>> {
        match self {
            Err(error) if error.kind().is_busy() => Ok(None),
            taken => taken.map(Some),
        }
    }
}
