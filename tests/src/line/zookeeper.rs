//! The requests of `backend/zookeeper/steps.rs` on the simulated server: sessions, ordered
//! requests, and waiters' nodes that are listed but not read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::backend::{
    Capabilities, Event, Failure,
    line::{
        self, Blocker, Entered, Entry, Form, New, On, Queue, Removed, Session as _, Steps, Who,
    },
};
use leasehold_core::{Instant, Mode, Name, Ttl};
use tokio::{sync::Mutex, time::sleep};

use super::{
    Link, Protocol, Rpc, State,
    server::{Change, name_of},
};

/// A client of the simulated ZooKeeper.
#[derive(Debug)]
pub struct ZooKeeper {
    link: Arc<Link>,
    timeout: Duration,
    current: Mutex<Option<Session>>,
}

/// A session.
#[derive(Clone, Debug)]
pub struct Session {
    id: i64,
    timeout: Ttl,
    link: Arc<Link>,
    is_over: Arc<AtomicBool>,
}

impl Protocol for ZooKeeper {
    fn capabilities() -> Capabilities {
        super::capabilities("zookeeper")
    }

    fn connect(link: Arc<Link>, timeout: Duration) -> Self {
        Self {
            link,
            timeout,
            current: Mutex::default(),
        }
    }
}

impl line::Session for Session {
    fn id(&self) -> i64 {
        self.id
    }

    fn in_effect(&self, ttl: Ttl) -> Ttl {
        ttl.min(self.timeout)
    }

    fn serves(&self, _: Ttl) -> bool {
        true
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

impl Session {
    /// Sends a request, which also keeps the session alive.
    async fn call<T: Send + 'static>(
        &self,
        rpc: Rpc,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let id = self.id;
        let request = move |state: &mut State| state.keep_alive(id).map(|_| request(state));
        let result = self.link.call_in_order(rpc, request).await?;
        if result.is_none() && !self.is_over.swap(true, Ordering::Relaxed) {
            self.link.notify(Event::SessionLost);
        }
        result.ok_or_else(|| Failure::unavailable("the session has expired"))
    }

    /// Sends heartbeats until the session expires, or closes it with its handle.
    async fn run(self) {
        let heartbeats = async {
            while !self.is_over() {
                sleep(self.timeout.get() / 3).await;
                while self.call(Rpc::KeepAlive, |_| ()).await.is_err() && !self.is_over() {
                    self.link.reconnect().await;
                }
            }
            self.link.reconnect().await;
        };
        let id = self.id;
        tokio::select! { biased;
            () = self.link.closed() => drop(self.call(Rpc::Revoke, move |it| it.revoke(id)).await),
            () = heartbeats => {}
        }
    }
}

impl ZooKeeper {
    async fn session(&self) -> Result<Session, Failure> {
        let mut current = self.current.lock().await;
        if let Some(session) = current.clone().filter(|it| !it.is_over()) {
            return Ok(session);
        }
        let timeout = self.timeout;
        let session = Session {
            id: self
                .link
                .call(Rpc::Grant, move |it| it.grant(timeout))
                .await?,
            timeout: Ttl::clamped(timeout),
            link: Arc::clone(&self.link),
            is_over: Arc::default(),
        };
        tokio::spawn(session.clone().run());
        Ok(current.insert(session).clone())
    }
}

impl Steps for ZooKeeper {
    type Session = Session;

    const MOVES: bool = false;

    async fn session(&self, _: Ttl, _: Option<Ttl>) -> Result<Session, Failure> {
        self.session().await
    }

    async fn keep(&self, sessions: &[Session], _: Instant) -> Result<Vec<bool>, Failure> {
        for same in sessions.chunk_by(|a, b| a.id == b.id) {
            if !same[0].is_over()
                && let Err(failure) = same[0].call(Rpc::KeepAlive, |_| ()).await
                && !same[0].is_over()
            {
                return Err(failure);
            }
        }
        Ok(sessions.iter().map(|it| !it.is_over()).collect())
    }

    async fn retire(&self, _: Session) -> Result<(), Failure> {
        Ok(())
    }

    async fn read(&self, names: &[Name], in_full: bool) -> Result<Vec<Queue>, Failure> {
        let names = names.to_vec();
        let request = move |state: &mut State| {
            let queues = names.iter().map(|name| state.queue(name.as_str()));
            queues.map(|it| listed(it, |_| in_full)).collect()
        };
        self.session().await?.call(Rpc::Read, request).await
    }

