//! Each API with which a Rust program runs work under a lock.

use std::{future::pending, pin::Pin, time::Duration};

use leasehold::{CancellationToken, Client, Guard, Result, backend::Capabilities, blocking};
use tokio::{sync::oneshot, task::JoinHandle};

/// Work that gets a guard, and the signal for its spawned tasks.
pub type Work = Box<dyn for<'a> FnOnce(&'a Guard, CancellationToken) -> Steps<'a> + Send>;

/// The future of [`Work`].
pub type Steps<'a> = Pin<Box<dyn Future<Output = Result<()>> + Send + 'a>>;

/// A column of the table of scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // a test that matches on it must handle a new column
pub enum Api {
    /// `Lock::run_fallible`.
    Mutex,
    /// A guard in the manual's `select!`.
    Guard,
    /// A guard's own `run_fallible`.
    Permit,
    /// The work gets the second of two guards.
    MultiLock,
    /// A periodic job that is retried after a failure.
    Job,
    /// `Election::run_fallible`.
    Election,
}

impl Api {
    /// Those that a store supports.
    #[must_use]
    pub fn on(store: &Capabilities) -> Vec<Self> {
        let all = [
            (Self::Mutex, true),
            (Self::Guard, true),
            (Self::Permit, store.permits),
            (Self::MultiLock, true),
            (Self::Job, store.min_hold),
            (Self::Election, store.notes),
        ];
        all.into_iter()
            .filter_map(|(api, is_supported)| is_supported.then_some(api))
            .collect()
    }

    /// The name of its lock.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Runs `work` under the lock.
    ///
    /// # Errors
    ///
    /// Those of the lock and of the work.
    pub async fn run(self, client: &Client, work: Work) -> Result<()> {
        let name = self.name();
        let lock = client.lock(&name);
        match self {
            Self::Mutex => {
                lock.run_fallible(async |it| work(it, it.ended_signal()).await)
                    .await
            }
            Self::Guard => {
                let guard = lock.acquire().await?;
                tokio::select! { biased;
                    _ = guard.lost() => {}
                    result = work(&guard, guard.ended_signal()) => result?,
                }
                guard.release().await
            }
            Self::Permit => {
                let permit = client.semaphore(name, 1).acquire().await?;
                permit
                    .run_fallible(async |it| work(it, it.ended_signal()).await)
                    .await
            }
            Self::MultiLock => {
                let both = client.lock_all(["0", &name]).acquire().await?;
                both.run_fallible(async |it| work(&it.guards()[1], it.ended_signal()).await)
                    .await
            }
            Self::Job => {
                let job = lock.once_per(HOUR).with_retry_failed(true);
                let ran = job.run_fallible(async |it| work(it, it.ended_signal()).await);
                ran.await.map(drop)
            }
            Self::Election => {
                let election = client.election(name);
                election
                    .run_fallible("leader", async |it| {
                        work(it.guard(), it.ended_signal()).await
                    })
                    .await
            }
        }
    }

    /// [`run`](Self::run) with the blocking API.
    ///
    /// # Errors
    ///
    /// Those of the lock and of the work.
    pub fn run_blocking(
        self,
        client: &blocking::Client,
        work: impl FnOnce(CancellationToken) -> Result<()>,
    ) -> Result<()> {
        let name = self.name();
        let lock = client.lock(&name);
        match self {
            Self::Mutex => lock.run_fallible(|it| work(it.ended_signal())),
            Self::Guard => {
                let guard = lock.acquire()?;
                work(guard.ended_signal())?;
                guard.release()
            }
            Self::Permit => {
                let permit = client.semaphore(name, 1).acquire()?;
                permit.run_fallible(|it| work(it.ended_signal()))
            }
            Self::MultiLock => {
                let both = client.lock_all(["0", &name]).acquire()?;
                both.run_fallible(|it| work(it.ended_signal()))
            }
            Self::Job => {
                let job = lock.once_per(HOUR).with_retry_failed(true);
                job.run_fallible(|it| work(it.ended_signal())).map(drop)
            }
            Self::Election => {
                let election = client.election(name);
                election.run_fallible("leader", |it| work(it.ended_signal()))
            }
        }
    }

    /// Runs work that never ends in a task. Returns that task and the work's signal, once it runs.
    ///
    /// # Panics
    ///
    /// If the lock is not acquired.
    pub async fn spawn(self, client: &Client) -> (JoinHandle<Result<()>>, CancellationToken) {
        let (started, has_started) = oneshot::channel();
        let work: Work = Box::new(|_, ended| {
            let _ = started.send(ended);
            Box::pin(pending())
        });
        let client = client.clone();
        let task = tokio::spawn(async move { self.run(&client, work).await });
        (task, has_started.await.expect("the work starts"))
    }
}

const HOUR: Duration = Duration::from_secs(3600);
