//! What one connection knows of its server's grace period.
//!
//! A server that has crashed or was promoted may lack locks whose holders are still working. So for a
//! few seconds after its first use, clients acquire nothing there, and the holders write their locks
//! again. Each client obeys by itself, by the [`Epoch`] that all of them read from one key.
//!
//! The invariant is that a connection sends no write before it knows the epoch. Otherwise its first
//! acquire could take a lock that a holder is about to reclaim.

use std::{
    borrow::Borrow,
    collections::HashMap,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, Reclaim};
use tokio::sync::watch;

use super::{Process, Recovery, epoch::Epoch};
use crate::{
    backend::{
        Event,
        redis::{
            config::Config,
            connection::{Connection, Fault, ServerInfo},
            keys::Keys,
            push::Router,
            script::{Call, RECLAIM},
            wire,
        },
    },
    sync::Mutex,
};

/// The state of one connection. A new connection starts afresh, because it may lead to a new process.
#[derive(Debug)]
pub(in crate::backend::redis) struct Grace {
    pub(super) config: Config,
    router: Arc<Router>,
    state: Mutex<State>,
    /// The epoch was read outside a period. Writes then read neither the state nor the clock.
    is_over: AtomicBool,
    /// The server lacked an acquire script when it was last asked.
    pub(super) lacks_scripts: AtomicBool,
    /// The server stayed cold when it was sent the mark of a period.
    pub(super) lacks_mark: AtomicBool,
    /// The server hides its script cache or refuses the epoch, so this connection can miss a period.
    pub(super) is_blind: AtomicBool,
    /// See [`Process::heard`].
    heard: Arc<AtomicU64>,
    /// The server may have forgotten releases, and they have not been repeated since.
    pub(super) is_rolled_back: watch::Sender<bool>,
    /// For each owner, a channel with one receiver for each request in flight that may reclaim its lease.
    ///
    /// A release waits until there is no receiver, because a reclaim that arrived after it would bring
    /// the lock back. A mutex would do that too, but a busy caller could keep it and delay a renewal.
    pub(super) reclaiming: Mutex<HashMap<Owner, watch::Sender<()>>>,
}

#[derive(Debug, Default)]
struct State {
    knowledge: Knowledge,
    /// The last period that this connection has met. It may have ended.
    period: Option<Arc<Period>>,
    /// The run id of the process, unless that has yet to be told of its predecessor.
    run: Option<String>,
}

/// What a connection has last learned of the epoch.
#[derive(Clone, Debug, Default)]
pub(super) enum Knowledge {
    #[default]
    Unknown,
    /// The server cannot keep one, and so has no period.
    Refused,
    Read(Epoch),
}

/// One grace period.
#[derive(Debug)]
pub(super) struct Period {
    epoch: Epoch,
    pub(super) end: Instant,
    is_logged: AtomicBool,
}

impl Period {
    /// `call` in a form that grants nothing. An acquire is refused, and a release serves no waiter.
    pub(super) fn admit(&self, call: &Call) -> Result<Call, Fault> {
        match call.is_acquire() {
            true => Err(self.refuse()),
            false => Ok(call.clone().quiet()),
        }
    }

    /// The answer to an acquire.
    pub(super) fn refuse(&self) -> Fault {
        if !self.is_logged.swap(true, Relaxed) {
            tracing::warn!(
                parent: None,
                "locks pause briefly on a new, restarted or promoted server, so that holders can \
                 restore theirs"
            );
        }
        Fault::InGrace(self.end)
    }
}

