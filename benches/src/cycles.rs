//! Tasks that acquire and release in a closed loop.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use leasehold::{Client, Guard};
use tokio::task::JoinSet;

use crate::{
    SPAN,
    figures::{Metric, Run, Table},
};

/// How many tasks run where throughput is measured.
pub(crate) const TASKS: usize = 64;

/// So many keep a client's batches full.
pub(crate) const MANY_TASKS: usize = 256;

/// A task takes at least so many samples, so that a stall which outlasts [`SPAN`] is not its median.
const MIN_SAMPLES: usize = 5;

/// A lock implementation under test.
pub(crate) trait Subject: Clone + Send + Sync + 'static {
    type Held: Send;

    fn acquire(&self, name: &str) -> impl Future<Output = Result<Self::Held>> + Send;

    fn release(&self, name: &str, held: Self::Held) -> impl Future<Output = Result<()>> + Send;
}

impl Subject for Client {
    type Held = Guard;

    async fn acquire(&self, name: &str) -> Result<Guard> {
        Ok(self.lock(name).acquire().await?)
    }

    async fn release(&self, _: &str, held: Guard) -> Result<()> {
        Ok(held.release().await?)
    }
}

/// An empty table for [`uncontended`].
pub(crate) fn table(store: &str, tasks: usize) -> Table {
    match tasks {
        1 => Table::new(format!("{store}, 1 task"), Metric::P50),
        _ => Table::new(format!("{store}, {tasks} tasks"), Metric::Throughput),
    }
}

/// Each task has a name of its own.
pub(crate) async fn uncontended(subject: &impl Subject, tasks: usize) -> Result<Run> {
    run((0..tasks).map(|it| (subject.clone(), name(it)))).await
}

/// Acquires and releases the names of [`uncontended`], each so many `times`.
pub(crate) async fn repeat(subject: &impl Subject, tasks: usize, times: usize) -> Result<()> {
    let task = |name: String| {
        let subject = subject.clone();
        async move {
            for _ in 0..times {
                let held = subject.acquire(&name).await?;
                subject.release(&name, held).await?;
            }
            anyhow::Ok(())
        }
    };
    let tasks: JoinSet<_> = (0..tasks).map(name).map(task).collect();
    tasks.join_all().await.into_iter().collect()
}

fn name(task: usize) -> String {
    format!("bench-{task}")
}

/// One task for each subject and name. The first cycle of each is a warm-up.
pub(crate) async fn run<S: Subject>(
    subjects: impl ExactSizeIterator<Item = (S, String)> + Send,
) -> Result<Run> {
    let warm = Arc::new(tokio::sync::Barrier::new(subjects.len()));
    let mut tasks = JoinSet::new();
    for (subject, name) in subjects {
        let warm = Arc::clone(&warm);
        tasks.spawn(async move {
            let cycle = || async { subject.release(&name, subject.acquire(&name).await?).await };
            cycle().await?;
            warm.wait().await;
            let (began, mut samples) = (Instant::now(), Vec::new());
            while needs_more(&samples, began) {
                let start = Instant::now();
                cycle().await?;
                samples.push(start.elapsed());
            }
            anyhow::Ok((began, samples))
        });
    }
    let (mut starts, mut all) = (Vec::new(), Vec::new());
    while let Some(ended) = tasks.join_next().await {
        let (began, samples) = ended??;
        starts.push(began);
        all.extend(samples);
    }
    let elapsed = starts.iter().map(Instant::elapsed).max();
    Ok(Run::over(all, elapsed.unwrap_or_default()))
}

/// The same for one thread and a cycle that blocks.
pub(crate) fn blocking(mut cycle: impl FnMut() -> Result<()>) -> Result<Run> {
    cycle()?;
    let (began, mut samples) = (Instant::now(), Vec::new());
    while needs_more(&samples, began) {
        let start = Instant::now();
        cycle()?;
        samples.push(start.elapsed());
    }
    Ok(Run::over(samples, began.elapsed()))
}

fn needs_more(samples: &[Duration], began: Instant) -> bool {
    samples.len() < MIN_SAMPLES || began.elapsed() < SPAN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_at_the_start_of_a_round_is_not_its_median() {
        let began = Instant::now() - 2 * SPAN;
        let (usual, mut samples) = (Duration::from_millis(1), vec![2 * SPAN]);
        while needs_more(&samples, began) {
            samples.push(usual);
        }
        let mut table = table("PostgreSQL", 1);
        table.add("stalled", Run::of(samples));
        table.add("steady", Run::of(vec![2 * usual]));
        assert_eq!(table.ratio("steady").to_string(), "2.0 (2.0–2.0)");
    }
}
