//! The operations of an ordered queue, as requests to ZooKeeper.

use std::{sync::Arc, time::Duration};

use leasehold_core::{Instant, Name, Ttl};
use zookeeper_client::{Error, MultiWriteResult};

use super::{
    failure::{from_error, is_no_auth, protocol},
    inspect,
    keys::{Layout, Tree, stem},
    read::{self, Draft, Seen},
    transport::{Requests, Transport},
};
use crate::{
    backend::{
        CallContext, Cursor, Failure,
        ordered_queue::{
            Blocker, Entered, Entry, EntryValue, New, On, Queue, QueueStore, Removed, Session as _,
            Who, unique,
        },
    },
    clock::Clock,
};

/// How often a name's node may vanish between being made and being used: containers are removed
/// when they are empty.
const TRIES: u32 = 5;

/// How soon a watch that could not be set is tried again.
const AGAIN: Duration = Duration::from_millis(200);

/// The nodes of a ZooKeeper.
#[derive(Debug)]
pub struct Nodes<T> {
    pub(super) sessions: Arc<T>,
    pub(super) tree: Tree,
    pub(super) layout: Layout,
    pub(super) clock: Clock,
}

impl<T: Transport> QueueStore for Nodes<T> {
    type Session = T::Session;

    const MOVES: bool = false;

    /// The paths of another client leave out the chroot.
    fn prefix_for<'a>(&'a self, name: &'a Name) -> &'a str {
        let root = self.tree.root();
        let name = name.as_str();
        let mut tails = root.match_indices('/').map(|(at, _)| &root[at..]);
        let is_parent = |tail: &&str| {
            name.strip_prefix(tail)
                .is_some_and(|it| it.starts_with('/'))
        };
        tails
            .find(is_parent)
            .map_or("", |tail| &name[..=tail.len()])
    }

    async fn session(
        &self,
        _: &CallContext,
        _: Ttl,
        _: Option<Ttl>,
    ) -> Result<T::Session, Failure> {
        self.sessions.current().await
    }

    /// The client keeps its session alive by itself. That it lived when it was asked shows in an
    /// answer on that very session.
    async fn keep(
        &self,
        _: &CallContext,
        sessions: &[T::Session],
        _: Instant,
    ) -> Result<Vec<bool>, Failure> {
        let mut kept: Vec<bool> = Vec::with_capacity(sessions.len());
        for (at, session) in sessions.iter().enumerate() {
            let before = sessions[..at]
                .last()
                .filter(|last| last.id() == session.id());
            kept.push(match before {
                Some(_) => kept[at - 1],
                None if session.is_over() => false,
                None => match session.exists("/").await {
                    Ok(_) => {
                        session.check_window(&self.tree).await?;
                        true
                    }
                    Err(Error::SessionExpired) => false,
                    Err(error) => return Err(from_error(error)),
                },
            });
        }
        Ok(kept)
    }

    /// Requests of a session are carried out in their order, so nothing comes late.
    async fn retire(&self, _: &CallContext, _: T::Session) -> Result<(), Failure> {
        Ok(())
    }

    async fn read(
        &self,
        _: &CallContext,
        names: &[Name],
        in_full: bool,
    ) -> Result<Vec<Queue>, Failure> {
        self.authorized(|| async move {
            let session = self.sessions.current().await?;
            // Other clients' changes that were answered before this call are in.
            let sync = session.sync(self.tree.root());
            let lists = self.children(&session, names);
            let (sync, lists) = tokio::join!(sync, lists);
            sync.map_err(from_error)?;
            let drafts = names.iter().zip(lists?).map(|(name, children)| {
                Draft::new(&self.tree.node(name.as_str()), children, None, in_full)
            });
            let queues = read::queues(&session, drafts.collect()).await?;
            let queues = names.iter().zip(queues);
            Ok(queues.map(|(name, queue)| named(name, queue)).collect())
        })
        .await
    }

