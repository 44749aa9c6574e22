//! The transactions of `backend/etcd/steps.rs` on the simulated server, with the shipped lease pool.

use std::{sync::Arc, time::Duration};

use leasehold::backend::{
    Capabilities, Failure, Sent,
    etcd::leases::{Hook, Lease, LeaseApi, Leases, told},
    line::{Blocker, Entered, Entry, Form, New, On, Queue, Removed, Steps, Who, unique},
};
use leasehold_core::{Instant, Name, Ttl};

use super::{
    Link, Protocol, Rpc, State,
    server::{Change, name_of},
};

/// A client of the simulated etcd.
#[derive(Debug)]
pub struct Etcd {
    link: Arc<Link>,
    leases: Leases,
}

/// A put named a lease that does not exist, so its transaction did nothing.
struct LeaseGone;

impl Protocol for Etcd {
    fn capabilities() -> Capabilities {
        let mut it = super::capabilities("etcd");
        (it.detach, it.min_hold, it.reuses_keys) = (true, true, true);
        it
    }

    fn connect(link: Arc<Link>, _: Duration) -> Self {
        let leases = Leases::default();
        Self { link, leases }
    }
}

impl LeaseApi for Etcd {
    async fn grant(&self, seconds: i64) -> Result<(i64, i64), Failure> {
        let ttl = Duration::from_secs(seconds.unsigned_abs());
        let id = self.link.call(Rpc::Grant, move |it| it.grant(ttl)).await?;
        Ok((id, seconds))
    }

    async fn keep_alive(&self, ids: &[i64]) -> Result<Vec<i64>, Failure> {
        let ids = ids.to_vec();
        let request = move |state: &mut State| {
            let ttls = ids.iter().map(|&id| state.keep_alive(id));
            ttls.map(|ttl| ttl.map_or(0, |it| it.as_secs() as i64))
                .collect()
        };
        Ok(self.link.call_with_retry(Rpc::KeepAlive, request).await?.0)
    }

    async fn revoke(&self, id: i64) -> Result<(), Failure> {
        self.link.call(Rpc::Revoke, move |it| it.revoke(id)).await
    }
}

impl Steps for Etcd {
    type Session = Hook;

    const MOVES: bool = true;

    async fn session(&self, ttl: Ttl, waiting: Option<Ttl>) -> Result<Hook, Failure> {
        self.leases.hook(self, &self.link.clock, ttl, waiting).await
    }

    async fn keep(&self, sessions: &[Hook], since: Instant) -> Result<Vec<bool>, Failure> {
        self.leases
            .keep(self, &self.link.clock, sessions, Some(since))
            .await
    }

    async fn renew(&self, sessions: &[Hook], _: Instant) -> Result<Vec<bool>, Failure> {
        self.leases
            .keep(self, &self.link.clock, sessions, None)
            .await
    }

    async fn retire(&self, session: Hook) -> Result<(), Failure> {
        for lease in session.leases_to_retire() {
            self.leases.retire(self, lease.clone()).await?;
        }
        Ok(())
    }

    async fn read(&self, names: &[Name], in_full: bool) -> Result<Vec<Queue>, Failure> {
        let names = names.to_vec();
        let request = move |state: &mut State| {
            let queues = names.iter().map(|name| state.queue(name.as_str()));
            let fill = |queue| {
                if in_full {
                    with_left(state, queue)
                } else {
                    queue
                }
            };
            queues.map(fill).collect()
        };
        self.link.call(Rpc::Read, request).await
    }