impl Grace {
    /// For a new connection to `server`.
    pub(in crate::backend::redis) fn new(
        config: &Config,
        router: &Arc<Router>,
        server: &ServerInfo,
    ) -> Self {
        let now = config.clock.now();
        let sighting = &server.sighting;
        let mut this = Self {
            config: config.clone(),
            router: Arc::clone(router),
            state: Mutex::default(),
            is_over: AtomicBool::new(router.recovery.is_none()),
            lacks_scripts: AtomicBool::new(sighting.cache.lacks_scripts),
            lacks_mark: AtomicBool::new(false),
            is_blind: AtomicBool::new(!sighting.cache.is_told),
            heard: Arc::default(),
            is_rolled_back: watch::Sender::new(false),
            reclaiming: Mutex::default(),
        };
        let Some(recovery) = &router.recovery else {
            return this;
        };
        let run = server.run.as_deref();
        let is_successor = run.is_some_and(|run| !this.recognize(recovery, run));
        this.hear(now);
        let slot = config.shard.slot();
        this.is_rolled_back
            .send_replace(recovery.unfinished.lock().contains(&slot));
        let epoch = sighting.epoch.as_ref();
        let is_foreign = |epoch: &Epoch| run.is_some() && epoch.run() != run;
        if sighting.cache.is_cold || is_successor {
            // The epoch stays unknown, so that the first write runs the script. Until then, a client
            // that knows of no period can hand a lock to one of our waiters, which must not believe it.
            recovery.expect_grace(now.after(config.grace));
            this.is_rolled_back.send_replace(true);
        } else if let Some(epoch) = epoch.filter(|it| !is_foreign(it)) {
            // A proxy hides the run id from the handshake, and the script must recognize a successor.
            if this.last_known(slot).is_none() {
                this.set_process(slot, epoch.run().map(Into::into));
            }
            // That saves the script's round trip.
            this.set_knowledge(Knowledge::Read(epoch.clone()));
        }
        this
    }

    /// Adopts the process `run`, unless this client last knew another one in its place. A server that
    /// has lost all its data looks like a new one, so only such a client can tell of the loss.
    fn recognize(&mut self, recovery: &Recovery, run: &str) -> bool {
        let slot = self.config.shard.slot();
        let mut processes = recovery.processes.lock();
        let known = processes.entry(slot).or_insert_with(|| Process {
            run: run.into(),
            heard: Arc::default(),
        });
        let is_same = known.run == run;
        if is_same {
            self.heard = Arc::clone(&known.heard);
            self.state.lock().run = Some(run.into());
        }
        is_same
    }

    /// `None` if the user has turned the grace period off, and for a node of a Redlock.
    pub(super) fn recovery(&self) -> Option<&Recovery> {
        self.router.recovery.as_ref()
    }

    /// Whether acquires must leave the server cold, for the clients that can see a period.
    pub(in crate::backend::redis) fn is_blind(&self) -> bool {
        self.is_blind.load(Relaxed)
    }

    /// Notes that the server has answered a request that was `sent` then.
    pub(in crate::backend::redis) fn hear(&self, sent: Instant) {
        self.heard.fetch_max(sent.as_nanos(), Relaxed);
    }

    /// The run id of the process that this client last knew in the place of this one, whose epoch key
    /// is in `slot`, and for how long it has not heard from it.
    pub(super) fn last_known(&self, slot: u16) -> Option<(String, Duration)> {
        // The connection's own comes first, or a primary that gets another's slot would be its successor.
        let own = self.state.lock().run.clone();
        let process = match own {
            Some(run) => self.process(run),
            None => self.recovery()?.processes.lock().get(&slot)?.clone(),
        };
        let heard = Instant::from_nanos(process.heard.load(Relaxed));
        Some((process.run, self.config.clock.now() - heard))
    }

    /// Notes that `epoch.lua` has run on the process `run`, which therefore knows of its predecessor.
    pub(super) fn set_process(&self, slot: u16, run: Option<String>) {
        if let Some((recovery, run)) = self.recovery().zip(run) {
            self.state.lock().run = Some(run.clone());
            recovery.processes.lock().insert(slot, self.process(run));
        }
    }

    fn process(&self, run: String) -> Process {
        let heard = Arc::clone(&self.heard);
        Process { run, heard }
    }

    pub(super) fn knowledge(&self) -> Knowledge {
        self.state.lock().knowledge.clone()
    }

