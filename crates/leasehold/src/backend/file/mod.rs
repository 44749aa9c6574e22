//! Locks in an SQLite file, for the processes of one machine.
//!
//! The URL is `file:PATH`, in an existing directory on a local file system. Plain `file:` is the
//! user's default store.
//!
//! ```no_run
//! # async fn example() -> leasehold::Result<()> {
//! let url = "file:/var/lib/locks/locks.db";
//! let client = leasehold::Client::connect(url).await?;
//! let guard = client.lock("invoices/42").acquire().await?;
//! println!("token {}", guard.fencing_token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! Processes exclude each other as long as they open the same file, and nobody deletes its
//! directory. A dead process's locks are free at once. Fencing tokens rise across all names and
//! reboots.
//!
//! `docs/stores/file.md` in Leasehold's repository has the setup, the options and all limits.

use std::{fmt, path::Path, sync::Arc, thread, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    task,
};

use super::{Failure, Name, Renewal, Renewed};
use crate::process;

mod batch;
mod boot;
mod call;
mod config;
mod failure;
mod gate;
mod health;
mod inspect;
mod integrity;
mod loaded;
mod log;
mod notifier;
mod operations;
mod pin;
mod place;
mod rights;
mod schema;
mod session;
mod start;
mod table;
mod watch;
mod worker;
mod write_queue;

#[cfg(test)]
mod tests;

pub use config::Config;

use batch::Batch;
use call::{Call, Claim};
use inspect::Reader;
use integrity::Integrity;
use notifier::Notifier;
use place::Place;
use session::Session;
use write_queue::WriteQueue;

/// A store in a file of this machine.
///
/// Dropping it ends its session: what its clients hold and are not done with is free at once,
/// except for detached leases and minimum holds.
pub struct File {
    /// Taken out, and not dropped, in a forked child.
    parts: Option<Parts>,
    config: Config,
    process: u32,
}

struct Parts {
    place: Place,
    calls: mpsc::Sender<Call>,
    write_queue: Arc<WriteQueue>,
    session: Arc<Session>,
    integrity: Arc<Integrity>,
    notifier: Arc<Notifier>,
    reader: Arc<Reader>,
}

impl File {
    /// Opens the store, making its file when it is missing.
    ///
    /// Must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// The file is not a store of this version, cannot be written, or is on a file system whose
    /// locks may not hold; another process does not let this one pass within the limit.
    ///
    /// # Cancel safety
    ///
    /// Safe: a store that was opened for nobody is closed again.
    pub async fn open(config: Config) -> Result<Self, Failure> {
        let place = Place::find(&config)?;
        if let Some(finding) = health::second_default(&place, &config) {
            tracing::warn!("{finding}");
        }
        let (calls, queue) = mpsc::channel(write_queue::QUEUE);
        let (sender, opened) = oneshot::channel();
        let thread = {
            let config = config.clone();
            let place = place.clone();
            move || start::run(&config, place, queue, sender)
        };
        thread::Builder::new()
            .name("leasehold-file".into())
            .spawn(thread)
            .map_err(|error| failure::io("start a thread for", &place.database, error))?;
        let opened = tokio::select! {
            biased;
            opened = opened => opened.unwrap_or_else(|_| Err(Failure::panicked())),
            () = patience(&config, config.connect_limit) => {
                Err(gate::closed(&place, config.connect_limit))
            }
        }?;
        Ok(Self {
            parts: Some(Parts {
                place,
                calls,
                write_queue: opened.write_queue,
                session: opened.session,
                integrity: opened.integrity,
                notifier: opened.notifier,
                reader: opened.reader,
            }),
            config,
            process: process::id(),
        })
    }

