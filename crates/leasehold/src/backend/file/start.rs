//! The opening of a store: everything under the gate, on the thread that will write to it.

use std::{sync::Arc, thread, time::Duration};

use rusqlite::{Transaction, TransactionBehavior};
use tokio::sync::{mpsc, oneshot};

use super::{
    super::Failure,
    batch::Batch,
    boot,
    call::Call,
    config::Config,
    gate::{Gate, Pass},
    inspect::Reader,
    integrity::{self, Integrity},
    log::Log,
    notifier::Notifier,
    place::Place,
    schema,
    session::{self, Session, Sessions},
    worker::Worker,
    write_queue::WriteQueue,
};

/// What the opened store's handle needs of it.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) write_queue: Arc<WriteQueue>,
    pub(super) session: Arc<Session>,
    pub(super) integrity: Arc<Integrity>,
    pub(super) notifier: Arc<Notifier>,
    pub(super) reader: Arc<Reader>,
}

/// The life of the writing thread: opens the store, says so, and serves `calls`.
pub(super) fn run(
    config: &Config,
    place: Place,
    calls: mpsc::Receiver<Call>,
    opened: oneshot::Sender<Result<Opened, Failure>>,
) {
    match open(config, place, calls, &opened) {
        Ok(Some(handle)) => {
            let write_queue = Arc::clone(&handle.write_queue);
            // If nobody waits any more, the handle comes back here and its session ends.
            if let Err(Ok(handle)) = opened.send(Ok(handle)) {
                handle.notifier.close();
                return;
            }
            write_queue.keep();
        }
        Ok(None) => {}
        Err(failure) => drop(opened.send(Err(failure))),
    }
}

fn open(
    config: &Config,
    place: Place,
    calls: mpsc::Receiver<Call>,
    opened: &oneshot::Sender<Result<Opened, Failure>>,
) -> Result<Option<Opened>, Failure> {
    boot::check_time_namespace()?;
    let boot = config.boot.clone().map_or_else(boot::id, Ok)?;
    let gate = Gate::open(&place, config)?;
    let is_wanted = || !opened.is_closed();
    let pass = enter(&gate, &place, config.connect_limit / 2, is_wanted)?;
    let Some(connection) = schema::open(&place, &boot, &pass, is_wanted)? else {
        return Ok(None);
    };
    let begin = || Transaction::new_unchecked(&connection, TransactionBehavior::Immediate);
    let Some(transaction) = pass.outlast(is_wanted, begin)? else {
        return Ok(None);
    };
    boot::begin(&transaction, &place, &boot, &config.clock, gate.last_used)?;
    let path = &place.database;
    let session = Arc::new(Session::begin(
        &place.sessions,
        &place.rights,
        &config.random,
    )?);
    let integrity = Arc::new(Integrity::record(&place, &session)?);
    let reader = Arc::new(Reader::new(Arc::clone(&integrity), &place, config));
    let notifier = Notifier::open(
        &place,
        session.id(),
        config,
        Arc::clone(&reader),
        Arc::clone(&integrity),
    )?;
    session::sweep(&place.sessions);
    let sessions = Sessions::new(&place.sessions);
    let own = Arc::clone(session.id());
    let notifications = Batch::begin(transaction, path, &config.clock, own, sessions, &boot)
        .and_then(|mut batch| {
            batch.sweep()?;
            let notifications = batch.commit()?;
            pass.forget_earlier_boot().map(|()| notifications)
        })
        .inspect_err(|_| notifier.close())?;
    drop(pass);
    notifier.send(notifications);
    let worker = Worker {
        gate: gate.belongs_to_this_boot(),
        connection,
        log: Log::default(),
        clock: config.clock.clone(),
        boot,
        session: Arc::clone(session.id()),
        integrity: Arc::clone(&integrity),
        notifier: Arc::clone(&notifier),
        place,
    };
    Ok(Some(Opened {
        write_queue: Arc::new(WriteQueue::new(worker, calls)),
        session,
        integrity,
        notifier,
        reader,
    }))
}

/// Passes the gate once no session uses replaced files any more, waiting up to `limit` for that.
fn enter<'a>(
    gate: &'a Gate,
    place: &Place,
    mut limit: Duration,
    is_wanted: impl Fn() -> bool,
) -> Result<Pass<'a>, Failure> {
    const PAUSE: Duration = Duration::from_millis(100);
    loop {
        let pass = gate.pass()?;
        match integrity::admit(place) {
            Err(_) if limit >= PAUSE && is_wanted() => drop(pass),
            admitted => return admitted.map(|()| pass),
        }
        thread::park_timeout(PAUSE);
        limit -= PAUSE;
    }
}
