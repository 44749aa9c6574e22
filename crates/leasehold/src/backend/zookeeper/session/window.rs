//! Estimates an ensemble's sync window, `(2 syncLimit + 1) tickTime`.
//!
//! Clients can read neither setting. But session timeouts are limited to between 2 and 20 ticks by
//! default, so the limits reveal the tick. `syncLimit` is assumed to be 5, as in `zoo_sample.cfg`.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

/// The tick of `zoo_sample.cfg`, and the shortest that is ever assumed.
const SAMPLE_TICK: Duration = Duration::from_secs(2);
/// The tick of a server without `tickTime`.
const DEFAULT_TICK: Duration = Duration::from_secs(3);

/// For how long a partitioned server may keep answering.
#[derive(Debug, Default)]
pub(super) struct SyncWindow {
    /// Unset while the server seems standalone.
    millis: OnceLock<AtomicU64>,
    is_estimated: AtomicBool,
}

impl SyncWindow {
    pub(super) fn get(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.millis.get()?.load(SeqCst)))
    }

    /// Sets the first value, unless a reconnect has set a newer one.
    pub(super) fn init(&self, window: Duration) -> &AtomicU64 {
        self.millis.get_or_init(|| millis(window).into())
    }

    pub(super) fn set(&self, window: Duration) {
        self.init(window).store(millis(window), SeqCst);
    }

    /// From now on each reconnect needs a new estimate.
    pub(super) fn begin_estimating(&self) {
        self.is_estimated.store(true, SeqCst);
    }

    pub(super) fn is_estimated(&self) -> bool {
        self.is_estimated.load(SeqCst)
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The sync window of the servers. `negotiate` is called once or twice: it opens a session with the
/// given timeout, closes it, and returns the timeout that was granted.
pub(super) async fn estimate<E, F: Future<Output = Result<Duration, E>> + Send>(
    negotiate: impl Fn(Duration) -> F + Send,
) -> Result<Duration, E> {
    Ok(tick(negotiate).await?.unwrap_or(DEFAULT_TICK) * 11)
}

/// `None` if the timeouts that the servers grant do not reveal it.
async fn tick<E, F: Future<Output = Result<Duration, E>> + Send>(
    negotiate: impl Fn(Duration) -> F + Send,
) -> Result<Option<Duration>, E> {
    // No shorter: it is also the time that the client library allows for connecting. No longer:
    // it must be below the servers' minimum to reveal that.
    let min = negotiate(Duration::from_secs(3)).await?;
    if let Some(tick) = [SAMPLE_TICK, DEFAULT_TICK]
        .into_iter()
        .find(|it| *it * 2 == min)
    {
        return Ok(Some(tick));
    }
    let max = negotiate(min * 20).await?;
    Ok((max == min * 10 || max <= SAMPLE_TICK * 20).then(|| SAMPLE_TICK.max(max / 20)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::zookeeper::{
        Config,
        session::dialer::{Dialer, Refusals},
    };

    #[tokio::test]
    async fn a_failed_probe_gives_no_estimate() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = silent.local_addr().unwrap().to_string();
        let config = Config::new(servers.clone());
        let dialer = Dialer::new(&config, &servers, Refusals::new(1)).unwrap();
        let window = Box::pin(dialer.estimate_window()).await;
        assert!(window.unwrap_err().is_transient());
    }

    #[tokio::test]
    async fn the_session_limits_reveal_the_tick() {
        let secs = Duration::from_secs;
        for (min, max, expected) in [
            (4, 40, Some(2)),
            (6, 60, Some(3)),
            (10, 100, Some(5)),
            (2, 20, Some(2)),
            (4, 60, Some(2)),
            (6, 40, Some(3)),
            (10, 40, Some(2)),
            (1, 60, None),
            (10, 600, None),
        ] {
            let negotiate =
                |asked: Duration| async move { Ok::<_, ()>(asked.clamp(secs(min), secs(max))) };
            assert_eq!(
                tick(negotiate).await.unwrap(),
                expected.map(secs),
                "{min} to {max}"
            );
        }
    }
}