    /// Tells the whole client what follows from `knowledge`, and only then lets this connection's
    /// writes go on. A grant thus always reports the loss that preceded it.
    pub(super) fn set_knowledge(&self, knowledge: Knowledge) {
        let clock = &self.config.clock;
        let mut state = self.state.lock();
        let mut has_begun = false;
        if let (Some(recovery), Knowledge::Read(epoch)) = (self.recovery(), &knowledge) {
            recovery.note_loss(epoch.lost_before(clock));
            // A period keeps the end that was first computed, which calls have been told to wait for.
            let is_known = |period: &Arc<Period>| period.epoch.first_use == epoch.first_use;
            if let Some(end) = epoch.grace_end(self.config.grace)
                && !state.period.as_ref().is_some_and(is_known)
            {
                recovery.expect_grace(end);
                state.period = Some(Arc::new(Period {
                    epoch: epoch.clone(),
                    end,
                    is_logged: AtomicBool::new(false),
                }));
                has_begun = true;
            }
        }
        let is_over = state.period.as_ref().is_none_or(|it| it.end <= clock.now());
        self.is_over.store(is_over, SeqCst);
        let former = std::mem::replace(&mut state.knowledge, knowledge);
        drop(state);
        if is_over {
            *self.reclaiming.lock() = HashMap::new();
        }
        if has_begun {
            self.is_rolled_back.send_replace(true);
            // The guards must be checked, as they are whenever a connection is new.
            if !matches!(former, Knowledge::Unknown) {
                self.router.listeners.tell(Event::Reconnected);
            }
        }
    }

    /// The period that is running, as far as this connection knows.
    pub(super) fn period(&self) -> Option<Arc<Period>> {
        let period = self.state.lock().period.clone();
        period.filter(|it| self.config.clock.now() < it.end)
    }

    /// Whether a period is running, or has ended a moment ago.
    pub(super) fn has_recent_period(&self) -> bool {
        let end = self.state.lock().period.as_ref().map(|it| it.end);
        end.is_some_and(|it| self.config.clock.now() < it.after(Duration::from_secs(1)))
    }

    /// Whether `calls` must first ask for the [period](Connection::grace_period). Reads never do.
    pub(super) fn may_affect<C: Borrow<Call>>(&self, calls: &[C]) -> bool {
        !self.is_over.load(SeqCst) && !calls.iter().all(|it| it.borrow().is_read())
    }

    /// The calls that restore the leases of those `owners` whose guards are valid at this moment.
    pub(super) fn reclaims(
        &self,
        period: &Period,
        owners: &[&Owner],
        is_release: bool,
    ) -> Vec<Call> {
        let reclaim = |owner: &&Owner| {
            let (name, lease) = self.config.activity.clients().reclaim(owner, is_release)?;
            Some(self.reclaim(&period.epoch, &name, owner, &lease))
        };
        owners.iter().filter_map(reclaim).collect()
    }

    /// The call of `reclaim.lua`. It carries the period's bounds on the server's clock, so the server
    /// refuses a reclaim that arrives after the end, when others may have been granted the lock.
    fn reclaim(&self, epoch: &Epoch, name: &Name, owner: &Owner, lease: &Reclaim) -> Call {
        let (letter, limit) = wire::mode(lease.mode);
        let granted_millis = lease.granted.map(|it| epoch.server_time_at(it) / 1000);
        Call::new(&RECLAIM, &Keys::new(self.config.prefix(), name).all())
            .arg(owner.as_str())
            .number(lease.token.get())
            .arg(letter)
            .number(limit.into())
            .number(lease.mode.weight().into())
            .number(lease.ttl.as_millis())
            .number(granted_millis.unwrap_or(0))
            .number(epoch.server_time_at(lease.confirmed))
            .number(epoch.first_use)
            .number(epoch.first_use.saturating_add(micros(self.config.grace)))
    }
}

impl Connection {
    /// The grace period, if the server is in one. It asks the server while the epoch is unknown, and
    /// again after a period's end.
    pub(super) async fn grace_period(&self) -> Result<Option<Arc<Period>>, Fault> {
        if self.grace.period().is_none() && !self.grace.is_over.load(SeqCst) {
            self.learn_epoch().await?;
        }
        Ok(self.grace.period())
    }

    /// Fails if an acquire whose script the server lacks has met a grace period. Otherwise it returns
    /// whether there is certainly none, so that the acquire may warm the server.
    pub(in crate::backend::redis) async fn admit_uncached(&self) -> Result<bool, Fault> {
        let is_certain = self.grace.recovery().is_some() && self.recheck_epoch().await?;
        self.grace
            .period()
            .map_or(Ok(is_certain), |it| Err(it.refuse()))
    }
}

pub(super) fn micros(span: Duration) -> u64 {
    span.as_micros().try_into().unwrap_or(u64::MAX)
}
