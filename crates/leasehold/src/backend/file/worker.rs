//! Who writes: passes the gate, and does many calls in one transaction.

use std::{sync::Arc, time::Duration};

use rusqlite::{Connection, Transaction, TransactionBehavior};

use super::{
    super::Failure,
    batch::Batch,
    call::Call,
    gate::{Gate, Pass},
    integrity::Integrity,
    log::{self, Log},
    notifier::Notifier,
    place::Place,
    schema,
    session::Sessions,
};
use crate::clock::Clock;

/// What one open store writes with.
#[derive(Debug)]
pub(super) struct Worker {
    pub(super) place: Place,
    pub(super) gate: Gate,
    pub(super) connection: Connection,
    pub(super) log: Log,
    pub(super) clock: Clock,
    pub(super) boot: String,
    pub(super) session: Arc<str>,
    pub(super) integrity: Arc<Integrity>,
    pub(super) notifier: Arc<Notifier>,
}

/// A turn to write. The transaction ends before the gate opens.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    batch: Batch<'a>,
    pass: Pass<'a>,
}

impl Worker {
    /// A turn that has to wait for nobody, if there is one.
    pub(super) fn turn_at_once(&self) -> Option<Turn<'_>> {
        if self.log.is_due() {
            return None;
        }
        let pass = self.gate.try_pass()?;
        let mut tries = [true, false].into_iter();
        let is_wanted = || tries.next().unwrap_or_default();
        // What is wrong is found again, and told, by who waits for a turn.
        self.begin(pass, Duration::ZERO, is_wanted).ok().flatten()
    }

    /// Waits for a turn; nothing when it is not wanted any more. Nothing begins before the database
    /// is this process's, so who loses patience until then knows that nothing has happened.
    pub(super) fn turn(
        &self,
        is_wanted: impl FnMut() -> bool,
    ) -> Result<Option<Turn<'_>>, Failure> {
        self.begin(self.gate.pass()?, schema::BUSY, is_wanted)
    }

    /// Does the calls in one transaction, or tells them why it cannot; opens the gate, and then
    /// lets everybody know.
    pub(super) fn carry_out(&self, turn: Result<Turn<'_>, Failure>, calls: Vec<Call>) {
        let calls = calls.into_iter();
        let (replies, failure): (Vec<_>, _) = match turn {
            Ok(Turn { mut batch, pass }) => {
                let replies = calls.map(|it| (it.work)(Ok(&mut batch))).collect();
                let done = batch.commit();
                drop(pass);
                // Those who wait for the lock come before those who gave it up.
                (
                    replies,
                    done.map(|notifications| self.notifier.send(notifications))
                        .err(),
                )
            }
            Err(failure) => {
                let replies = calls.map(|it| (it.work)(Err(failure.clone())));
                (replies.collect(), None)
            }
        };
        for reply in replies {
            reply(failure.clone());
        }
    }

    /// Leaves no caller to wait for the disk because the log was copied.
    pub(super) fn begin_log_anew(&self) {
        if let Ok(_pass) = self.gate.pass() {
            // Otherwise one of them does wait.
            let _ = log::begin_anew(&self.connection);
        }
    }

    /// Begins a transaction, waiting for other programs by `busy` at a time.
    fn begin<'a>(
        &'a self,
        pass: Pass<'a>,
        busy: Duration,
        is_wanted: impl FnMut() -> bool,
    ) -> Result<Option<Turn<'a>>, Failure> {
        self.integrity.check_main_file()?;
        let path = &self.place.database;
        let begin = || {
            self.connection.busy_timeout(busy)?;
            self.log.prepare(&self.connection, !busy.is_zero())?;
            Transaction::new_unchecked(&self.connection, TransactionBehavior::Immediate)
        };
        let Some(begun) = pass.outlast(is_wanted, begin)? else {
            return Ok(None);
        };
        let sessions = Sessions::with_own(
            &self.place.sessions,
            &self.session,
            self.integrity.is_session_gone(),
        );
        let own = Arc::clone(&self.session);
        let batch = Batch::begin(begun, path, &self.clock, own, sessions, &self.boot)?;
        Ok(Some(Turn { batch, pass }))
    }
}