    async fn load(&self, _: &CallContext, entry: &Entry) -> Result<Option<Entry>, Failure> {
        self.authorized(|| async move {
            let session = self.sessions.current().await?;
            let mut seen = read::nodes(&session, std::slice::from_ref(&entry.key)).await?;
            Ok(seen.remove(0).map(|seen| {
                let mut entry = entry.clone();
                seen.put_into(&mut entry);
                entry
            }))
        })
        .await
    }

    async fn enter(
        &self,
        cx: &CallContext,
        new: &[New<T::Session>],
        on: On<'_>,
    ) -> Result<Entered, Failure> {
        self.authorized(|| async move {
            let session = &new[0].session;
            let names: Vec<Name> = new.iter().map(|new| new.name.clone()).collect();
            if let [new] = new
                && new.again
                && let Some(found) = self.left_by_the_last(new).await?
            {
                let parent = self.tree.node(new.name.as_str());
                let checked = session.check_node(&parent, &found.0).await;
                checked.map_err(Failure::maybe_sent)?;
                return Ok(Entered::In(vec![found]));
            }
            if let On::Free = on {
                let queues = self.read(cx, &names, false).await?;
                if queues.iter().any(|queue| !queue.entries.is_empty()) {
                    return Ok(Entered::Out(queues));
                }
            }
            let created = match new {
                [new] => vec![self.create(new, on).await?],
                _ => self.create_all(new).await?,
            };
            let entered = async {
                let mut entered = Vec::with_capacity(new.len());
                for (name, (entry, children)) in names.iter().zip(created.clone()) {
                    let parent = self.tree.node(name.as_str());
                    session.check_node(&parent, &entry).await?;
                    let queue =
                        read::queue(session, &parent, children, Some(&entry), false).await?;
                    entered.push((entry, named(name, queue)));
                }
                Ok(entered)
            };
            let entered: Result<_, Failure> = entered.await;
            if let Err(failure) = &entered
                && !failure.is_transient()
            {
                for (entry, _) in &created {
                    self.remove(cx, entry, false, false)
                        .await
                        .map_err(Failure::maybe_sent)?;
                }
            }
            entered.map(Entered::In).map_err(Failure::maybe_sent)
        })
        .await
    }

    async fn write(
        &self,
        _: &CallContext,
        entry: &Entry,
        value: &EntryValue,
        session: Option<&T::Session>,
        source: Option<&Entry>,
    ) -> Result<Option<Entry>, Failure> {
        self.authorized(|| async move {
            let session = session.ok_or_else(|| protocol("a node of another session"))?;
            // A server may lag: what it said is checked where writes are put in order.
            let check = source.map(versioned);
            let data = value.write();
            match session.set(versioned(entry), &data, check).await {
                Ok(mut results) => match results.pop() {
                    Some(MultiWriteResult::SetData { stat }) => Ok(Some(Entry {
                        mode: value.mode,
                        version: i64::from(stat.version),
                        who: Who::Ours(value.clone()),
                        ..entry.clone()
                    })),
                    _ => Err(protocol("unexpected response to setData")),
                },
                Err(Error::NoNode | Error::BadVersion) => Ok(None),
                Err(error) => Err(from_error(error)),
            }
        })
        .await
    }

    async fn remove(
        &self,
        _: &CallContext,
        entry: &Entry,
        _: bool,
        _: bool,
    ) -> Result<Removed, Failure> {
        self.authorized(|| async move {
            let session = self.sessions.current().await?;
            let was_there = match session.delete(&entry.key).await {
                Ok(()) => true,
                Err(Error::NoNode) => false,
                Err(error) => return Err(from_error(error)),
            };
            Ok(Removed {
                was_there,
                then: None,
            })
        })
        .await
    }

    async fn check(&self, _: &CallContext, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        self.authorized(|| async move {
            let session = self.sessions.current().await?;
            let paths: Vec<String> = entries.iter().map(|entry| entry.key.clone()).collect();
            let seen = read::nodes(&session, &paths).await?;
            let is_same = |(entry, seen): (&Entry, Option<Seen>)| {
                seen.is_some_and(|seen| seen.is_as_in(entry))
            };
            Ok(entries.iter().zip(seen).map(is_same).collect())
        })
        .await
    }

