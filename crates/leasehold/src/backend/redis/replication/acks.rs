//! Counts the replicas that have acknowledged a primary's writes.
//!
//! `WAIT` blocks its connection, so it gets a separate one. It only covers that connection's own
//! writes, so a marker key is written first.

use std::time::Duration;

use leasehold_core::Instant;
use redis::{Pipeline, RedisError, Value};
use tokio::sync::Mutex;

use crate::{
    backend::{
        Cause, Failure, Sent, hedge,
        redis::{
            config::Config,
            connection::RawConnection,
            failure,
            keys::Keys,
            reply::{array, field, number},
        },
    },
    error::ErrorKind,
};

/// The replication lag that is tolerated. The server measures it, so it excludes this client's
/// latency. It cannot depend on a lease, because all callers share one `WAIT`.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks one server after its replicas.
#[derive(Debug, Default)]
pub(in crate::backend::redis) struct AckCounter(Mutex<Last>);

/// The last answer.
#[derive(Debug, Default)]
struct Last {
    connection: Option<RawConnection>,
    /// When it was asked for, how many replicas it waited for, and the count.
    answer: Option<(Instant, u32, Result<u32, Failure>)>,
}

impl AckCounter {
    /// How many replicas have everything that the server process `run` had when this was called.
    /// Returns as soon as `wanted` do. The network may add `limit`.
    pub(super) async fn count(
        &self,
        server: &Config,
        run: Option<&str>,
        keys: &Keys,
        wanted: u32,
        limit: Duration,
    ) -> Result<u32, Failure> {
        let clock = &server.clock;
        let asked = clock.now();
        let mut last = self.0.lock().await;
        // A WAIT that began after this call covers it too, unless it was content with fewer.
        if let Some((begun, awaited, count)) = &last.answer
            && *begun > asked
            && *awaited >= wanted
        {
            return count.clone();
        }
        let (kept, begun) = (last.connection.take(), clock.now());
        let anew = || async { wait(connect(server, run).await?, keys, wanted).await };
        let first = Box::pin(async {
            // The server may have closed an idle connection, and repeating is harmless.
            if let Some(connection) = kept
                && let Ok(answer) = wait(connection, keys, wanted).await
            {
                return Ok(answer);
            }
            anew().await
        });
        let answer = clock.within(
            WAIT_TIMEOUT.saturating_add(limit),
            hedge::backed_up(clock, Duration::ZERO, first, anew),
        );
        // A failure may be about these keys alone, so only a timeout is shared.
        let count = match answer.await.transpose()? {
            Some((connection, count)) => {
                last.connection = Some(connection);
                Ok(count?)
            }
            None => Err(timed_out()),
        };
        last.answer = Some((begun, wanted, count.clone()));
        count
    }
}

pub(super) fn timed_out() -> Failure {
    Failure::no_answer("timed out waiting for replicas")
}

/// A DNS name or a virtual IP may lead elsewhere by now.
async fn connect(server: &Config, run: Option<&str>) -> Result<RawConnection, Failure> {
    let mut connection = RawConnection::open(server).await?;
    if run.is_some() {
        let info = redis::cmd("INFO")
            .arg("server")
            .query_async(&mut connection.inner)
            .await;
        let info: String = info.map_err(|error| failure::from_error(&error, Sent::No))?;
        if field(&info, "run_id") != run {
            return Err(Failure::no_answer(
                "the address now leads to another server",
            ));
        }
    }
    Ok(connection)
}

/// A server that refuses the commands leaves the connection usable, so only the count fails then.
async fn wait(
    mut connection: RawConnection,
    keys: &Keys,
    wanted: u32,
) -> Result<(RawConnection, Result<u32, Failure>), Failure> {
    let mut both = Pipeline::new();
    both.cmd("SET")
        .arg(format!("{}:copied", keys.fence()))
        .arg(("", "PX", 1000));
    both.cmd("WAIT")
        .arg(wanted)
        .arg(WAIT_TIMEOUT.as_millis().to_string());
    let replies = connection
        .inner
        .send_packed_commands(&both, 0, both.len())
        .await;
    let explain = |error: RedisError| match error.redirect_node() {
        Some(_) => Failure::no_answer("the slot is being migrated"),
        None => failure::from_error(&error, Sent::Maybe),
    };
    let replies = Value::Array(replies.map_err(explain)?).extract_error();
    let replies = match replies.map_err(explain) {
        Err(refusal) if is_refusal(&refusal) => return Ok((connection, Err(refusal))),
        replies => replies?,
    };
    let count = array(&replies).and_then(|replies| number(replies.last()?));
    let count = count.and_then(|count| u32::try_from(count).ok());
    let count = count.ok_or_else(|| failure::garbage("WAIT"))?;
    Ok((connection, Ok(count)))
}

/// Whether a new connection would get the same error reply. That of a proxy may be about this one.
fn is_refusal(failure: &Failure) -> bool {
    failure.is_caused_by(Cause::MissingPermission) || failure.kind() == ErrorKind::Unsupported
}
