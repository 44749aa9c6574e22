//! The grace period after a restart or a failover: a connection sends no acquire, and pipelines a
//! reclaim in front of each request about a valid guard.

use std::{
    borrow::Borrow,
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, Reclaim};
use redis::{Pipeline, Value};
use tokio::sync::{SetOnce, watch};

use super::{Connection, Fault, Timeouts, epoch::Epoch, handshake::ServerInfo};
use crate::backend::{
    Failure,
    redis::{
        config::Config,
        keys::Keys,
        recovery::Recovery,
        script::{Call, EPOCH, RECLAIM},
        wire,
    },
};

/// Few, so that the repeated releases of a fleet delay no reclaim.
const REPEATS_IN_FLIGHT: usize = 16;

/// What one connection knows of its server's grace period.
#[derive(Debug)]
pub(super) struct Grace {
    config: Config,
    recovery: Option<Arc<Recovery>>,
    /// Unset until it is known, and `None` if the server has no such protection.
    epoch: SetOnce<Option<Epoch>>,
    /// Spares healthy requests everything else.
    is_over: AtomicBool,
    has_written: AtomicBool,
    /// Each request that may reclaim an owner's lease has a receiver. Its release waits until there is
    /// none, or the lock could return. Unlike a lock, this lets no busy caller delay a renewal.
    reclaiming: Mutex<HashMap<Owner, watch::Sender<()>>>,
}

/// A grace period that has not ended.
pub(super) struct Period {
    epoch: Epoch,
    end: Instant,
}

impl Period {
    /// `call` in a form that grants nothing.
    pub(super) fn admit(&self, call: &Call) -> Result<Call, Failure> {
        match call.is_acquire() {
            true => Err(Failure::in_grace(self.end)),
            false => Ok(call.clone().quiet()),
        }
    }
}

impl Grace {
    /// For a new connection to `server`, which replaces one to `before`.
    pub(super) fn new(
        config: &Config,
        recovery: Option<Arc<Recovery>>,
        server: &ServerInfo,
        before: Option<&ServerInfo>,
    ) -> Self {
        let this = Self {
            config: config.clone(),
            recovery: recovery.filter(|_| server.run.is_some()),
            epoch: SetOnce::new(),
            is_over: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            reclaiming: Mutex::default(),
        };
        let Some(recovery) = &this.recovery else {
            this.learn(None);
            return this;
        };
        let is_witness = match before {
            // It may have broken before it could tell the server.
            Some(before) if before.run == server.run => before.is_witness.load(SeqCst),
            // A call has failed in flight.
            Some(before) if before.stalls.is_silent() => true,
            None if !config.shard.is_successor => false,
            _ => recovery.is_witness(config),
        };
        server.is_witness.store(is_witness, SeqCst);
        if is_witness {
            // A waiter may be told of a grant before the script has replied.
            recovery.expect_grace(config.clock.now().after(config.grace));
        } else if server.epoch.is_some() {
            this.learn(server.epoch);
        }
        this
    }

    fn learn(&self, epoch: Option<Epoch>) {
        let end = epoch.and_then(|it| it.grace_end(self.config.grace));
        if let (Some(recovery), Some(end)) = (&self.recovery, end) {
            recovery.expect_grace(end);
        }
        let mut lost_before = self.config.activity.lost_before();
        *lost_before = lost_before.max(epoch.and_then(|it| it.lost_before(&self.config.clock)));
        let _ = self.epoch.set(epoch);
    }

    /// Notes whether these calls write, and returns whether they need a look at the epoch first.
    pub(super) fn screen<C: Borrow<Call>>(&self, calls: &[C]) -> bool {
        if calls.iter().all(|it| it.borrow().is_read()) {
            return false;
        }
        self.has_written.store(true, SeqCst);
        !self.is_over.load(SeqCst)
    }

    /// Whether a call that writes has come since this was last asked.
    pub(super) fn take_write(&self) -> bool {
        self.has_written.swap(false, SeqCst)
    }

    fn reclaiming(&self) -> MutexGuard<'_, HashMap<Owner, watch::Sender<()>>> {
        (self.reclaiming.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn reclaims(&self, epoch: &Epoch, owners: &[&Owner], is_release: bool) -> Vec<Call> {
        let reclaim = |owner: &&Owner| {
            let (name, lease) = self.config.activity.reclaim(owner, is_release)?;
            Some(self.reclaim(epoch, &name, owner, &lease))
        };
        owners.iter().filter_map(reclaim).collect()
    }

    fn reclaim(&self, epoch: &Epoch, name: &Name, owner: &Owner, lease: &Reclaim) -> Call {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let (letter, limit) = wire::mode(lease.mode);
        Call::new(&RECLAIM, &Keys::new(self.config.prefix(), name).all())
            .arg(owner.as_str())
            .number(lease.token.get())
            .arg(letter)
            .number(limit.into())
            .number(lease.mode.weight().into())
            .number(lease.ttl.as_millis())
            .number(
                lease
                    .granted
                    .map_or(0, |it| epoch.server_time_at(it) / 1000),
            )
            .number(epoch.server_time_at(lease.confirmed))
            .number(epoch.first_use)
            .number(epoch.first_use.saturating_add(micros(self.config.grace)))
    }
}

impl Connection {
    /// Whether the server is known to have no epoch, and so no grace period.
    pub(in crate::backend::redis) fn lacks_epoch(&self) -> bool {
        matches!(self.grace.epoch.get(), Some(None))
    }

