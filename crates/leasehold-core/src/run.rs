//! One run of a scheduled job, from its grant to its ending.
//!
//! This is the only place that decides what an ending means for the run's marker, the minimum hold
//! of its lock, and its record. The lock itself follows the [`lifecycle`](crate::lifecycle).

/// How the work of a job's run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobEnding {
    /// It is complete, and uses up its occurrence or period.
    Succeeded,
    /// It has failed, with an exit status if it has one.
    Failed(Option<i32>),
    /// It was told to stop, as by a signal or a time limit.
    Terminated {
        /// The status of a command that had exited, so that only its descendants were stopped.
        status: Option<i32>,
        /// It reported success all the same, so it is not retried.
        is_complete: bool,
    },
    /// It provably never began, so another call may run it. It is recorded as failed, with this
    /// exit status. A shell's status 126 or 127 is no proof, because it may have run other commands.
    NotStarted(Option<i32>),
}

/// What happens to a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Its guard has reached the caller, so the work may begin.
    Deliver,
    /// Its work will run without the lock.
    Detach,
    /// Its work has ended. The first ending other than `NotStarted` is recorded, but any can
    /// complete the run.
    End(JobEnding),
}

/// What becomes of a cron run's marker if the run ends now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerAction {
    /// It is released without a minimum hold, because the run was never delivered.
    Cancel,
    /// It stays as it was written.
    Keep,
    /// It stays, and also stops callers that retry failures.
    Finalize,
    /// It is force-released, because the work never started.
    Remove,
}

/// What the record says of a run, with its exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Its work is complete.
    Succeeded,
    /// Its work has failed, or has reported nothing.
    Failed(Option<i32>),
    /// It was told to stop, or has lost its lock.
    Terminated(Option<i32>),
}

/// How a run was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// It was started by hand.
    pub is_manual: bool,
    /// Only a complete run uses up its occurrence or period.
    pub retry_failed: bool,
}

/// The state of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    terms: Terms,
    phase: Phase,
    ending: Option<JobEnding>,
    is_complete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Claimed,
    Delivered,
    Detached,
}

impl Run {
    /// A run that has its lock, and has not reached its caller.
    #[must_use]
    pub const fn new(terms: Terms) -> Self {
        Self {
            terms,
            phase: Phase::Claimed,
            ending: None,
            is_complete: false,
        }
    }

    /// Applies `event`, and returns whether it earns the minimum hold of a complete run.
    pub fn apply(&mut self, event: Event) -> bool {
        if event != Event::Deliver {
            // The work may have started after all.
            self.ending
                .take_if(|it| matches!(it, JobEnding::NotStarted(_)));
        }
        let completes = match event {
            Event::Deliver => {
                self.phase = self.phase.max(Phase::Delivered);
                false
            }
            Event::Detach => {
                self.phase = Phase::Detached;
                // Other hosts would take the free lock for a failure, and start the job again.
                self.terms.retry_failed
            }
            Event::End(ending) => {
                self.ending.get_or_insert(ending);
                match ending {
                    _ if self.is_detached() => false,
                    JobEnding::Succeeded => true,
                    JobEnding::Terminated { is_complete, .. } => is_complete,
                    JobEnding::Failed(_) | JobEnding::NotStarted(_) => false,
                }
            }
        };
        self.is_complete |= completes;
        completes
    }

    /// Whether the work may have begun. Until then, nothing is recorded.
    #[must_use]
    pub fn is_delivered(self) -> bool {
        self.phase != Phase::Claimed
    }

    /// Whether the work runs without the lock.
    #[must_use]
    pub fn is_detached(self) -> bool {
        self.phase == Phase::Detached
    }

    /// What becomes of the marker.
    #[must_use]
    pub fn marker(self) -> MarkerAction {
        match self.ending {
            _ if !self.is_delivered() => MarkerAction::Cancel,
            _ if self.is_complete => MarkerAction::Finalize,
            Some(JobEnding::NotStarted(_)) => MarkerAction::Remove,
            _ => MarkerAction::Keep,
        }
    }

    /// Whether the lock's minimum hold is removed. That of a manual run belongs to the run before it.
    #[must_use]
    pub fn removes_hold(self) -> bool {
        self.marker() == MarkerAction::Remove && !self.terms.is_manual
    }

    /// What is recorded when the lock ends, which a loss or a closing client may have caused. A
    /// detached run has [its own outcome](Self::detached_outcome).
    #[must_use]
    pub fn outcome(self, is_lost: bool, is_closing: bool) -> Outcome {
        match self.ending {
            _ if is_lost => Outcome::Terminated(None),
            None | Some(JobEnding::NotStarted(None)) if is_closing => Outcome::Terminated(None),
            None => Outcome::Failed(None),
            Some(JobEnding::Succeeded) => Outcome::Succeeded,
            Some(JobEnding::Failed(it) | JobEnding::NotStarted(it)) => Outcome::Failed(it),
            Some(JobEnding::Terminated { status, .. }) => Outcome::Terminated(status),
        }
    }

    /// How a detached run has ended, once its caller is done with it.
    #[must_use]
    pub fn detached_outcome(self) -> Outcome {
        match self.ending {
            None => Outcome::Failed(None),
            Some(JobEnding::Succeeded) => Outcome::Succeeded,
            Some(JobEnding::Failed(it) | JobEnding::NotStarted(it)) => Outcome::Failed(it),
            Some(JobEnding::Terminated { .. }) => Outcome::Terminated(None),
        }
    }
}
