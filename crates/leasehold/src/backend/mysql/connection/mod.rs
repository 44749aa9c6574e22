//! A client for the text protocol.
//!
//! `sqlx` always trusts the system's roots in addition to a CA file, and `mysql_async` cannot verify a
//! chain without the host name on current rustls.

use std::fmt;

use tokio::io::{AsyncRead, AsyncWrite, BufReader};

use self::packets::{EOF, OK, Packets, Reader};
use super::{
    endpoint::Endpoint,
    failure::Error,
    logins::Ticket,
    statement::{ResultSet, Row},
};
use crate::backend::common::connection::graceful::Graceful;

mod auth;
mod login;
mod packets;
#[cfg(test)]
#[cfg(feature = "mysql")]
mod tests;

const COM_QUERY: u8 = 3;
/// The status flag that announces the result of another statement.
const MORE_RESULTS: u64 = 8;

/// Dropping it sends `COM_QUIT`.
pub(super) struct Connection {
    channel: Channel,
    deferred: Option<&'static str>,
}

type Channel = Packets<BufReader<Graceful<Box<dyn Stream>>>>;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for S {}

impl Connection {
    /// `ticket` is `None` for the endpoint's Unix socket.
    pub(super) async fn open(endpoint: &Endpoint, ticket: Option<&Ticket>) -> Result<Self, Error> {
        Ok(Self {
            channel: Box::pin(login::log_in(endpoint, ticket)).await?,
            deferred: None,
        })
    }

    /// Sends `statement` with the next request. Nothing else runs until it has succeeded.
    pub(super) const fn defer(&mut self, statement: &'static str) {
        self.deferred = Some(statement);
    }

    /// Runs statements that are separated by `;`. The server stops at the first that fails.
    pub(super) async fn run(&mut self, mut script: String) -> Result<Vec<ResultSet>, Error> {
        if let Some(deferred) = self.deferred {
            script = format!("{deferred}; {script}");
        }
        let mut results = Vec::new();
        let outcome = self.query(&script, &mut results).await;
        if !results.is_empty() && self.deferred.take().is_some() {
            results.remove(0);
        }
        let completed = results.len();
        outcome.map_err(|error| Error { completed, ..error })?;
        Ok(results)
    }

    async fn query(&mut self, script: &str, results: &mut Vec<ResultSet>) -> Result<(), Error> {
        let request = [&[COM_QUERY], script.as_bytes()].concat();
        self.channel.sequence = 0;
        self.channel.send(&request).await?;
        loop {
            let mut result = ResultSet::default();
            let first = self.channel.receive().await?;
            let status = if let Some(done) = first.strip_prefix(&[OK]) {
                let mut reader = Reader(done);
                result.affected = reader.integer()?;
                let _last_insert_id = reader.integer()?;
                reader.fixed(2)?
            } else {
                self.read_rows(Reader(&first).integer()?, &mut result.rows)
                    .await?
            };
            results.push(result);
            if status & MORE_RESULTS == 0 {
                return Ok(());
            }
        }
    }

    /// Returns the status flags that follow the rows.
    async fn read_rows(&mut self, columns: u64, rows: &mut Vec<Row>) -> Result<u64, Error> {
        // A definition for each column, and an EOF packet.
        for _ in 0..=columns {
            self.channel.receive().await?;
        }
        loop {
            let message = self.channel.receive().await?;
            if let [EOF, _, _, low, high] = message[..] {
                return Ok(u16::from_le_bytes([low, high]).into());
            }
            let mut reader = Reader(&message);
            let values = (0..columns).map(|_| reader.value());
            rows.push(Row(values.collect::<Result<_, _>>()?));
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
