//! Counts the replicas that have acknowledged a primary's writes.
//!
//! `WAIT` blocks its connection, so it gets a separate one. It only covers that connection's own
//! writes, so a marker key is written first.

use std::time::Duration;

use leasehold_core::Instant;
use redis::{Pipeline, Value};
use tokio::sync::Mutex;

use super::{
    config::Config,
    failure,
    keys::Keys,
    open::{Line, line, within},
    reply::{array, number},
};
use crate::backend::{Failure, Sent};

/// How long replicas have to confirm.
const PATIENCE: Duration = Duration::from_millis(500);

/// Asks one server after its replicas.
#[derive(Debug, Default)]
pub(super) struct Copies(Mutex<Last>);

/// The last answer.
#[derive(Debug, Default)]
struct Last {
    line: Option<Line>,
    begun: Option<Instant>,
    count: u32,
}

impl Copies {
    /// How many replicas have all that the server had when this was called, as soon as it is
    /// `wanted`.
    pub(super) async fn count(
        &self,
        server: &Config,
        keys: &Keys,
        wanted: u32,
    ) -> Result<u32, Failure> {
        let clock = &server.clock;
        let asked = clock.now();
        let mut last = self.0.lock().await;
        // An answer for another that began to ask later is one for this too.
        if last.begun.is_some_and(|begun| begun > asked) {
            return Ok(last.count);
        }
        let (known, begun) = (last.line.take(), clock.now());
        let answer = within(clock, PATIENCE * 2, async {
            let mut line = match known {
                Some(line) => line,
                None => line(server).await?,
            };
            let mut both = Pipeline::new();
            both.cmd("SET")
                .arg(format!("{}:copied", keys.fence()))
                .arg("")
                .arg("PX")
                .arg(1000);
            both.cmd("WAIT")
                .arg(wanted)
                .arg(PATIENCE.as_millis().to_string());
            let replies = line.0.send_packed_commands(&both, 0, both.len()).await;
            let replies = replies.and_then(|replies| Value::Array(replies).extract_error());
            let replies = replies.map_err(|error| failure::from_error(&error, Sent::Maybe))?;
            let count = array(&replies).and_then(|replies| number(replies.last()?));
            let count = count.and_then(|count| u32::try_from(count).ok());
            Ok((line, count.ok_or_else(|| failure::garbage("WAIT"))?))
        });
        let answer = answer.await;
        let silent = || Err(Failure::no_answer("no answer about replicas"));
        let (line, count) = answer.unwrap_or_else(silent)?;
        *last = Last {
            line: Some(line),
            begun: Some(begun),
            count,
        };
        Ok(count)
    }
}
