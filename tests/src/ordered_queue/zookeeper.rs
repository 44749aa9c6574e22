//! ZooKeeper's sessions and requests on the simulated server.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold::backend::{
    Capabilities, Event, Failure, Sent,
    ordered_queue::{self, OrderedQueue, Session as _},
    zookeeper::{
        self,
        transport::{self, Nodes, Reply, Requests, Transport, decode},
    },
};
use leasehold_core::Ttl;
use tokio::{sync::Mutex, time::sleep};
use zookeeper_client::{Error, MultiReadResult, MultiWriteResult, Stat};

use super::{Link, Protocol, Rpc, State, server::Change};

/// A client of the simulated ZooKeeper.
pub type ZooKeeper = Nodes<Sessions>;

/// Opens a session when there is none.
#[derive(Debug)]
pub struct Sessions {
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
        zookeeper::capabilities()
    }

    fn connect(link: Arc<Link>, timeout: Duration) -> Arc<OrderedQueue<Self>> {
        let config = zookeeper::Config::from_url("zookeeper://simulated").unwrap();
        let (clock, current) = (link.clock.clone(), Mutex::default());
        let sessions = Sessions {
            link,
            timeout,
            current,
        };
        transport::start(Arc::new(sessions), &config, clock).unwrap()
    }
}

impl ordered_queue::Session for Session {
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
    fn call<T: Send + 'static>(
        &self,
        rpc: Rpc,
        request: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static,
    ) -> impl Reply<T> {
        let id = self.id;
        let request = move |state: &mut State| state.keep_alive(id).map(|_| request(state));
        let reply = self.link.call_in_order(rpc, request);
        async {
            let result = reply.await.map_err(|it| match it.sent() {
                Sent::No => Error::Throttled,
                _ => Error::ConnectionLoss,
            })?;
            if result.is_none() && !self.is_over.swap(true, Ordering::Relaxed) {
                self.link.notify(Event::SessionLost);
            }
            result.unwrap_or(Err(Error::SessionExpired))
        }
    }

    /// Sends heartbeats until the session expires, or closes it with its handle.
    async fn run(self) {
        let heartbeats = async {
            while !self.is_over() {
                sleep(self.timeout.get() / 3).await;
                while self.exists("/").await.is_err() && !self.is_over() {
                    self.link.reconnect().await;
                }
            }
            self.link.reconnect().await;
        };
        let (id, link) = (self.id, &self.link);
        tokio::select! { biased;
            () = link.closed() => drop(link.call_in_order(Rpc::Revoke, move |it| it.revoke(id)).await),
            () = heartbeats => {}
        }
    }
}

impl Transport for Sessions {
    type Session = Session;

    async fn current(&self) -> Result<Session, Failure> {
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

impl Requests for Session {
    fn timeout(&self) -> Ttl {
        self.timeout
    }

    fn exists(&self, _: &str) -> impl Reply<Option<Stat>> {
        self.call(Rpc::KeepAlive, |_| Ok(None))
    }

    fn sync(&self, _: &str) -> impl Reply<()> {
        self.call(Rpc::Read, |_| Ok(()))
    }

    fn list(&self, path: &str) -> impl Reply<Vec<String>> {
        let path = path.to_owned();
        self.call(Rpc::Read, move |it| Ok(children(it, &path)))
    }

    fn list_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>> {
        let paths = paths.to_vec();
        self.call(Rpc::Read, move |state| {
            let lists = paths.iter().map(|path| children(state, path));
            Ok(lists
                .map(|children| MultiReadResult::Children { children })
                .collect())
        })
    }

    fn get_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>> {
        let paths = paths.to_vec();
        self.call(Rpc::Check, move |state| {
            let results = paths.iter().map(|path| match get(state, path) {
                Ok((data, stat)) => MultiReadResult::Data { data, stat },
                Err(err) => MultiReadResult::Error { err },
            });
            Ok(results.collect())
        })
    }

    async fn get_and_watch(&self, path: &str) -> Result<(Vec<u8>, Stat, impl Future), Error> {
        let (node, name) = (path.to_owned(), name_of(path));
        let request = move |it: &mut State| Ok((get(it, &node)?, it.revision));
        let ((data, stat), began) = self.call(Rpc::Watch, request).await?;
        let event = async move { self.link.event(&name, began, |it| it.key == path).await };
        Ok((data, stat, event))
    }

    async fn list_and_watch(&self, path: &str) -> Result<(Vec<String>, impl Future), Error> {
        let (parent, name) = (path.to_owned(), name_of(path));
        let request = move |it: &mut State| Ok((children(it, &parent), it.revision));
        let (children, began) = self.call(Rpc::Watch, request).await?;
        let old = children.clone();
        let matches = move |it: &Change| {
            child(path, &it.key).is_some_and(|node| !it.is_put || !old.contains(&node))
        };
        Ok((children, async move {
            self.link.event(&name, began, matches).await
        }))
    }

    fn create<'a>(&'a self, stem: &'a str, data: &[u8]) -> impl Reply<(String, Stat)> {
        let (nodes, id) = ([(stem.to_owned(), data.to_vec())], self.id);
        self.call(Rpc::Create, move |it| Ok(create(it, &nodes, id)?.remove(0)))
    }

    fn create_all(&self, nodes: &[(String, Vec<u8>)]) -> impl Reply<Vec<MultiWriteResult>> {
        let (nodes, id) = (nodes.to_vec(), self.id);
        self.call(Rpc::Create, move |state| {
            let created = create(state, &nodes, id)?.into_iter();
            Ok(created
                .map(|(path, stat)| MultiWriteResult::Create { path, stat })
                .collect())
        })
    }

    fn create_containers<'a>(&'a self, path: &'a str) -> impl Reply<(), Failure> {
        let name = name_of(path);
        self.link
            .call_in_order(Rpc::Create, |it| it.create_container(name))
    }

