//! Estimates an ensemble's sync window, `(2 syncLimit + 1) tickTime`.
//!
//! Clients can read neither setting. But session timeouts are limited to between 2 and 20 ticks by
//! default, so the limits reveal the tick. `syncLimit` is assumed to be 5, as in `zoo_sample.cfg`.

use std::time::Duration;

use super::dialer::Dialer;
use crate::backend::Failure;

/// The tick of `zoo_sample.cfg`, and the shortest that is ever assumed.
const SAMPLE_TICK: Duration = Duration::from_secs(2);
/// The tick of a server without `tickTime`.
const DEFAULT_TICK: Duration = Duration::from_secs(3);

/// The sync window of the servers. Opens one or two sessions, and closes them at once.
pub(super) async fn estimate(dialer: &Dialer) -> Result<Duration, Failure> {
    let negotiate = |timeout| async move {
        let connect = || async move {
            let connector = dialer.connector().with_session_timeout(timeout);
            // The longest that the client library allows for a response.
            let connector = connector.with_connection_timeout(timeout * 3 / 5);
            let client = dialer.connect(connector).await?;
            Ok::<_, Failure>(client.session_timeout())
        };
        match connect().await {
            Ok(granted) => Ok(granted),
            Err(_) => connect().await,
        }
    };
    Ok(tick(negotiate).await?.unwrap_or(DEFAULT_TICK) * 11)
}

/// `None` if the timeouts that the servers grant do not reveal it.
async fn tick<F: Future<Output = Result<Duration, Failure>> + Send>(
    negotiate: impl Fn(Duration) -> F + Send,
) -> Result<Option<Duration>, Failure> {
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
    use crate::backend::zookeeper::{Config, session::dialer::Refusals};

    #[tokio::test]
    async fn a_failed_probe_gives_no_estimate() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = silent.local_addr().unwrap().to_string();
        let config = Config::new(servers.clone());
        let dialer = Dialer::new(&config, &servers, Refusals::new(1)).unwrap();
        let window = Box::pin(estimate(&dialer)).await;
        assert!(window.unwrap_err().is_passing());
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
            let negotiate = |asked: Duration| async move { Ok(asked.clamp(secs(min), secs(max))) };
            assert_eq!(
                tick(negotiate).await.unwrap(),
                expected.map(secs),
                "{min} to {max}"
            );
        }
    }
}