    /// The grace period, if the server is in one.
    pub(super) async fn grace_period(&self) -> Result<Option<Period>, Fault> {
        if self.grace.epoch.get().is_none() {
            // Each caller asks for itself, so that a busy one delays no renewal.
            self.note_epoch().await?;
        }
        let Some(epoch) = self.grace.epoch.get() else {
            return Ok(None);
        };
        let end = epoch.and_then(|it| it.grace_end(self.grace.config.grace));
        let period = epoch.zip(end.filter(|end| self.clock.now() < *end));
        if period.is_none() {
            self.grace.is_over.store(true, SeqCst);
            *self.grace.reclaiming() = HashMap::new();
        }
        Ok(period.map(|(epoch, end)| Period { epoch, end }))
    }

    /// Repeats the latest releases of readers and permits in a grace period, the last first. A new holder
    /// would otherwise join those that a rollback has restored, and get their old fencing token.
    pub(super) async fn repeat_releases(&self) {
        self.grace.epoch.wait().await;
        let Some(recovery) = (self.grace.recovery.as_ref()).filter(|it| it.may_be_in_grace())
        else {
            return;
        };
        for releases in recovery.shared_releases().rchunks(REPEATS_IN_FLIGHT) {
            let Ok(Some(period)) = self.grace_period().await else {
                return;
            };
            let calls = Vec::from_iter(releases.iter().map(|it| it.call(&self.grace.config)));
            // In a cluster, another primary may have the name.
            let _ = self.run_in_grace(&period, &calls, Timeouts::CALL).await;
        }
    }

    /// Runs `epoch.lua`. The epoch stays unknown while the slot of its key is being migrated.
    async fn note_epoch(&self) -> Result<(), Fault> {
        let config = &self.grace.config;
        let key = config.prefix().epoch(config.shard.lowest_slot.load(SeqCst));
        let call = Call::new(&EPOCH, &[key]).number(self.server.is_witness.load(SeqCst).into());
        let epoch = match self.send(&call).await {
            Ok(reply) => {
                let run = self.server.run.as_deref().unwrap_or_default();
                Epoch::of_script(&reply, run, self.clock.now())
            }
            Err(fault) if fault.is_elsewhere() => return Ok(()),
            Err(fault) => match Failure::from(fault) {
                failure if failure.is_transient() || self.is_broken() => {
                    return Err(failure.unsent().into());
                }
                failure => {
                    tracing::debug!(%failure, "locks will not survive a restart or a failover");
                    None
                }
            },
        };
        self.grace.learn(epoch);
        self.server.is_witness.store(false, SeqCst);
        Ok(())
    }

    /// Runs `calls` as the grace `period` allows. Their own replies decide, and not the reclaims'.
    pub(super) async fn run_in_grace<C: Borrow<Call> + Sync>(
        &self,
        period: &Period,
        calls: &[C],
        timeouts: Timeouts,
    ) -> Result<Vec<Result<Value, Fault>>, Fault> {
        let calls = calls.iter().map(|it| period.admit(it.borrow()));
        let calls = calls.collect::<Result<Vec<_>, _>>()?;
        let is_release = calls.iter().any(Call::is_release);
        let owners = Vec::from_iter(calls.iter().flat_map(|it| &it.owners));
        let mut in_flight = Vec::new();
        for &owner in &owners {
            let reclaiming = (self.grace.reclaiming().entry(owner.clone()).or_default()).clone();
            match is_release {
                true => reclaiming.closed().await,
                false => in_flight.push(reclaiming.subscribe()),
            }
        }
        let mut is_cached = true;
        loop {
            let reclaims = self.grace.reclaims(&period.epoch, &owners, is_release);
            let mut batch = Pipeline::new();
            for (at, call) in reclaims.iter().enumerate() {
                batch.add_command(match at {
                    0 if !is_cached => call.by_text(),
                    _ => call.command.clone(),
                });
            }
            let mut replies = self.send_all(batch, &calls, timeouts).await?;
            let own = replies.split_off(reclaims.len().min(replies.len()));
            // A reclaim is never sent alone, so the calls are repeated with it. They are idempotent.
            if !(std::mem::take(&mut is_cached) && replies.iter().any(super::is_noscript)) {
                return Ok(self.answers(&calls, own).await);
            }
        }
    }
}
