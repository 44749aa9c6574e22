//! What other processes have to tell the clients of this one.
//!
//! The server cannot tell anybody by itself, so this asks: ten times a second while somebody here
//! waits, never while the clients are idle, and else once a second. While holds are brief, waiters
//! find their grants sooner by reading the lock's row.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::{runtime::Handle, sync::Notify, task::JoinHandle};

use super::{link::Link, statement::literal};
use crate::{
    backend::{
        CallContext, ClientId, Failure,
        register::{Change, Listener, catch_panic, wire},
    },
    sync::Mutex,
    task::spawn_on,
};

/// Who listens, and how eagerly.
#[derive(Debug)]
pub(super) struct Notifications {
    state: Arc<Mutex<State>>,
    /// Ends a long pause, because a client has begun to wait.
    wake: Arc<Notify>,
    /// Clients may be made outside of it.
    runtime: Handle,
}

#[derive(Debug, Default)]
struct State {
    listeners: BTreeMap<String, Listener>,
    /// When a listener was last seen in a queue. A waiter reads its row every three seconds.
    queued: Option<Instant>,
    reader: Option<JoinHandle<()>>,
}

const EAGER: Duration = Duration::from_millis(100);
const CALM: Duration = Duration::from_secs(1);
const LAST_SIGN: Duration = Duration::from_secs(5);

/// Several processes may listen for one client, so what is read stays for a while.
const EXPIRED: &str = "SELECT id FROM leasehold_news \
    WHERE written < UTC_TIMESTAMP(6) - INTERVAL 5 SECOND ORDER BY id";
const BATCH: usize = 1000;

/// A process whose first poll ends its wait may exit before the second. One in so many cleans up
/// at once, which delays its grant.
const EARLY_CLEANERS: u64 = 16;

impl Notifications {
    /// To be called within a tokio runtime.
    pub(super) fn new() -> Self {
        Self {
            state: Arc::default(),
            wake: Arc::default(),
            runtime: Handle::current(),
        }
    }

    /// From now on reads what is meant for `client`.
    pub(super) fn listen(&self, client: &ClientId, listener: Listener, link: &Arc<Link>) {
        let mut state = self.state.lock();
        state.listeners.insert(client.to_string(), listener);
        if state.reader.is_none() {
            let reader = read_on(
                Arc::clone(&self.state),
                Arc::clone(link),
                Arc::clone(&self.wake),
            );
            state.reader = Some(spawn_on(&self.runtime, reader));
        }
    }

    /// Takes in a change that is about to be sent. Returns the statement that stores its notifications.
    pub(super) fn sending(&self, change: &Change<'_, i64>, now: Instant) -> Option<String> {
        let row = |(client, message): &(ClientId, String)| {
            let (client, message) = (literal(client.as_str()), literal(message));
            format!("({client}, UTC_TIMESTAMP(6), {message})")
        };
        let rows = Vec::from_iter(change.notifications.iter().map(row));
        self.observe(change.text, now);
        let insert = "INSERT INTO leasehold_news (client, written, message) VALUES";
        (!rows.is_empty()).then(|| format!("{insert} {}", rows.join(", ")))
    }

    /// Polls eagerly if a listener waits in `entry`, a value that is read or written.
    pub(super) fn observe(&self, entry: &str, now: Instant) {
        let Some(value) = entry
            .contains("\nwaits ")
            .then(|| wire::parse(entry))
            .flatten()
        else {
            return;
        };
        let mut state = self.state.lock();
        let mut clients = value.entry.queue.iter().map(|it| it.owner.client());
        if clients.any(|it| state.listeners.contains_key(&it.to_string())) {
            if !state.has_waiters(now) {
                self.wake.notify_one();
            }
            state.queued = Some(now);
        }
    }
}

impl State {
    fn has_waiters(&self, now: Instant) -> bool {
        self.queued.is_some_and(|it| now - it < LAST_SIGN)
    }
}

