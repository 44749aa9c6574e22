//! Hand-off latency: from the call of release to the return of the next waiter's acquire.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use anyhow::Result;
use leasehold::Client;
use tokio::{sync::watch, task::JoinSet};

use crate::{
    cycles::Subject,
    figures::{Metric, Run, Table},
};

/// Long enough for the previous holder to queue again.
pub(crate) const HOLD: Duration = Duration::from_millis(5);

/// How many hand-offs a round has.
pub(crate) const GRANTS: usize = 50;

#[derive(Debug, Default)]
struct Progress {
    /// When the lock was released, until the next task has it.
    released: Option<Instant>,
    samples: Vec<Duration>,
}

/// An empty table for [`run`].
pub(crate) fn table(store: &str, waiters: usize) -> Table {
    Table::new(format!("{store}, hand-off, {waiters} waiters"), Metric::P50)
}

/// A client for each of `count` tasks, as if each were a process.
pub(crate) async fn clients(url: &str, count: usize) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(Client::connect(url).await?);
    }
    Ok(clients)
}

/// One round, with a task for each subject.
pub(crate) async fn round(subjects: &[impl Subject]) -> Result<Run> {
    Ok(run(subjects, GRANTS).await?.0)
}

/// Passes one lock on `grants` times. Also counts the tasks that did not get it in that time.
pub(crate) async fn run(subjects: &[impl Subject], grants: usize) -> Result<(Run, usize)> {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    let name = format!("hand-off-{}", RUNS.fetch_add(1, Ordering::Relaxed));
    let progress = watch::Sender::new(Progress::default());
    let mut tasks = JoinSet::new();
    for subject in subjects {
        tasks.spawn(contend(
            subject.clone(),
            name.clone(),
            grants,
            progress.clone(),
        ));
    }
    let mut starved = 0;
    while let Some(served) = tasks.join_next().await {
        starved += usize::from(!served??);
    }
    Ok((Run::of(progress.borrow().samples.clone()), starved))
}

async fn contend(
    subject: impl Subject,
    name: String,
    grants: usize,
    progress: watch::Sender<Progress>,
) -> Result<bool> {
    let is_over = || progress.borrow().samples.len() >= grants;
    let mut served = false;
    while !is_over() {
        let held = subject.acquire(&name).await?;
        if !is_over() {
            served = true;
            progress.send_modify(|it| it.samples.extend(it.released.take().map(|at| at.elapsed())));
        }
        if is_over() {
            subject.release(&name, held).await?;
            break;
        }
        tokio::time::sleep(HOLD).await;
        progress.send_modify(|it| it.released = Some(Instant::now()));
        let mut taken = progress.subscribe();
        subject.release(&name, held).await?;
        // Where waiters poll, this task would otherwise get the lock again itself.
        taken.changed().await?;
    }
    Ok(served)
}