    async fn enter(&self, new: &[New<Hook>], on: On<'_>) -> Result<Entered, Failure> {
        if new.len() >= 128 {
            return Err(Failure::unsupported(
                "etcd acquires at most 127 locks atomically; redis has no such limit",
            ));
        }
        if matches!(on, On::Since(seen) if is_key_taken(seen, new)) {
            return Ok(Entered::Orphaned);
        }
        let queues = self.create(new, on).await?;
        if matches!(on, On::Any) && is_key_taken(&queues, new) {
            return Ok(Entered::Orphaned);
        }
        let own = |(queue, new): (&Queue, &New<Hook>)| {
            let mut entries = queue.entries.iter();
            entries.find(|entry| entry.is_of(&new.form.owner)).cloned()
        };
        let own: Option<Vec<Entry>> = queues.iter().zip(new).map(own).collect();
        for (own, new) in own.iter().flatten().zip(new) {
            match new.session.settle(own.session) {
                Ok(None) => {}
                Ok(Some(other)) => {
                    let freed = self.leases.retire(self, other).await;
                    freed.map_err(Failure::maybe_sent)?;
                }
                Err(()) => return Ok(Entered::Orphaned),
            }
        }
        Ok(match own {
            Some(own) => Entered::In(own.into_iter().zip(queues).collect()),
            None => Entered::Out(queues),
        })
    }

    async fn write(
        &self,
        entry: &Entry,
        form: &Form,
        session: Option<&Hook>,
        source: Option<&Entry>,
    ) -> Result<Option<Entry>, Failure> {
        let (old, value, source) = (entry.clone(), form.clone(), source.cloned());
        let lease = session.map_or(entry.session, |it| it.lease().id());
        let request = move |state: &mut State| {
            if !state.is_unchanged(&old) || source.is_some_and(|it| !state.is_unchanged(&it)) {
                return Ok(None);
            }
            state.lease(lease).ok_or(LeaseGone)?;
            state.put(&[(name_of(&old.key), &old.key, &value, lease)]);
            Ok(Some(state.revision))
        };
        match self.link.call_with_retry(Rpc::Write, request).await? {
            (Err(LeaseGone), true) => Err(Failure::no_answer("etcd did not answer")),
            (Err(LeaseGone), false) => {
                session.inspect(|it| it.lease().end());
                Ok(None)
            }
            (Ok(version), _) => Ok(version.map(|version| Entry {
                mode: form.mode,
                version,
                session: lease,
                who: Who::Ours(form.clone()),
                left: None,
                ..entry.clone()
            })),
        }
    }

    async fn remove(&self, entry: &Entry, if_unchanged: bool) -> Result<Removed, Failure> {
        let waited = entry.form().is_some_and(|form| form.since.is_none());
        let entry = entry.clone();
        let request = move |state: &mut State| {
            let was_there = (!if_unchanged || state.is_unchanged(&entry)) && state.delete(&entry);
            let mut head = state.queue(name_of(&entry.key));
            head.entries.truncate(1);
            (was_there, (was_there && waited).then_some(head))
        };
        let ((was_there, then), repeated) = self.link.call_with_retry(Rpc::Delete, request).await?;
        Ok(Removed {
            was_there: was_there || (repeated && !if_unchanged),
            then,
        })
    }

    async fn check(&self, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let entries = entries.to_vec();
        let request =
            move |state: &mut State| entries.iter().map(|it| state.is_unchanged(it)).collect();
        self.link.call(Rpc::Check, request).await
    }

    async fn find(&self, name: &Name) -> Result<Queue, Failure> {
        Ok(self
            .read(std::slice::from_ref(name), false)
            .await?
            .remove(0))
    }

    /// etcd loses an event only with its stream. The watch then begins anew, and checks the gap.
    async fn watch(&self, name: &Name, blocker: &Blocker) {
        let matches = |change: &Change| match &blocker.entries[..] {
            [entry] => change.key == entry.key && (blocker.writes || !change.is_put),
            _ => change.name == name.as_str() && !change.is_put,
        };
        loop {
            let Ok(began) = self.link.call(Rpc::Watch, |it| it.revision).await else {
                self.link.reconnect().await;
                continue;
            };
            if began > blocker.revision {
                let there = self.check(&blocker.entries).await;
                if !there.is_ok_and(|there| !there.contains(&false)) {
                    return;
                }
            }
            if self.link.event(name.as_str(), began, matches).await {
                return;
            }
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
            (queues.map(|it| with_left(state, it)).collect(), None)
        };
        self.link.call(Rpc::Read, request).await
    }
}