/// The reader keeps the connections open.
impl Drop for Notifications {
    fn drop(&mut self) {
        if let Some(reader) = self.state.lock().reader.take() {
            reader.abort();
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock()
}

/// Reads until the store is closed.
async fn read_on(state: Arc<Mutex<State>>, link: Arc<Link>, wake: Arc<Notify>) {
    let mut known = BTreeSet::new();
    let mut cleaned: Option<Instant> = None;
    let mut failed = false;
    loop {
        pause(&state, &link, &wake).await;
        if link.config().activity.is_idle() {
            link.rest().await;
            // The call that has ended the rest needs the connection first.
            continue;
        }
        let listeners = state.lock().listeners.clone();
        let polled = catch_panic(async {
            let has_heard = read(&link, &listeners, &mut known).await?;
            // Whoever has just heard of its turn needs the connection.
            let now = link.config().clock.now();
            let interval = if has_heard { LAST_SIGN } else { CALM - EAGER };
            let is_due = match cleaned {
                Some(last) => !known.is_empty() && now - last > interval,
                None if has_heard => link.config().random.bits().is_multiple_of(EARLY_CLEANERS),
                // A short-lived process has time for it only while it waits.
                None => !known.is_empty() || state.lock().has_waiters(now),
            };
            if is_due {
                // One that fails is not repeated with every poll.
                let before = cleaned.replace(now);
                if !clean_up(&link).await? {
                    cleaned = before;
                }
            }
            Ok(())
        });
        let polled = polled.await;
        match polled.unwrap_or_else(Err) {
            Ok(()) if std::mem::take(&mut failed) => {
                listeners.values().for_each(Listener::reconnected);
            }
            Ok(()) => {}
            Err(failure) => {
                tracing::debug!(%failure, "polling for notifications failed");
                failed = true;
            }
        }
    }
}

/// Waits until a poll is due. Without waiters, it is put off for a while if it would cost a login.
async fn pause(state: &Mutex<State>, link: &Link, wake: &Notify) {
    let clock = &link.config().clock;
    let begun = clock.now();
    let has_waiters = || lock(state).has_waiters(clock.now());
    if !has_waiters() {
        let _ = clock.within(CALM - EAGER, wake.notified()).await;
    }
    loop {
        clock.sleep_until(clock.now().after(EAGER)).await;
        if has_waiters() || !link.is_busy() || clock.now() - begun > CALM * 2 {
            return;
        }
    }
}

/// Passes on what is new, `known` being the numbers of what is not. Returns whether there was any.
async fn read(
    link: &Link,
    listeners: &BTreeMap<String, Listener>,
    known: &mut BTreeSet<i64>,
) -> Result<bool, Failure> {
    let clients: Vec<String> = listeners.keys().map(|it| literal(it)).collect();
    let select = format!(
        "SELECT id, client, message FROM leasehold_news WHERE client IN ({}) ORDER BY id",
        clients.join(", ")
    );
    let mut present = BTreeSet::new();
    let mut has_heard = false;
    let reply = link.poll(&select).await?;
    for row in reply.rows {
        let id = row.get(0)?;
        let listener = row.text(1).and_then(|it| listeners.get(it));
        if let Some((listener, message)) = listener.zip(row.text(2))
            && !known.contains(&id)
        {
            // Only the releaser learns whether a replica has acknowledged its write.
            match reply.server.semi_sync {
                Some(_) => listener.hear_doubted(message),
                None => listener.hear(message),
            }
            has_heard = true;
        }
        present.insert(id);
    }
    *known = present;
    Ok(has_heard)
}

/// Deletes a batch of expired notifications. Returns whether that was all.
async fn clean_up(link: &Link) -> Result<bool, Failure> {
    // By primary key: deleting by age would lock the whole table against every hand-off.
    let expired = link.poll(&format!("{EXPIRED} LIMIT {BATCH}")).await?.rows;
    let ids = expired
        .iter()
        .map(|it| it.get::<i64>(0).map(|id| id.to_string()));
    let ids = ids.collect::<Result<Vec<_>, _>>()?.join(", ");
    if !ids.is_empty() {
        let delete = format!("DELETE FROM leasehold_news WHERE id IN ({ids})");
        link.execute(CallContext::NORMAL, &delete).await?;
    }
    Ok(expired.len() < BATCH)
}
