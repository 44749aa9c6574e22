//! The workers of the long-lived client.

use std::{
    cell::OnceCell,
    panic,
    sync::{Arc, Once},
    time::Duration,
};

use leasehold::{Client, ErrorKind, Guard};
use leasehold_testkit::UnlessBusy;
use tokio::{
    runtime::{Builder, Runtime},
    time::{sleep, timeout},
};

use super::{
    history::{Hold, Incident, now},
    shared::{Role, Shared, TICK, Worker},
};

/// How long after a guard has expired its loss may be signalled on a busy machine.
const LOSS_SLACK: Duration = Duration::from_secs(2);

/// A runtime that records every panic, including those of the library's background tasks.
pub(super) fn runtime(shared: &Arc<Shared>) -> Runtime {
    thread_local!(static ROW: OnceCell<Arc<Shared>> = const { OnceCell::new() });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if let Ok(Some(shared)) = ROW.try_with(|row| row.get().cloned()) {
                let incident = (Incident::Bug, info.to_string());
                shared.history().incidents.push(incident);
            }
            previous(info);
        }));
    });
    let shared = Arc::clone(shared);
    Builder::new_multi_thread()
        .worker_threads(1)
        .on_thread_start(move || ROW.with(|row| drop(row.set(Arc::clone(&shared)))))
        .enable_all()
        .build()
        .unwrap()
}

pub(super) async fn work(shared: Arc<Shared>, worker: Worker, client: Client) {
    while !shared.is_stopping() {
        if shared.is_active(worker)
            && let Err(error) = attempt(&shared, worker, &client).await
            && error.kind() != ErrorKind::Busy
        {
            let incident = match error.kind() {
                ErrorKind::Lost => Incident::Loss,
                ErrorKind::Unavailable | ErrorKind::Ambiguous => Incident::Error,
                _ => Incident::Bug,
            };
            shared.report(worker, incident, &error.to_string());
        }
        sleep(shared.pause).await;
    }
}

async fn attempt(shared: &Shared, worker: Worker, client: &Client) -> leasehold::Result<()> {
    let lock = client.lock(worker.lock).with_ttl(shared.ttl);
    let requested = now();
    let guard = match worker.role {
        Role::Prober => lock.try_acquire().await.unless_busy()?,
        _ => Some(lock.with_wait(shared.wait()).acquire().await?),
    };
    match guard {
        Some(guard) => hold(shared, worker, guard, requested).await,
        None => Ok(()),
    }
}

async fn hold(
    shared: &Shared,
    worker: Worker,
    guard: Guard,
    requested: Duration,
) -> leasehold::Result<()> {
    let first = now();
    let lost = guard.lost_signal();
    loop {
        // Read before the check, so that a pause in between does not lengthen the hold.
        let last = now();
        if let Err(error) = guard.check() {
            if timeout(LOSS_SLACK, lost.cancelled()).await.is_err() {
                shared.report(worker, Incident::Bug, "the loss was not signalled");
            }
            return Err(error);
        }
        shared.history().record(Hold {
            worker: worker.name,
            lock: worker.lock,
            token: guard.fencing_token().get(),
            requested,
            first,
            last,
        });
        let is_done = worker.role != Role::Holder && last > first + TICK * 3;
        if is_done || shared.is_stopping() {
            return guard.release().await;
        }
        sleep(TICK).await;
    }
}