impl Etcd {
    /// Sends the transaction that may create the keys, and returns their queues after it.
    async fn create(&self, new: &[New<Hook>], on: On<'_>) -> Result<Vec<Queue>, Failure> {
        let since = Some(self.link.clock.wall_micros());
        let put = |(at, new): (usize, &New<Hook>)| Put {
            name: new.name.to_string(),
            key: format!("{}/{}", new.name, unique(&new.form.owner)),
            seen: match on {
                On::Since(seen) => seen[at].clone(),
                On::Free | On::Any => Queue::default(),
            },
            holding: (
                Form {
                    since,
                    ..new.form.clone()
                },
                new.session.whole.id(),
            ),
            waiting: matches!(on, On::Any).then(|| (new.form.clone(), new.session.waiting().id())),
        };
        let puts: Vec<Put> = new.iter().enumerate().map(put).collect();
        let request = move |state: &mut State| create(state, &puts);
        let answer = self.link.call_with_retry(Rpc::Create, request).await;
        let leases = || new.iter().flat_map(|new| new.session.leases());
        if answer
            .as_ref()
            .map_or_else(|it| it.sent() == Sent::Maybe, |it| it.1)
        {
            leases().for_each(Lease::taint);
        }
        match answer? {
            (Ok(queues), _) => Ok(queues),
            (Err(LeaseGone), true) => Err(Failure::no_answer("etcd did not answer")),
            (Err(LeaseGone), false) => {
                leases().for_each(Lease::end);
                Err(Failure::unavailable("the lease has expired"))
            }
        }
    }
}

/// One key of a transaction that creates keys.
#[derive(Clone)]
struct Put {
    name: String,
    key: String,
    /// No key may have been created since.
    seen: Queue,
    /// The value and lease if none was.
    holding: (Form, i64),
    /// Those for joining the queue otherwise.
    waiting: Option<(Form, i64)>,
}

fn create(state: &mut State, puts: &[Put]) -> Result<Vec<Queue>, LeaseGone> {
    let is_first = puts.iter().all(|put| {
        let entries = state.queue(&put.name).entries;
        entries.iter().all(|it| it.created <= put.seen.revision)
    });
    let mut keys = Vec::new();
    for put in puts {
        let waiting = put
            .waiting
            .as_ref()
            .filter(|_| state.get(&put.key).is_none());
        if let Some((form, lease)) = is_first.then_some(&put.holding).or(waiting) {
            state.lease(*lease).ok_or(LeaseGone)?;
            keys.push((put.name.as_str(), put.key.as_str(), form, *lease));
        }
    }
    if !keys.is_empty() {
        state.put(&keys);
    }
    let after = |put: &Put| {
        let mut queue = state.queue(&put.name);
        if is_first {
            // This branch reads nothing: the client adds its key to what it had seen.
            queue.entries.clone_from(&put.seen.entries);
            queue.entries.extend(state.get(&put.key).cloned());
        }
        queue
    };
    Ok(puts.iter().map(after).collect())
}

fn is_key_taken(queues: &[Queue], new: &[New<Hook>]) -> bool {
    queues.iter().zip(new).any(|(queue, new)| {
        let owner = &new.form.owner;
        let is_rival = |it: &Entry| it.unique.as_deref() == Some(unique(owner)) && !it.is_of(owner);
        queue.entries.iter().any(is_rival)
    })
}

/// Adds each lease's remaining time, which etcd tells in whole seconds.
fn with_left(state: &State, mut queue: Queue) -> Queue {
    for entry in &mut queue.entries {
        let (ttl, left) = state.lease(entry.session).unwrap();
        let left = Duration::from_secs(left.as_secs() + 1).min(ttl);
        entry.left = entry.form().map(|form| told(left, form.ttl));
    }
    queue
}
