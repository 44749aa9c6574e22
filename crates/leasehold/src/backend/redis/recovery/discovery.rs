//! Reads and writes the epoch key, from which a connection learns of a grace period and of a loss.
//!
//! The handshake only reads it, so that a command such as `status` does not use up the period before
//! the holders are back. `epoch.lua` runs before the first write unless that read was enough. It runs
//! again whenever there is a reason, because a proxy can move a connection to another process:
//!
//! - A period has ended, in which another client may have dated a loss.
//! - The server lacks an acquire script.
//! - A holder finds that the key has changed, or that its lock is gone.
//! - A job is about to start late.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use leasehold_core::Instant;
use redis::{Pipeline, Value};

use super::{
    cache::{self, Cache},
    epoch::Epoch,
    grace::{Knowledge, micros},
};
use crate::{
    backend::{
        Failure,
        redis::{
            config::Config,
            connection::{Connection, Fault},
            reply::string,
            script::{Call, EPOCH},
        },
    },
    error::ErrorKind,
};

/// How long a server can look cold after its first use, because the mark of its period is on its way.
const MARK_DELAY: Duration = Duration::from_secs(1);

/// What the handshake has read of the script cache and the epoch key.
#[derive(Clone, Debug, Default)]
pub(in crate::backend::redis) struct Sighting {
    pub(super) cache: Cache,
    pub(super) epoch: Option<Epoch>,
}

/// What a server lacks for a grace period, as `doctor` reports it.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend::redis) enum Protection {
    Full,
    NoRunId,
    NoCache,
    NoEpoch,
}

impl Sighting {
    /// Adds the commands whose replies [`Self::read`] takes.
    pub(in crate::backend::redis) fn ask(questions: &mut Pipeline, config: &Config) {
        questions.add_command(Cache::question(config));
        questions.cmd("GET").arg(config.epoch_key()).cmd("TIME");
    }

    pub(in crate::backend::redis) fn read(replies: &[Value], received: Instant) -> Self {
        let [cached, key, time] = replies else {
            return Self::default();
        };
        Self {
            cache: Cache::read(cached),
            epoch: Epoch::of_key(key, time, received),
        }
    }
}

impl Connection {
    /// Runs `epoch.lua` because the process may be another one than this connection has known.
    /// Returns whether the server has told all that can show a period.
    pub(in crate::backend::redis) async fn recheck_epoch(&self) -> Result<bool, Fault> {
        self.write_epoch("write", true).await
    }

    /// The same if `value`, which the key has now, is news.
    pub(in crate::backend::redis) async fn compare_epoch(
        &self,
        value: &Value,
    ) -> Result<(), Fault> {
        let is_news = match &self.grace.knowledge() {
            _ if matches!(value, Value::ServerError(_)) => false,
            Knowledge::Unknown => true,
            // The refusal may have been a proxy's error during a failover.
            Knowledge::Refused => string(value).is_some(),
            Knowledge::Read(epoch) => string(value) != Some(&epoch.value),
        };
        match is_news {
            true => self.recheck_epoch().await.map(drop),
            false => Ok(()),
        }
    }

    /// Runs `epoch.lua` before a write, because the epoch is unknown or its period has just ended.
    pub(super) async fn learn_epoch(&self) -> Result<(), Fault> {
        let asks_cache = self.grace.lacks_scripts.load(SeqCst);
        self.write_epoch("write", asks_cache).await.map(drop)
    }

    /// Makes a promoted server date its loss, although no client may have seen the failover.
    pub(in crate::backend::redis) async fn announce_late_start(&self) -> Result<(), Fault> {
        self.write_epoch("late", true).await.map(drop)
    }

    /// The first client that runs `epoch.lua` on a process begins its grace period. Returns whether
    /// both the script cache and the script have answered.
    ///
    /// Each caller sends its own requests, which are idempotent. If they shared them, a caller whose
    /// task is not polled would delay the renewals.
    async fn write_epoch(&self, purpose: &str, asks_cache: bool) -> Result<bool, Fault> {
        let grace = &self.grace;
        let slot = grace.config.shard.slot();
        // Before any request, whose reply may come from a successor.
        let (knew, silence) = grace.last_known(slot).unwrap_or_default();
        let mut cache = Cache::default();
        // The handshake's answer would not do. Another client may have had the period since, and a
        // flush may have removed its key.
        if asks_cache {
            cache = self.ask_cache().await?;
            grace.lacks_scripts.store(cache.lacks_scripts, SeqCst);
            grace.is_blind.store(!cache.is_told, SeqCst);
            // A server that has refused the mark must not get one period after another.
            cache.is_cold &= !(grace.lacks_mark.load(SeqCst) && grace.has_recent_period());
        }
        let call = |span| self.epoch_call(slot, purpose, cache.is_cold, span, &knew, silence);
        let Some(age) = self.adopt_epoch(slot, &call(grace.config.grace)).await? else {
            return Ok(false);
        };
        // The period may end while the mark is loaded.
        let was_in_period = grace.period().is_some();
        (self.fill_cache(cache, was_in_period).await).map_err(unsent)?;
        // This server takes marks, and had none. So a period of that age was a former process's.
        if cache.is_cold && age > MARK_DELAY && was_in_period && !grace.lacks_mark.load(SeqCst) {
            self.adopt_epoch(slot, &call(MARK_DELAY)).await?;
        }
        Ok(cache.is_told)
    }