    /// Whatever is in front was there before the entry, so a server that has the entry has that
    /// too.
    async fn find(&self, _: &CallContext, name: &Name, own: &Entry) -> Result<Queue, Failure> {
        // An exclusive waiter never writes its node, so the listing says all about it.
        let known = Some(own).filter(|it| !it.mode.is_shared());
        self.authorized(|| async move {
            let session = self.sessions.current().await?;
            let parent = self.tree.node(name.as_str());
            let children = read::children_of(&session, &parent).await?;
            let queue = read::queue(&session, &parent, children, known, false);
            Ok(named(name, queue.await?))
        })
        .await
    }

    async fn watch(&self, name: &Name, blocker: &Blocker) {
        let Ok(session) = self.sessions.current().await else {
            return;
        };
        let failed = match &blocker.entries[..] {
            [entry] => match session.get_and_watch(&entry.key).await {
                Ok((data, stat, watch)) => {
                    if Seen::new(&data, stat).is_as_in(entry) {
                        watch.await;
                    }
                    false
                }
                Err(error) => error != Error::NoNode,
            },
            several => {
                let parent = self.tree.node(name.as_str());
                match session.list_and_watch(&parent).await {
                    Ok((children, watch)) => {
                        let is_there = |entry: &Entry| {
                            let node = entry.key.rsplit('/').next();
                            children.iter().any(|child| Some(child.as_str()) == node)
                        };
                        if several.iter().all(is_there) {
                            watch.await;
                        }
                        false
                    }
                    Err(_) => true,
                }
            }
        };
        if failed {
            self.clock.sleep_until(self.clock.now().after(AGAIN)).await;
        }
    }

    async fn scan(
        &self,
        _: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<(Vec<Queue>, Option<Cursor>), Failure> {
        inspect::scan(self, prefix, cursor).await
    }
}

impl<T: Transport> Nodes<T> {
    /// Runs `step`, and again with every known password if an ACL denies it.
    pub(super) async fn authorized<R: Send, F: Future<Output = Result<R, Failure>> + Send>(
        &self,
        step: impl Fn() -> F + Send + Sync,
    ) -> Result<R, Failure> {
        let denied = match step().await {
            Err(failure) if is_no_auth(&failure) => failure,
            done => return done,
        };
        if !self.sessions.current().await?.refresh_login().await {
            return Err(denied);
        }
        step().await
    }

    async fn children(
        &self,
        session: &T::Session,
        names: &[Name],
    ) -> Result<Vec<Vec<String>>, Failure> {
        let node = |name: &Name| self.tree.node(name.as_str());
        let paths: Vec<String> = names.iter().map(node).collect();
        read::children(session, &paths).await
    }

    /// The entry that an attempt without an answer created: one of this owner that hangs on this
    /// very session. One of an earlier session may still be there, and is about to go.
    async fn left_by_the_last(
        &self,
        new: &New<T::Session>,
    ) -> Result<Option<(Entry, Queue)>, Failure> {
        let session = &new.session;
        let parent = self.tree.node(new.name.as_str());
        // Another server may have taken the request than answers now.
        let children = read::children_now(session, &parent).await?;
        let owner = &new.value.owner;
        let candidates = children.iter().filter(|it| it.contains(unique(owner)));
        let candidates = Vec::from_iter(candidates.cloned());
        let candidates = read::queue(session, &parent, candidates, None, true).await?;
        let mut entries = candidates.entries.into_iter();
        let own = entries.find(|entry| entry.is_of(owner) && entry.session == new.session.id());
        let Some(own) = own else {
            return Ok(None);
        };
        let queue = read::queue(session, &parent, children, Some(&own), false).await?;
        Ok(Some((own, named(&new.name, queue))))
    }

