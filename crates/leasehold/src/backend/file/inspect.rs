//! Looking without touching: read transactions beside the gate.

use std::{sync::Arc, time::Duration};

use leasehold_core::entry::Crowd;
use rusqlite::Connection;

use super::{
    super::{Cursor, Failure, Owner, ScanStep, Status},
    config::Config,
    failure,
    integrity::Integrity,
    place::Place,
    schema,
    session::Sessions,
    table,
};
use crate::{clock::Clock, sync::Mutex};

/// How many names one page of a listing looks at.
const PAGE: usize = 256;

/// Reads by a connection of its own, which opens when somebody looks for the first time.
#[derive(Debug)]
pub(super) struct Reader {
    connection: Mutex<Option<Connection>>,
    /// How long another program may keep the database locked.
    limit: Duration,
    place: Place,
    integrity: Arc<Integrity>,
    prefix: String,
    clock: Clock,
}

/// What one look at an entry shows.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) holders: Vec<Owner>,
    pub(super) someone_is_gone: bool,
}

impl Reader {
    pub(super) fn new(integrity: Arc<Integrity>, place: &Place, config: &Config) -> Self {
        Self {
            connection: Mutex::default(),
            limit: config.limit,
            integrity,
            place: place.clone(),
            prefix: config.prefix.clone(),
            clock: config.clock.clone(),
        }
    }

    pub(super) fn inspect(&self, name: &str) -> Result<Status, Failure> {
        self.look_with(|connection| self.status(connection, name, &mut self.sessions()))
    }

    pub(super) fn scan(&self, prefix: &str, after: Option<&str>) -> Result<ScanStep, Failure> {
        let key = |name: &str| format!("{}{name}", self.prefix);
        let wanted = key(prefix);
        // Names with the prefix follow one another, so the first without it ends the listing.
        let (from, inclusive) = match after.map(key) {
            Some(after) if after >= wanted => (after, false),
            _ => (wanted.clone(), true),
        };
        self.look_with(|connection| self.page(connection, &wanted, &from, inclusive))
    }

    /// The names from `from` on that begin with `wanted`, as the database has them.
    fn page(
        &self,
        connection: &Connection,
        wanted: &str,
        from: &str,
        inclusive: bool,
    ) -> Result<ScanStep, Failure> {
        let mut keys = table::names(connection, from, inclusive, PAGE + 1)
            .map_err(|error| self.explain(error))?;
        keys.retain(|key| key.starts_with(wanted));
        let is_last = keys.len() <= PAGE;
        keys.truncate(PAGE);
        let names: Vec<&str> = keys
            .iter()
            .filter_map(|it| it.strip_prefix(&*self.prefix))
            .collect();
        let next = names
            .last()
            .filter(|_| !is_last)
            .map(|&name| Cursor::new(name.to_owned()));
        let mut sessions = self.sessions();
        let mut entries = Vec::with_capacity(names.len());
        for name in names {
            let status = self.status(connection, name, &mut sessions);
            let status = status.or_else(|failure| damaged(name, failure))?;
            if !status.is_free() || !status.waiters.is_empty() {
                entries.push(status);
            }
        }
        Ok(ScanStep::new(entries, next))
    }

    /// The sessions of the store, for one look at it.
    pub(super) fn sessions(&self) -> Sessions<'_> {
        Sessions::new(&self.place.sessions)
    }

    /// Who holds `key`, and whether one of them, all, or the first who waits is gone.
    pub(super) fn look(&self, key: &str, sessions: &mut Sessions<'_>) -> Result<Seen, Failure> {
        let (owners, bound) = self.look_with(|connection| {
            table::bonds(connection, key).map_err(|error| self.explain(error))
        })?;
        Ok(Seen {
            holders: owners
                .iter()
                .filter_map(|it| Owner::parse(it).ok())
                .collect(),
            someone_is_gone: owners.is_empty() || bound.iter().any(|it| sessions.is_gone(it)),
        })
    }

    fn status(
        &self,
        connection: &Connection,
        name: &str,
        sessions: &mut Sessions<'_>,
    ) -> Result<Status, Failure> {
        let key = format!("{}{name}", self.prefix);
        let entry = table::load(connection, &key).map_err(|error| self.explain(error))?;
        Ok(entry.status(name.into(), self.clock.now(), sessions))
    }

    /// Has `look` done in one read transaction.
    fn look_with<T>(
        &self,
        look: impl FnOnce(&Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.integrity.check()?;
        // A transaction ends when it is dropped, also by a panic, so the connection stays whole.
        let mut opened = self.connection.lock();
        let connection = match &mut *opened {
            Some(connection) => connection,
            none => none.insert(schema::open_reader(&self.place.database, self.limit)?),
        };
        let transaction = connection
            .transaction()
            .map_err(|error| self.explain(error))?;
        look(&transaction)
    }

    fn explain(&self, error: rusqlite::Error) -> Failure {
        failure::sql(&self.place.database, error)
    }
}

/// Lists a name with a malformed row as no lock, so that it hides no other name.
fn damaged(name: &str, failure: Failure) -> Result<Status, Failure> {
    use leasehold_core::{Holder, HolderKind};
    use rusqlite::Error::{FromSqlConversionFailure, IntegralValueOutOfRange, InvalidColumnType};
    match failure.source().as_ref().and_then(|it| it.downcast_ref()) {
        Some(
            FromSqlConversionFailure(..) | IntegralValueOutOfRange(..) | InvalidColumnType(..),
        ) => {
            let holder = Holder::foreign(HolderKind::WrongType, String::new(), None);
            Ok(Status::new(name.into(), vec![holder], Vec::new()))
        }
        _ => Err(failure),
    }
}