    /// The database file, as it was found: absolute, links followed.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.parts
            .as_ref()
            .map_or(&self.config.path, |parts| &parts.place.database)
    }

    /// The parts, in the process that opened them. A forked child has the descriptors and none of
    /// the threads, and must not end the parent's session.
    fn parts(&self) -> Result<&Parts, Failure> {
        self.parts
            .as_ref()
            .filter(|_| process::id() == self.process)
            .ok_or_else(|| {
                let message = "this store was opened before the process forked";
                Failure::invalid(message).with_hint("open the store again in the child")
            })
    }

    fn key(&self, name: &Name) -> String {
        format!("{}{}", self.config.prefix, name.as_str())
    }

    /// Has `work` done, which changes about `weight` entries.
    async fn call<T: Send + 'static>(
        &self,
        weight: usize,
        dropped: Dropped,
        work: impl FnOnce(&mut Batch<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let parts = self.parts()?;
        let claim = Arc::new(Claim::default());
        let _given_up = (!matches!(dropped, Dropped::GoesOn)).then(|| GiveUp(Arc::clone(&claim)));
        let (reply, answer) = oneshot::channel();
        let call = Call::new(Arc::clone(&claim), weight, work, reply);
        let asked = async {
            if parts.calls.send(call).await.is_err() {
                return Err(Failure::panicked());
            }
            parts.write_queue.attend();
            answer
                .await
                .unwrap_or_else(|_| Err(Failure::panicked().maybe_sent()))
        };
        tokio::pin!(asked);
        tokio::select! {
            biased;
            answer = &mut asked => answer,
            () = patience(&self.config, self.config.limit) => Err(if claim.abandon() {
                gate::closed(&parts.place, self.config.limit)
            } else if matches!(dropped, Dropped::Renewal) {
                return asked.await;
            } else {
                let path = parts.place.database.display();
                Failure::no_answer(format!("{path} took longer than {:?}", self.config.limit))
            }),
        }
    }

    /// Has `look` done beside the gate.
    async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Reader) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let parts = self.parts()?;
        let reader = Arc::clone(&parts.reader);
        tokio::select! {
            biased;
            seen = task::spawn_blocking(move || look(&reader)) => {
                seen.unwrap_or_else(|_| Err(Failure::panicked()))
            }
            () = patience(&self.config, self.config.limit) => Err(Failure::unavailable(format!(
                "{} took longer than {:?}",
                parts.place.database.display(),
                self.config.limit,
            ))),
        }
    }

    /// Renews in one transaction. A hand-over could overtake a second one, which would bind its
    /// lease to this process again.
    async fn renew_all(&self, renewals: &[Renewal]) -> Vec<Result<Renewed, Failure>> {
        let keyed: Vec<(String, Renewal)> = renewals
            .iter()
            .map(|renewal| (self.key(&renewal.name), renewal.clone()))
            .collect();
        let renew = |batch: &mut Batch<'_>| {
            let session = batch.own_session().ok();
            let one = |(key, renewal): (String, Renewal)| {
                batch.change(&key, |entry, turn| {
                    entry.renew(&renewal, session.clone(), turn)
                })
            };
            Ok(keyed.into_iter().map(one).collect())
        };
        match self.call(renewals.len(), Dropped::Renewal, renew).await {
            Ok(answers) => answers,
            Err(_) if self.parts().is_ok_and(|it| it.integrity.has_changed()) => {
                vec![Ok(Renewed::Missing); renewals.len()]
            }
            Err(failure) => vec![Err(failure); renewals.len()],
        }
    }
}

/// What becomes of a call that has not begun when its future is dropped.
#[derive(Clone, Copy, Debug)]
enum Dropped {
    /// It is not made: nobody would use what it takes.
    GivesUp,
    /// It is made all the same: it frees something.
    GoesOn,
    /// As `GivesUp`. Once it has begun it has no timeout, because a late reply still counts.
    Renewal,
}

/// Gives a call up when it is dropped; one that has begun or ended is not touched.
struct GiveUp(Arc<Claim>);

impl Drop for GiveUp {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

/// As long as something may take.
async fn patience(config: &Config, limit: Duration) {
    let clock = &config.clock;
    clock.sleep_until(clock.now().after(limit)).await;
}

impl Drop for File {
    fn drop(&mut self) {
        match self.parts.take() {
            Some(parts) if process::id() == self.process => {
                parts.notifier.close();
                drop(parts.calls);
                parts.write_queue.wake();
            }
            // The files are the parent's; closing SQLite's here would reach for them.
            parts => std::mem::forget(parts),
        }
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File")
            .field("path", &self.path())
            .finish_non_exhaustive()
    }
}
