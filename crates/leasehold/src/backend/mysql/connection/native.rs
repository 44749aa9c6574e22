//! A client for text queries over TLS.

use std::{fmt, io};

use tokio::net::TcpStream;

use super::{
    Target,
    login::{Stream, log_in},
    packets::{EOF, OK, Packets, Reader},
};
use crate::backend::{
    common::tls::Tls,
    mysql::{
        failure::Error,
        statement::{ResultSet, Row},
    },
};

const COM_QUERY: u8 = 3;
/// The status flag that announces the result of another statement.
const MORE_RESULTS: u64 = 8;

pub(in super::super) struct Native(Packets<Box<dyn Stream>>);

impl Native {
    /// `None` if the server offers no TLS.
    pub(super) async fn connect(target: Target<'_>, tls: &Tls) -> Result<Option<Self>, Error> {
        // First, because an aborted handshake counts towards the server's `max_connect_errors`.
        let settings = tls.client_config().await?;
        let stream: Box<dyn Stream> = match (target.address, target.options.get_socket()) {
            (Some(address), _) => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            #[cfg(unix)]
            (None, Some(path)) => Box::new(tokio::net::UnixStream::connect(path).await?),
            _ => return Err(io::Error::other("this system has no Unix sockets").into()),
        };
        Ok(Box::pin(log_in(stream, settings, target)).await?.map(Self))
    }

    pub(super) async fn run(
        &mut self,
        script: &str,
        results: &mut Vec<ResultSet>,
    ) -> Result<(), Error> {
        let request = [&[COM_QUERY], script.as_bytes()].concat();
        self.0.sequence = 0;
        self.0.send(&request).await?;
        loop {
            let mut result = ResultSet::default();
            let first = self.0.receive().await?;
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
            self.0.receive().await?;
        }
        loop {
            let message = self.0.receive().await?;
            if let [EOF, _, _, low, high] = message[..] {
                return Ok(u16::from_le_bytes([low, high]).into());
            }
            let mut reader = Reader(&message);
            let values = (0..columns).map(|_| reader.value());
            rows.push(Row(values.collect::<Result<_, _>>()?));
        }
    }
}

impl fmt::Debug for Native {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Native").finish_non_exhaustive()
    }
}
