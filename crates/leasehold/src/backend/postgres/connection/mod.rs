//! One connection to one server: queries, their rows, and notifications.

use std::{
    collections::VecDeque,
    future::poll_fn,
    net::SocketAddr,
    str::FromStr,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio_postgres::{AsyncMessage, Client, Notification, SimpleQueryMessage, SimpleQueryRow};

pub(super) use self::{security::Security, server::Server};
use super::{
    config::Config,
    failure::{self, Error},
};
use crate::{
    backend::{
        BoxFuture, Failure, Sent,
        common::{login::password, sql::user::LoginUser},
        hedge,
    },
    clock::Clock,
    error::ErrorKind,
};

pub(super) mod environment;
#[cfg(feature = "postgres")]
mod from_pool;
pub(super) mod hosts;
mod jdbc;
mod pgpass;
mod security;
mod server;
mod transport;

/// How every query begins, so that `pg_stat_activity` shows whose it is.
pub(super) const LABEL: &str = "/* leasehold ";

/// A connection. Its owner's task does the I/O, so nothing is read between calls.
pub(crate) struct Connection {
    client: Arc<Client>,
    /// The reply to the last query, until it has arrived.
    pending: Option<BoxFuture<'static, Result<Vec<SimpleQueryMessage>, tokio_postgres::Error>>>,
    io: Io,
    /// Statements without rows, which each query ends with until one has committed.
    deferred: String,
    /// The comment that begins each query: [`LABEL`] and the session's id.
    pub(super) comment: String,
    /// The local and the remote address; `None` for a Unix socket.
    pub(super) ends: Option<[SocketAddr; 2]>,
    pub(super) port: u16,
    /// As announced at the login. A pooler makes one up.
    pub(super) process_id: Option<i32>,
    pub(super) timeout: Duration,
    /// Queries have no timeout, because a session replaces the connection if it goes silent.
    pub(super) is_supervised: bool,
    pub(super) user: LoginUser,
    clock: Clock,
}

struct Io {
    driver: transport::Driver,
    notifications: VecDeque<Notification>,
    /// The server has given up waiting for a synchronous standby to confirm a commit.
    is_unconfirmed: bool,
}

/// How many round trips a login usually takes.
const LOGIN_ROUND_TRIPS: u32 = 4;

/// A row in text format.
#[derive(Debug)]
pub(super) struct Row(SimpleQueryRow);

impl Connection {
    /// Logs in to one of the servers, with its current password and TLS files. A login is
    /// repeated once it is overdue for the server's `latency`, which is zero if unknown.
    pub(super) async fn open(
        config: &Config,
        server: usize,
        id: u64,
        latency: Duration,
    ) -> Result<Self, Failure> {
        let mut server = config.server(server);
        let mut is_from_source = false;
        let login = async {
            let source = config.password.as_ref();
            let activity = &config.activity;
            let own =
                password::current_credentials(source, config.connect_timeout, activity).await?;
            let password = match own {
                Some(own) => {
                    if let Some(user) = own.user {
                        // The default database is the user's, and must not change with the user.
                        let first = std::mem::replace(&mut server.user, user);
                        server.database.get_or_insert(first);
                        is_from_source = true;
                    }
                    own.password
                }
                None => server.password().await?,
            };
            let login = || transport::login(&server, &password);
            let address = server.to_string();
            let current = async { Some(password.clone()) };
            let attempt = activity.admit_login(&address, current).await?;
            // A slow refusal would count twice.
            let opened = match attempt.is_retry() {
                true => login().await,
                false => {
                    hedge::backed_up(&config.clock, latency * LOGIN_ROUND_TRIPS, login(), login)
                        .await
                }
            };
            attempt.finish(&password, opened.as_ref().err());
            opened.map_err(|it| activity.excuse(&password, it))
        };
        let login = config.clock.within(config.connect_timeout, Box::pin(login));
        let login = login.await.ok_or_else(|| failure::timed_out(Sent::No))??;
        failure::check_engine(|name| login.driver.parameter(name))?;
        Ok(Self {
            client: Arc::new(login.client),
            pending: None,
            deferred: String::new(),
            is_supervised: false,
            io: Io {
                driver: login.driver,
                notifications: VecDeque::new(),
                is_unconfirmed: false,
            },
            comment: format!("{LABEL}{id:x} */"),
            ends: login.ends,
            process_id: login.process_id,
            port: server.port,
            timeout: config.call_timeout,
            user: LoginUser {
                name: server.user,
                is_from_source,
            },
            clock: config.clock.clone(),
        })
    }

    /// Runs statements that grant and release nothing, as one transaction.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>, Error> {
        self.execute(sql, Sent::No).await
    }

    /// Runs statements as one transaction. `sent` is what a failure with an unknown outcome says.
    pub(super) async fn execute(&mut self, sql: &str, sent: Sent) -> Result<Vec<Row>, Error> {
        let sql = format!("{}{sql}{}", self.comment, self.deferred);
        let client = Arc::clone(&self.client);
        self.io.is_unconfirmed = false;
        self.pending = Some(Box::pin(async move { client.simple_query(&sql).await }));
        let rows = self.reply(sent).await?;
        self.deferred.clear();
        Ok(rows)
    }

    /// Listens on `channel` from the next commit on, before others can see what that has written.
    pub(super) fn defer_listen(&mut self, channel: &str) {
        self.deferred += &format!("; LISTEN \"{channel}\"");
    }

    /// Stops listening on `channels` until the next commit after this one. It names them, because
    /// behind a pooler the session also has the application's.
    pub(super) async fn pause_listening(&mut self, channels: &[String]) -> Result<(), Error> {
        let unsent = std::mem::take(&mut self.deferred);
        let mut statements = vec!["SELECT pg_listening_channels()".to_owned()];
        statements.extend(channels.iter().map(|it| format!("UNLISTEN \"{it}\"")));
        let rows = self.query(&statements.join("; ")).await?;
        // A pooler may have the subscription on another backend, where it stays. Listening again
        // would spread it over the whole pool.
        for channel in channels {
            if unsent.contains(channel) || rows.iter().any(|it| it.text(0) == channel) {
                self.defer_listen(channel);
            }
        }
        Ok(())
    }

    pub(super) async fn send_deferred(&mut self) -> Result<(), Error> {
        if self.has_deferred() {
            self.query("").await?;
        }
        Ok(())
    }

    pub(super) const fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Waits for the reply to the last query, also after [`execute`](Self::execute) was cancelled.
    pub(super) async fn reply(&mut self, sent: Sent) -> Result<Vec<Row>, Error> {
        let (Some(reply), io) = (&mut self.pending, &mut self.io) else {
            return Err(failure::closed(sent).into());
        };
        // The reply advances only through the driver, which has the task's waker.
        let mut poll_reply = || reply.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let reply = poll_fn(|context| {
            // The first poll queues the request.
            if let Poll::Ready(reply) = poll_reply() {
                return Poll::Ready(reply.map_err(Some));
            }
            let ended = io.poll(context);
            // The server's last words say more than the closed socket.
            match poll_reply() {
                Poll::Ready(reply) => Poll::Ready(reply.map_err(Some)),
                Poll::Pending => ended.map(Err),
            }
        });
        let reply = match self.is_supervised {
            true => Some(reply.await),
            false => Box::pin(self.clock.within(self.timeout, reply)).await,
        };
        self.pending = None;
        let messages = match reply {
            Some(Ok(messages)) => messages,
            Some(Err(Some(error))) => return Err(Error::new(error, sent)),
            Some(Err(None)) => return Err(failure::closed(sent).into()),
            None => return Err(failure::timed_out(sent).into()),
        };
        if self.io.is_unconfirmed {
            return Err(failure::unconfirmed().into());
        }
        let rows = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(Row(row)),
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Waits for a notification; `None` when the connection has ended. Cancel safe.
    pub(super) async fn notification(&mut self) -> Option<Notification> {
        poll_fn(|context| match (self.io.poll(context), self.buffered()) {
            (Poll::Ready(_), _) => Poll::Ready(None),
            (_, Some(notification)) => Poll::Ready(Some(notification)),
            _ => Poll::Pending,
        })
        .await
    }

    /// A notification that has arrived already.
    pub(super) fn buffered(&mut self) -> Option<Notification> {
        self.io.notifications.pop_front()
    }
}

impl Io {
    /// Sends and receives. Ready when the connection has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<tokio_postgres::Error>> {
        loop {
            match ready!(self.driver.poll_message(context)) {
                Some(Ok(AsyncMessage::Notification(it))) => self.notifications.push_back(it),
                // The text depends on `lc_messages`, and the code is that of any warning.
                Some(Ok(AsyncMessage::Notice(it))) => {
                    self.is_unconfirmed |= it.routine() == Some("SyncRepWaitForLSN");
                }
                Some(Ok(_)) => {}
                ended => return Poll::Ready(ended.and_then(Result::err)),
            }
        }
    }
}

impl Row {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// A column; empty if it is `NULL` or missing.
    pub(super) fn text(&self, column: usize) -> &str {
        self.0.try_get(column).ok().flatten().unwrap_or_default()
    }

    /// Whether a boolean column is true.
    pub(super) fn is(&self, column: usize) -> bool {
        self.text(column) == "t"
    }

    pub(super) fn number<T: FromStr>(&self, column: usize) -> Result<T, Failure> {
        self.text(column).parse().map_err(|_| malformed())
    }
}

/// The row of the last statement.
pub(super) fn last(rows: &[Row]) -> Result<&Row, Failure> {
    rows.last().ok_or_else(malformed)
}

fn malformed() -> Failure {
    let message = "the server's reply lacks an expected value";
    Failure::new(ErrorKind::Protocol, Sent::No, message)
        .with_hint("check the lock table with `leasehold doctor`")
}
