//! How tasks compete for one name, and one round of that.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use leasehold::random::Random;
use tokio::task::{JoinSet, spawn_blocking};

use crate::{cycles::Subject, hand_off::HOLD};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(5);

/// How long each acquisition of one round took, and the whole round.
pub(crate) type Waits = (Vec<Duration>, Duration);

#[derive(Clone, Copy)]
pub(crate) struct Scene {
    pub(crate) title: &'static str,
    pub(crate) clients: usize,
    pub(crate) tasks: usize,
    pub(crate) round_trip: Duration,
    pub(crate) hold: Duration,
    /// The mean time before each call. With one, both it and the hold are exponentially distributed.
    pub(crate) pause: Option<Duration>,
}

impl Scene {
    /// Each client has one task, which holds the lock for [`HOLD`] and asks again at once.
    pub(crate) const fn of(title: &'static str, clients: usize) -> Self {
        Self {
            title,
            clients,
            tasks: clients,
            round_trip: ROUND_TRIP,
            hold: HOLD,
            pause: None,
        }
    }

    /// How many grants a round has.
    pub(crate) const fn grants(self) -> usize {
        128 + 2 * self.tasks
    }

    /// Runs a round, in which the tasks share the `subjects` evenly.
    pub(crate) async fn run(self, subjects: &[impl Subject]) -> Result<Waits> {
        const NAME: &str = "contended";
        let begun = Arc::new(AtomicUsize::new(0));
        let (began, mut tasks) = (Instant::now(), JoinSet::new());
        for (seed, subject) in (0..self.tasks as u64).zip(subjects.iter().cycle()) {
            let (subject, begun) = (subject.clone(), Arc::clone(&begun));
            tasks.spawn(async move {
                let (mut waits, random) = (Vec::new(), Random::seeded(seed));
                while begun.fetch_add(1, Relaxed) < self.grants() {
                    let mut hold = self.hold;
                    if let Some(pause) = self.pause {
                        sleep(exponential(pause, &random)).await?;
                        hold = exponential(hold, &random);
                    }
                    let asked = Instant::now();
                    let held = subject.acquire(NAME).await?;
                    waits.push(asked.elapsed());
                    sleep(hold).await?;
                    subject.release(NAME, held).await?;
                }
                anyhow::Ok(waits)
            });
        }
        let waits: Result<Vec<_>> = tasks.join_all().await.into_iter().collect();
        Ok((waits?.concat(), began.elapsed()))
    }
}

/// tokio's timers round up, and so would sleep longer than Go and Python do.
pub(crate) async fn sleep(time: Duration) -> Result<()> {
    Ok(spawn_blocking(move || thread::sleep(time)).await?)
}

pub(crate) fn exponential(mean: Duration, random: &Random) -> Duration {
    let uniform = (random.bits() >> 32) as f64 / 2_f64.powi(32);
    mean.mul_f64(-(1.0 - uniform).ln())
}