    /// Sends that `call` of `epoch.lua`. Returns the time since the first use, if the script has run.
    async fn adopt_epoch(&self, slot: u16, call: &Call) -> Result<Option<Duration>, Fault> {
        let grace = &self.grace;
        let has_worked = matches!(grace.knowledge(), Knowledge::Read(_));
        let reply = match self.send_as_it_is(call).await {
            // The key's slot is being migrated, so this call goes without. The next one asks again.
            Err(fault) if fault.is_elsewhere() => return Ok(None),
            reply => self.unless_refused(reply, has_worked)?,
        };
        let Some((epoch, run)) = Epoch::of_script(&reply, grace.config.clock.now()) else {
            grace.is_blind.store(true, SeqCst);
            grace.set_knowledge(Knowledge::Refused);
            return Ok(None);
        };
        let age = epoch.age();
        grace.set_process(slot, run.or_else(|| self.server.run.clone()));
        grace.set_knowledge(Knowledge::Read(epoch));
        Ok(Some(age))
    }

    /// A proxy can stop answering this for good, as Envoy does once its shards have different scripts.
    /// That is no outage if the question fails both before and after a script that has run.
    async fn ask_cache(&self) -> Result<Cache, Fault> {
        let question = Cache::question(&self.grace.config);
        let mut reply = self.ask(&question).await;
        let mut has_worked = !self.grace.is_blind();
        if has_worked
            && matches!(reply, Err(Fault::Refused(_)))
            && self.preview_epoch().await.map_err(unsent)?.is_some()
        {
            (reply, has_worked) = (self.ask(&question).await, false);
        }
        Ok(Cache::read(&self.unless_refused(reply, has_worked)?))
    }

    /// `reply`, or nil if an ACL or a proxy forbids its command. Locks then still work, and `doctor`
    /// reports the risk. An outage must not pass for that, and a proxy reports one in words of its own.
    /// So an unknown error is no refusal if the command `has_worked` on this connection.
    fn unless_refused(
        &self,
        reply: Result<Value, Fault>,
        has_worked: bool,
    ) -> Result<Value, Fault> {
        let failure = match reply {
            Ok(reply) => return Ok(reply),
            Err(fault) => Failure::from(fault),
        };
        let is_unknown = failure.kind() == ErrorKind::Protocol;
        if failure.is_transient() || self.is_broken() || is_unknown && has_worked {
            return Err(failure.unsent().into());
        }
        tracing::debug!(%failure, "locks may not survive a restart or a failover");
        Ok(Value::Nil)
    }

    /// Loads the mark of a period that has begun, or the acquire scripts if none is running.
    async fn fill_cache(&self, cache: Cache, is_in_period: bool) -> Result<(), Fault> {
        let grace = &self.grace;
        if is_in_period {
            if cache.is_cold {
                let replies = self.ask_all(&cache::load_mark(&grace.config)).await?;
                let is_cold = replies.last().is_some_and(|it| Cache::read(it).is_cold);
                grace.lacks_mark.store(is_cold, SeqCst);
            }
        } else if cache.lacks_scripts && grace.lacks_scripts.swap(false, SeqCst) {
            // Of many callers at a period's end, only the first gets here. If the server refuses the
            // command, each script is sent at its first use.
            self.ask_all(&cache::load_scripts(&grace.config)).await?;
        }
        Ok(())
    }

    /// Before when this server may have lost writes, also if no client has written to it yet.
    pub(in crate::backend::redis) async fn lost_before(&self) -> Result<Option<Duration>, Fault> {
        if self.grace.recovery().is_none() {
            return Ok(None);
        }
        let config = &self.grace.config;
        let mut questions = Pipeline::new();
        questions.cmd("GET").arg(config.epoch_key()).cmd("TIME");
        let mut epoch = match &self.ask_all(&questions).await?[..] {
            [key, time] => Epoch::of_key(key, time, config.clock.now()),
            _ => None,
        };
        let runs = (epoch.as_ref().and_then(Epoch::run)).zip(self.server.run.as_deref());
        if runs.is_some_and(|(stored, current)| stored != current) {
            epoch = self.preview_epoch().await?.map(|it| it.0).or(epoch);
        }
        Ok(epoch.and_then(|it| it.lost_before(&config.clock)))
    }

    /// What the grace period can rely on at this server.
    pub(in crate::backend::redis) async fn protection(&self) -> Result<Protection, Fault> {
        let is_refused = matches!(self.grace.knowledge(), Knowledge::Refused);
        Ok(match self.preview_epoch().await?.filter(|_| !is_refused) {
            None => Protection::NoEpoch,
            Some(_) if !self.ask_cache().await?.is_told => Protection::NoCache,
            Some((_, None)) => Protection::NoRunId,
            Some(_) => Protection::Full,
        })
    }

    /// What `epoch.lua` would write for a client that knows nothing, and the run id that it is told.
    async fn preview_epoch(&self) -> Result<Option<(Epoch, Option<String>)>, Fault> {
        let config = &self.grace.config;
        let slot = config.shard.slot();
        let call = self.epoch_call(slot, "read", false, config.grace, "", Duration::ZERO);
        match self.send_as_it_is(&call).await {
            Ok(reply) => Ok(Epoch::of_script(&reply, config.clock.now())),
            Err(Fault::Refused(_)) => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    fn epoch_call(
        &self,
        slot: u16,
        purpose: &str,
        is_cold: bool,
        cold_for: Duration,
        knew: &str,
        silence: Duration,
    ) -> Call {
        let config = &self.grace.config;
        Call::new(&EPOCH, &[config.prefix().epoch(slot)])
            .arg(purpose)
            .number(is_cold.into())
            .number(micros(cold_for))
            .arg(knew)
            .number(micros(silence))
    }
}

/// The caller's own request has not been sent, whatever became of this one.
fn unsent(fault: Fault) -> Fault {
    Failure::from(fault).unsent().into()
}