    async fn enter(&self, new: &[New<Session>], on: On<'_>) -> Result<Entered, Failure> {
        let session = &new[0].session;
        if let [new] = new
            && new.again
        {
            let name = new.name.clone();
            let queue = session.call(Rpc::Read, move |it| it.queue(name.as_str()));
            let queue = listed(queue.await?, |_| true);
            let is_own = |it: &&Entry| it.is_of(&new.form.owner) && it.session == session.id;
            if let Some(own) = queue.entries.iter().find(is_own).cloned() {
                return Ok(Entered::In(vec![(own, queue)]));
            }
        }
        if let On::Free = on {
            let names: Vec<Name> = new.iter().map(|new| new.name.clone()).collect();
            let queues = self.read(&names, false).await?;
            if queues.iter().any(|queue| !queue.entries.is_empty()) {
                return Ok(Entered::Out(queues));
            }
        }
        let (id, timeout) = (session.id, Some(session.timeout));
        let node = |new: &New<Session>| {
            let mut form = new.form.clone();
            form.session = timeout;
            (new.name.to_string(), form)
        };
        let nodes: Vec<(String, Form)> = new.iter().map(node).collect();
        let request = move |state: &mut State| {
            let create = |(name, form): &(String, Form)| {
                let key = format!("{name}/{}", state.revision);
                state.put(&[(name, &key, form, id)]);
                let queue = listed(state.queue(name), |it| it.key == key);
                (queue.entries.last().unwrap().clone(), queue)
            };
            Entered::In(nodes.iter().map(create).collect())
        };
        session.call(Rpc::Create, request).await
    }

    async fn write(
        &self,
        entry: &Entry,
        form: &Form,
        session: Option<&Session>,
        source: Option<&Entry>,
    ) -> Result<Option<Entry>, Failure> {
        let (old, form, source) = (entry.clone(), form.clone(), source.cloned());
        let request = move |state: &mut State| {
            let is_same =
                state.is_unchanged(&old) && source.is_none_or(|it| state.is_unchanged(&it));
            is_same.then(|| {
                state.put(&[(name_of(&old.key), &old.key, &form, old.session)]);
                state.get(&old.key).unwrap().clone()
            })
        };
        session.unwrap().call(Rpc::Write, request).await
    }

    async fn remove(&self, entry: &Entry, _: bool) -> Result<Removed, Failure> {
        let entry = entry.clone();
        let request = move |state: &mut State| Removed {
            was_there: state.delete(&entry),
            then: None,
        };
        self.session().await?.call(Rpc::Delete, request).await
    }

    async fn check(&self, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let entries = entries.to_vec();
        let request =
            move |state: &mut State| entries.iter().map(|it| is_as_seen(state, it)).collect();
        self.session().await?.call(Rpc::Check, request).await
    }

    async fn find(&self, name: &Name) -> Result<Queue, Failure> {
        Ok(self
            .read(std::slice::from_ref(name), false)
            .await?
            .remove(0))
    }

    async fn watch(&self, name: &Name, blocker: &Blocker) {
        let entries = blocker.entries.clone();
        let request = move |state: &mut State| {
            let is_same = match &entries[..] {
                [entry] => is_as_seen(state, entry),
                several => several.iter().all(|it| state.get(&it.key).is_some()),
            };
            is_same.then_some(state.revision)
        };
        let matches = |change: &Change| match &blocker.entries[..] {
            [entry] => change.key == entry.key,
            _ => change.name == name.as_str(),
        };
        match async { self.session().await?.call(Rpc::Watch, request).await }.await {
            Ok(Some(began)) => drop(self.link.event(name.as_str(), began, matches).await),
            Ok(None) => {}
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }

    async fn list(
        &self,
        prefix: &str,
        _: Option<&str>,
    ) -> Result<(Vec<Queue>, Option<String>), Failure> {
        let prefix = prefix.to_owned();
        let request = move |state: &mut State| {
            let queues = state.queues(&prefix).into_iter();
            (queues.map(|it| listed(it, |_| true)).collect(), None)
        };
        self.session().await?.call(Rpc::Read, request).await
    }
}

/// The queue as a client sees it that reads the holders' nodes, and those that are `wanted`.
fn listed(mut queue: Queue, wanted: impl Fn(&Entry) -> bool) -> Queue {
    let holders = queue.holders();
    for (at, entry) in queue.entries.iter_mut().enumerate() {
        if at < holders || wanted(entry) {
            entry.left = entry.form().and_then(|form| Some(form.session?.get()));
        } else {
            (entry.created, entry.version, entry.session) = (0, 0, 0);
            entry.who = Who::Unread;
        }
    }
    queue.revision = 0;
    queue
}

/// Whether nothing was written since `seen`. A node that was unread had never been written.
fn is_as_seen(state: &State, seen: &Entry) -> bool {
    if seen.who != Who::Unread {
        return state.is_unchanged(seen);
    }
    let form = state.get(&seen.key).and_then(Entry::form);
    form.is_some_and(|it| it.phase.is_none() && (it.mode != Mode::Read || seen.mode == Mode::Read))
}
