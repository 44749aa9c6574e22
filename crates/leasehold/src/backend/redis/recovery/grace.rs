//! What one connection knows of its server's grace period.
//!
//! A server that has crashed or was promoted may lack locks whose holders are still working. So for a
//! few seconds after its first use, clients acquire nothing there, and the holders write their locks
//! again. The server does not enforce that. Each client obeys by itself, by the [`Epoch`] that all of
//! them read from one key.
//!
//! The invariant is that a connection sends no write before it knows the epoch. Otherwise its first
//! acquire could take a lock that a holder is about to reclaim.

use std::{
    borrow::Borrow,
    collections::HashMap,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use leasehold_core::{Instant, Name, Owner, Reclaim};
use tokio::sync::{SetOnce, watch};

use super::{Epoch, Recovery};
use crate::{
    backend::{
        Failure,
        redis::{
            config::Config,
            connection::{Connection, Fault, ServerInfo},
            keys::Keys,
            script::{Call, EPOCH, RECLAIM},
            wire,
        },
    },
    sync::Mutex,
};

/// The state of one connection. A new connection starts afresh, because it may lead to a new process.
#[derive(Debug)]
pub(in crate::backend::redis) struct Grace {
    pub(super) config: Config,
    /// `None` if the user has turned the grace period off, or the server does not tell its run id.
    pub(super) recovery: Option<Arc<Recovery>>,
    /// Unset until it is known. It is `None` if the server cannot keep one, and so has no period.
    pub(super) epoch: SetOnce<Option<Epoch>>,
    /// The period has ended, or there was none. Writes then read neither the epoch nor the clock.
    is_over: AtomicBool,
    /// A write was sent since the connection's probe has last looked.
    has_written: AtomicBool,
    /// For each owner, a channel with one receiver for each request in flight that may reclaim its lease.
    ///
    /// A release waits until there is no receiver, because a reclaim that arrived after it would bring
    /// the lock back. A mutex would do that too, but a busy caller could keep it and delay a renewal.
    reclaiming: Mutex<HashMap<Owner, watch::Sender<()>>>,
}

/// A grace period that has not ended.
pub(super) struct Period {
    epoch: Epoch,
    end: Instant,
}

impl Period {
    /// `call` in a form that grants nothing. An acquire is refused, and a release serves no waiter.
    pub(super) fn admit(&self, call: &Call) -> Result<Call, Fault> {
        match call.is_acquire() {
            true => Err(Fault::InGrace(self.end)),
            false => Ok(call.clone().quiet()),
        }
    }
}

impl Grace {
    /// For a new connection to `server`, which replaces one to `before`.
    pub(in crate::backend::redis) fn new(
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
            this.set_epoch(None);
            return this;
        };
        // A server that has lost all its data looks like a new one. Only a client that has used its
        // predecessor knows better. Such a client is a witness, and tells the server in `epoch.lua`.
        let is_witness = match before {
            // It is the same process, but the last connection may have broken before it could tell.
            Some(before) if before.run == server.run => before.is_witness.load(SeqCst),
            // The former process has left a request unanswered, so this client was using it.
            Some(before) if before.stalls.is_silent() => true,
            // A first connection has no predecessor, unless it is to a cluster's promoted replica.
            None if !config.shard.is_successor => false,
            _ => recovery.is_witness(config),
        };
        server.is_witness.store(is_witness, SeqCst);
        if is_witness {
            // The epoch stays unknown, so that the first write runs the script. Until then, a client
            // that knows of no period can hand a lock to one of our waiters, which must not believe it.
            recovery.expect_grace(config.clock.now().after(config.grace));
        } else if server.epoch.is_some() {
            // The handshake has read an epoch of this process, which saves the script's round trip.
            this.set_epoch(server.epoch);
        }
        this
    }

    /// Tells the whole client what follows from `epoch`, and only then lets this connection's writes
    /// go on. A grant thus always reports the loss that preceded it.
    fn set_epoch(&self, epoch: Option<Epoch>) {
        if let Some((recovery, epoch)) = self.recovery.as_ref().zip(epoch) {
            if let Some(end) = epoch.grace_end(self.config.grace) {
                recovery.expect_grace(end);
            }
            recovery.note_loss(epoch.lost_before(&self.config.clock));
        }
        let _ = self.epoch.set(epoch);
    }

    /// Whether `calls` must first ask for the [period](Connection::grace_period). Reads never do, so
    /// that a command such as `status` does not use up the period before the holders are back.
    pub(super) fn may_affect<C: Borrow<Call>>(&self, calls: &[C]) -> bool {
        if calls.iter().all(|it| it.borrow().is_read()) {
            return false;
        }
        self.has_written.store(true, SeqCst);
        !self.is_over.load(SeqCst)
    }

    /// Whether a write was sent since this was last asked.
    pub(in crate::backend::redis) fn take_write(&self) -> bool {
        self.has_written.swap(false, SeqCst)
    }

    pub(super) fn reclaiming(&self) -> MutexGuard<'_, HashMap<Owner, watch::Sender<()>>> {
        self.reclaiming.lock()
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
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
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
    /// Whether the server is known to have no epoch, and so no grace period.
    pub(in crate::backend::redis) fn lacks_epoch(&self) -> bool {
        matches!(self.grace.epoch.get(), Some(None))
    }

    /// The grace period, if the server is in one. It takes a round trip while the epoch is unknown.
    pub(super) async fn grace_period(&self) -> Result<Option<Period>, Fault> {
        if self.grace.epoch.get().is_none() {
            // Each caller sends its own request. If they shared one, a caller whose task is not
            // polled would delay the renewals. The script is idempotent.
            self.fetch_epoch().await?;
        }
        // The key's slot is being migrated, so this call goes without. The next one asks again.
        let Some(epoch) = self.grace.epoch.get() else {
            return Ok(None);
        };
        let end = epoch.and_then(|it| it.grace_end(self.grace.config.grace));
        let period = epoch.zip(end.filter(|end| self.grace.config.clock.now() < *end));
        if period.is_none() {
            self.grace.is_over.store(true, SeqCst);
            *self.grace.reclaiming() = HashMap::new();
        }
        Ok(period.map(|(epoch, end)| Period { epoch, end }))
    }

    /// Runs `epoch.lua`. The first client that does so on a process begins its grace period.
    async fn fetch_epoch(&self) -> Result<(), Fault> {
        let config = &self.grace.config;
        let key = config.prefix().epoch(config.shard.lowest_slot.load(SeqCst));
        let call = Call::new(&EPOCH, &[key]).number(self.server.is_witness.load(SeqCst).into());
        let epoch = match self.send(&call).await {
            Ok(reply) => {
                let run = self.server.run.as_deref().unwrap_or_default();
                Epoch::of_script(&reply, run, config.clock.now())
            }
            Err(fault) if fault.is_elsewhere() => return Ok(()),
            Err(fault) => match Failure::from(fault) {
                // An outage must not pass for a server without a period. The caller's own request
                // has not been sent, whatever became of the script.
                failure if failure.is_transient() || self.is_broken() => {
                    return Err(failure.unsent().into());
                }
                // An ACL or a proxy forbids the script. Locks still work, and `doctor` reports the risk.
                failure => {
                    tracing::debug!(%failure, "locks will not survive a restart or a failover");
                    None
                }
            },
        };
        self.grace.set_epoch(epoch);
        self.server.is_witness.store(false, SeqCst);
        Ok(())
    }
}
