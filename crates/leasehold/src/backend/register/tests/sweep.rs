//! The periodic cleanup of a table to which names are added without end.

#![allow(clippy::disallowed_methods)] // the table ages in tokio's paused time

use tokio::time::{Instant, sleep};

use super::*;
use crate::backend::CallContext;

const RETENTION: Duration = Duration::from_secs(600);
const ROWS_PER_STEP: u32 = 512;

/// Each key stands for the rows of one step, and has the time at which they can be removed.
#[derive(Clone, Debug, Default)]
struct Table {
    rows: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// The rows are free, so that only a purge removes them. Otherwise they have minimum holds.
    are_free: bool,
}

impl Register for Table {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties::new("table")
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        self.rows.lock().unwrap().remove(key);
        Ok(None)
    }

    async fn write(&self, _: &CallContext, _: &[Change<'_, u64>]) -> Result<Written<u64>, Failure> {
        Ok(Written::Changed)
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }

    async fn purge(&self, _: &CallContext) -> Result<(), Failure> {
        let now = Instant::now();
        self.rows
            .lock()
            .unwrap()
            .retain(|_, end| !self.are_free || *end > now);
        Ok(())
    }

    async fn stale_keys(
        &self,
        _: &CallContext,
        range: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        let rows = self.rows.lock().unwrap();
        let before = range.before.clone().unwrap_or_else(|| "~".into());
        let mut left = rows.range(format!("{}\0", range.after)..before);
        let step = if range.is_descending {
            left.next_back()
        } else {
            left.next()
        };
        let expired = step.filter(|it| !self.are_free && *it.1 <= Instant::now());
        let keys = expired.map_or_else(Vec::new, |it| vec![it.0.clone(); 16]);
        Ok((keys, step.map(|it| it.0.clone())))
    }
}

/// For how long a row has outstayed its retention after 90 minutes, at most. `live` steps of rows
/// that never expire sort behind the new ones.
async fn longest_delay(are_free: bool, per_second: u32, live: u32) -> Duration {
    let table = Table {
        are_free,
        ..Table::default()
    };
    let settings = Settings::new().with_clock(Clock::virtual_time());
    let _store = RegisterStore::new(table.clone(), settings.with_random(Random::seeded(1)));
    let insert = |key, span| {
        table
            .rows
            .lock()
            .unwrap()
            .insert(key, Instant::now() + span)
    };
    for at in 0..live {
        insert(format!("user/{at}"), RETENTION * 100);
    }
    for at in 0..5400 * per_second / ROWS_PER_STEP {
        insert(format!("order/{at:09}"), RETENTION);
        sleep(Duration::from_secs(1) * ROWS_PER_STEP / per_second).await;
    }
    table.rows.lock().unwrap().values().min().unwrap().elapsed()
}

#[tokio::test(start_paused = true)]
async fn free_rows_are_purged_however_long_a_walk_takes() {
    for per_second in [150, 1500] {
        let delay = longest_delay(true, per_second, 2000).await;
        assert!(delay <= RETENTION, "{delay:?} at {per_second}");
    }
}

#[tokio::test(start_paused = true)]
async fn expired_holds_of_rising_names_stay_bounded() {
    for per_second in [150, 1500] {
        let delay = longest_delay(false, per_second, 3).await;
        assert!(delay <= RETENTION * 4, "{delay:?} at {per_second}");
    }
}