    /// Creates the node, and lists its siblings in the same breath if they are needed.
    async fn create(
        &self,
        new: &New<T::Session>,
        on: On<'_>,
    ) -> Result<(Entry, Vec<String>), Failure> {
        let session = &new.session;
        let parent = self.tree.node(new.name.as_str());
        let stem = self.stem(&parent, new);
        let value = signed(new);
        let data = value.write();
        for attempt in 0..TRIES {
            let containers = (attempt > 0).then(|| session.create_containers(&parent));
            let create = session.create(&stem, &data);
            let list = (!matches!(on, On::Tail)).then(|| session.list(&parent));
            match create.await {
                Ok((path, stat)) => {
                    let entry = read::own(path, value, &stat);
                    let Some(list) = list else {
                        return Ok((entry, Vec::new()));
                    };
                    let children = list.await.map_err(from_error);
                    return Ok((entry, children.map_err(Failure::maybe_sent)?));
                }
                Err(Error::NoNode) => {
                    if let Some(containers) = containers {
                        containers.await?;
                    }
                }
                Err(error) => return Err(from_error(error)),
            }
        }
        Err(vanishes())
    }

    /// Creates several in one transaction, and reads them: servers leave out when they were
    /// created.
    async fn create_all(
        &self,
        new: &[New<T::Session>],
    ) -> Result<Vec<(Entry, Vec<String>)>, Failure> {
        let session = &new[0].session;
        let parents = Vec::from_iter(new.iter().map(|new| self.tree.node(new.name.as_str())));
        let node = |(new, parent)| (self.stem(parent, new), signed(new).write());
        let nodes = Vec::from_iter(new.iter().zip(parents.iter().map(String::as_str)).map(node));
        for attempt in 0..TRIES {
            let missing = parents.iter().filter(|_| attempt > 0);
            let containers = Vec::from_iter(missing.map(|it| session.create_containers(it)));
            match session.create_all(&nodes).await {
                Ok(results) => {
                    let created = self.created(session, new, results).await;
                    return created.map_err(Failure::maybe_sent);
                }
                Err(Error::NoNode) => {
                    for created in containers {
                        created.await?;
                    }
                }
                Err(error) => return Err(from_error(error)),
            }
        }
        Err(vanishes())
    }

    async fn created(
        &self,
        session: &T::Session,
        new: &[New<T::Session>],
        results: Vec<MultiWriteResult>,
    ) -> Result<Vec<(Entry, Vec<String>)>, Failure> {
        let path = |result| match result {
            MultiWriteResult::Create { path, .. } => Ok(path),
            _ => Err(protocol("unexpected response to create")),
        };
        let paths: Vec<String> = results.into_iter().map(path).collect::<Result<_, _>>()?;
        let seen = read::nodes(session, &paths).await?;
        let names: Vec<Name> = new.iter().map(|new| new.name.clone()).collect();
        let lists = self.children(session, &names).await?;
        let mut created = Vec::with_capacity(new.len());
        for (((path, seen), new), children) in paths.into_iter().zip(seen).zip(new).zip(lists) {
            let gone = || Failure::no_answer("another client deleted the new node");
            let stat = seen.ok_or_else(gone)?.stat;
            created.push((read::own(path, signed(new), &stat), children));
        }
        Ok(created)
    }

    fn stem(&self, parent: &str, new: &New<T::Session>) -> String {
        let node = stem(&new.value.owner, new.value.mode, self.layout);
        format!("{parent}/{node}")
    }
}

/// The node's data, which tells readers how long it stays if its process dies, whatever its TTL.
fn signed(new: &New<impl Requests>) -> EntryValue {
    EntryValue {
        session: Some(new.session.timeout()),
        ..new.value.clone()
    }
}

pub(super) fn named(name: &Name, mut queue: Queue) -> Queue {
    queue.name = name.as_str().into();
    queue
}

fn versioned(entry: &Entry) -> (&str, i32) {
    (&entry.key, i32::try_from(entry.version).unwrap_or_default())
}

fn vanishes() -> Failure {
    Failure::unavailable("the lock's parent node keeps being deleted")
}
