//! Opens a connection to a writable server, and sets it up.

use std::{io, sync::Arc, time::Duration};

use super::{
    config::Config,
    connection::Connection,
    endpoint::Endpoint,
    failure::Error,
    logins::Ticket,
    replication, semi_sync,
    server::{Server, UPTIME, VARIABLES, Variables},
};
use crate::backend::{
    Failure,
    common::{connection::net, sql::user::LoginUser, warnings},
    hedge,
};

/// Overrides the server's defaults. `READ COMMITTED` would fail with a statement-based binary log.
const SETUP: &str = "SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, \
    sql_safe_updates = 0, innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, \
    sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION'; \
    SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ";

/// How many round trips opening a session takes at most.
pub(super) const ROUND_TRIPS: u32 = 10;

const WHO: &str = "SELECT CONNECTION_ID(), CURRENT_USER(), DATABASE()";

#[derive(Debug)]
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) server: Arc<Server>,
    /// Its id in the server's process list.
    pub(super) thread: u64,
    /// `USER@HOST`.
    pub(super) account: String,
    pub(super) database: String,
    pub(super) user: LoginUser,
    /// The pool counts its open connections by these references.
    _reference: Arc<()>,
}

impl Session {
    /// Uses the first address that has a writable server. Whole handshakes are raced, because a
    /// bare probe would count towards the server's `max_connect_errors`.
    pub(super) async fn open(
        config: &Config,
        latency: Option<Duration>,
        sessions: &Arc<()>,
    ) -> Result<Self, Error> {
        let calls = config.activity.clients().calls();
        let (endpoint, user) = &config.current_endpoint().await?;
        let password = async { Some(endpoint.password.clone()) };
        let attempt = config
            .activity
            .admit_login_for(calls, &endpoint.host, password)
            .await?;
        let latency = latency.filter(|_| !attempt.is_retry());
        let opened = Self::dial(config, (endpoint, user), latency, sessions).await;
        attempt.finish(
            &endpoint.password,
            opened.as_ref().err().map(|it| &it.failure),
        );
        opened.map_err(|error| Error {
            failure: config.activity.excuse(&endpoint.password, error.failure),
            ..error
        })
    }

    /// Repeats a login that is slow for `latency`. After a refusal there is none, because a slow
    /// refusal would count twice.
    async fn dial(
        config: &Config,
        (endpoint, user): (&Endpoint, &LoginUser),
        latency: Option<Duration>,
        sessions: &Arc<()>,
    ) -> Result<Self, Error> {
        if endpoint.socket.is_some() {
            let connection = Connection::open(endpoint, None).await?;
            return Self::set_up(config, connection, user, sessions).await;
        }
        let open = |address, is_repeat| async move {
            let ticket = Ticket::new(&config.logins, address, is_repeat);
            let endpoint = endpoint.clone();
            let login = ticket.run(&config.clock, |ticket| async move {
                Connection::open(&endpoint, Some(&ticket)).await
            });
            Self::set_up(config, login.await?, user, sessions).await
        };
        let attempt = |address, is_repeat| async move {
            match open(address, is_repeat).await {
                Err(error) if error.failure.is_transient() => Err(io::Error::other(error.failure)),
                opened => Ok(opened),
            }
        };
        let race = |is_repeat| async move {
            let attempt = move |address| attempt(address, is_repeat);
            net::race(&endpoint.host, endpoint.port, attempt).await?
        };
        match latency {
            Some(it) => {
                hedge::backed_up(&config.clock, it * ROUND_TRIPS / 2, race(false), || {
                    race(true)
                })
                .await
            }
            None => race(false).await,
        }
    }

    async fn set_up(
        config: &Config,
        mut connection: Connection,
        user: &LoginUser,
        sessions: &Arc<()>,
    ) -> Result<Self, Error> {
        let script = format!(
            "{SETUP}; {}; {VARIABLES}; {UPTIME}; {WHO}",
            semi_sync::STATUS
        );
        let results = connection.run(script).await?;
        let ([variables @ .., _], Some(who)) =
            (&results[..], results.last().and_then(|it| it.rows.first()))
        else {
            return Err(Error::protocol("the server has skipped a statement"));
        };
        let variables = Variables::new(variables.iter().flat_map(|it| &it.rows));
        // An Aurora reader sets only the second.
        if variables.get("read_only").is_some_and(|it| it != "OFF")
            || variables.is_on("innodb_read_only")
        {
            let failure = Failure::unavailable("the server is read-only");
            return Err(failure.with_hint("connect to the primary").into());
        }
        if variables.get("wsrep_sync_wait").is_some() {
            // Without it, a Galera node may serve a stale row.
            connection.defer("SET wsrep_sync_wait = 1");
        }
        let server = Arc::new(Server::new(&variables));
        let fallen_back = replication::fallen_back();
        if server.semi_sync.is_some_and(|it| !it.is_active(&variables))
            && !config.acknowledged.covers(&fallen_back)
        {
            warnings::log_once(format!("{config}: {fallen_back}"));
        }
        Ok(Self {
            connection,
            server,
            thread: who.get(0)?,
            account: who.text(1).unwrap_or_default().into(),
            database: who.text(2).unwrap_or_default().into(),
            user: user.clone(),
            _reference: Arc::clone(sessions),
        })
    }
}
