//! The locks behind one guard.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use leasehold::{Guard, JobGuard, MultiGuard, Result};

use super::Held;

/// What the store granted.
pub(crate) enum Grant {
    Locks(MultiGuard),
    Job(Box<JobGuard>),
    /// One or more earlier grants, which their own guards release.
    Borrowed(Parts),
}

pub(crate) struct Parts(pub(super) Vec<Arc<Held>>);

impl Grant {
    pub(super) fn first(&self) -> &MultiGuard {
        match self {
            Self::Locks(locks) => locks,
            Self::Job(run) => run.locks(),
            Self::Borrowed(Parts(parts)) => parts[0].grant.first(),
        }
    }

    pub(super) fn each(&self) -> impl Iterator<Item = &Guard> + Send {
        let others = match self {
            Self::Borrowed(Parts(parts)) => &parts[1..],
            Self::Locks(_) | Self::Job(_) => &[],
        };
        let others = others.iter().flat_map(|it| it.grant.first().guards());
        self.first().guards().iter().chain(others)
    }

    pub(super) fn check(&self) -> Result<()> {
        self.each().try_for_each(Guard::check)
    }

    pub(super) fn remaining(&self) -> Duration {
        self.each().map(Guard::remaining).min().unwrap_or_default()
    }

    /// Waits until one of the locks is no longer held.
    pub(super) async fn lost(&self) {
        let mut losses: Vec<_> = self.each().map(|it| Box::pin(it.lost())).collect();
        poll_fn(|context| {
            let mut polls = losses.iter_mut().map(|it| it.as_mut().poll(context));
            match polls.any(|it| it.is_ready()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
    }

    pub(super) async fn finish(&self) -> Result<()> {
        match self {
            Self::Borrowed(_) => Ok(()),
            Self::Locks(_) | Self::Job(_) => self.first().finish().await,
        }
    }
}