    fn set(
        &self,
        node: (&str, i32),
        data: &[u8],
        check: Option<(&str, i32)>,
    ) -> impl Reply<Vec<MultiWriteResult>> {
        let (path, data) = (node.0.to_owned(), data.to_vec());
        let checks = Vec::from_iter(
            check
                .into_iter()
                .chain([node])
                .map(|it| (it.0.to_owned(), it.1)),
        );
        self.call(Rpc::Write, move |state| {
            for (path, version) in checks {
                if get(state, &path)?.1.version != version {
                    return Err(Error::BadVersion);
                }
            }
            let owner = get(state, &path)?.1.ephemeral_owner;
            state.put(&name_of(&path), &path, &data, owner);
            let stat = get(state, &path)?.1;
            Ok(vec![MultiWriteResult::SetData { stat }])
        })
    }

    fn delete(&self, path: &str) -> impl Reply<()> {
        let path = path.to_owned();
        self.call(Rpc::Delete, move |it| {
            it.remove(&path).then_some(()).ok_or(Error::NoNode)
        })
    }
}

fn create(
    state: &mut State,
    nodes: &[(String, Vec<u8>)],
    session: i64,
) -> Result<Vec<(String, Stat)>, Error> {
    if !nodes.iter().all(|it| state.has_container(&name_of(&it.0))) {
        return Err(Error::NoNode);
    }
    let number = state.revision;
    let create = |(stem, data): &(String, Vec<u8>)| {
        let path = format!("{stem}{number:010}");
        state.put(&name_of(stem), &path, data, session);
        get(state, &path).map(|it| (path, it.1))
    };
    nodes.iter().map(create).collect()
}

fn get(state: &State, path: &str) -> Result<(Vec<u8>, Stat), Error> {
    let key = state.get(path).ok_or(Error::NoNode)?;
    state.count_read();
    let stat = Stat {
        czxid: key.entry.created,
        mzxid: key.entry.version,
        version: key.rewrites,
        ephemeral_owner: key.entry.session,
        pzxid: 0,
        ctime: 0,
        mtime: 0,
        cversion: 0,
        aversion: 0,
        data_length: 0,
        num_children: 0,
    };
    Ok((key.value.clone(), stat))
}

/// Not in the order of their creation, as on a real server.
fn children(state: &State, parent: &str) -> Vec<String> {
    let children = state
        .keys
        .iter()
        .filter_map(|it| child(parent, &it.entry.key))
        .inspect(|_| state.count_read());
    BTreeSet::from_iter(children).into_iter().collect()
}

/// The child of `parent` that `path` is, or is below.
fn child(parent: &str, path: &str) -> Option<String> {
    let below = path.strip_prefix(parent)?.strip_prefix('/')?;
    below.split('/').next().map(Into::into)
}

/// The lock name in a path `/locks/NAME` or `/locks/NAME/NODE`.
fn name_of(path: &str) -> String {
    decode(&child("/locks", path).unwrap()).unwrap()
}
