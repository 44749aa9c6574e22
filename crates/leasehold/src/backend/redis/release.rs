//! Giving locks up, and having them given up by others.

use std::{sync::Arc, time::Duration};

use leasehold_core::{HolderKind, Name, Owner, Released};

use super::{
    Redis,
    batcher::BatchedOp,
    config::Config,
    failure,
    keys::Keys,
    reply,
    script::{Call, DROP, FORCE, RELEASE},
    wire,
};
use crate::{
    backend::{CallContext, Failure, common::clients::releases::Release},
    error::ErrorKind,
    task::spawn,
};

impl Release {
    /// The call of `release.lua`.
    pub(super) fn call(&self, config: &Config) -> Call {
        Call::new(&RELEASE, &Keys::new(config.prefix(), &self.name).all())
            .arg(self.owner.as_str())
            .number(wire::millis(self.min_hold))
    }
}

impl Redis {
    /// Gives up what `owner` has of `name`.
    pub(super) async fn give_up(
        &self,
        cx: &CallContext,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        self.batcher.settle(owner).await;
        let was_in_grace = self.router.may_be_in_grace();
        let mut released = None;
        // Only the whole call waits for the reclaims in flight, which could bring the lock back.
        if min_hold.is_none() && !self.contended.is(name) && !was_in_grace {
            released = self.give_up_free(cx, name, owner).await?;
        }
        let mut released = match released {
            Some(released) => released,
            // On the heap: a lock that nobody waits for needs no room for it.
            None => Box::pin(self.give_up_any(cx, name, owner, min_hold)).await?,
        };
        if let Some(recovery) = &self.router.recovery {
            let clients = self.config.activity.clients();
            // As for a renewal, a proxy may have hidden a failover.
            if released == Released::NotOurs
                && !was_in_grace
                && clients.reclaim(owner, true).is_some()
                && Box::pin(self.finds_grace(name)).await
            {
                released = Box::pin(self.give_up_any(cx, name, owner, min_hold)).await?;
            }
            let release = Release::new(name, owner, min_hold);
            (recovery.releases).note(release, released, clients, self.config.clock.now());
        }
        self.forget(owner).await;
        Ok(released)
    }

    /// Gives up what `owner` has, and serves those who wait.
    async fn give_up_any(
        &self,
        cx: &CallContext,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<Released, Failure> {
        // A queue of dead waiters is passed in steps, so that no single call takes long.
        const STEPS: usize = 100;
        let release = Release::new(name, owner, min_hold);
        let call = release.call(&self.config).about(owner);
        let reply = match self.servers.run_once(cx, &call).await {
            Err(fault)
                if fault.is_elsewhere() && self.drop_alone(cx, name, owner, min_hold).await? =>
            {
                self.finish_behind(call);
                return Ok(Released::Released);
            }
            Err(fault) if fault.is_elsewhere() => self.servers.run(cx, &call).await?,
            reply => reply?,
        };
        let (released, mut left) = reply::released(&reply)?;
        for _ in 0..STEPS {
            match left.as_deref() {
                None => break,
                Some("spent") => match self.servers.run(cx, &call).await {
                    Ok(reply) => left = reply::released(&reply)?.1,
                    Err(_) => break,
                },
                Some(reason) => {
                    tracing::warn!(
                        reason,
                        "released, but the next waiter could not be notified"
                    );
                    break;
                }
            }
        }
        Ok(released)
    }

    /// Gives up a lock with the few words that do where nobody waits for it; none if they do not.
    async fn give_up_free(
        &self,
        cx: &CallContext,
        name: &Name,
        owner: &Owner,
    ) -> Result<Option<Released>, Failure> {
        match self.batcher.run(cx, BatchedOp::Drop, name, owner).await {
            // On the move: the whole call knows what to do then.
            Err(fault) if fault.is_elsewhere() => Ok(None),
            Ok(0) => {
                self.contended.set(name, true);
                Ok(None)
            }
            done => done
                .map(|_| Some(Released::Released))
                .map_err(Failure::from),
        }
    }

    /// Gives up an exclusive lock whose slot is on the move, with the lock's own key alone: the
    /// full call is refused until all of its keys have arrived. Whether the lock was there.
    async fn drop_alone(
        &self,
        cx: &CallContext,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
    ) -> Result<bool, Failure> {
        if min_hold.is_some() {
            return Ok(false);
        }
        let call = Call::new(&DROP, &[self.keys(name).lock()]).arg(owner.as_str());
        Ok(reply::number(&self.servers.run(cx, &call).await?) == Some(1))
    }

    /// Serves those who wait for a lock that was given up, as soon as its slot has arrived. They
    /// ask by themselves too.
    fn finish_behind(&self, call: Call) {
        const TRIES: usize = 600;
        const PAUSE: Duration = Duration::from_millis(100);
        let servers = Arc::clone(&self.servers);
        let clock = self.config.clock.clone();
        spawn(async move {
            for _ in 0..TRIES {
                if servers.run(CallContext::NORMAL, &call).await.is_ok() {
                    return;
                }
                clock.sleep_until(clock.now().after(PAUSE)).await;
            }
        });
    }

    /// Tells the holder whose value is `observed` to release.
    pub(super) async fn tell(
        &self,
        cx: &CallContext,
        name: &Name,
        observed: &str,
    ) -> Result<bool, Failure> {
        self.settle(cx, name).await?;
        let holders = self.look(cx, name).await?.holders;
        let holder = holders
            .iter()
            .find(|it| it.value == observed && it.kind != HolderKind::Kept);
        let Some(owner) = holder.and_then(|holder| Owner::parse(&holder.value).ok()) else {
            return Ok(false);
        };
        let mut publish = redis::cmd("PUBLISH");
        publish
            .arg(self.prefix().channel(&owner.client()))
            .arg(format!("revoked {owner}"));
        // Who holds the lock listens at the server that has it.
        let connection = self.servers.connection(cx, self.keys(name).lock()).await?;
        match connection.ask(&publish).await.map_err(Failure::from) {
            Err(failure) if failure.kind() == ErrorKind::Unsupported => Ok(false),
            listeners => Ok(reply::number(&listeners?) > Some(0)),
        }
    }

    /// Ends the lease whose value is `observed`.
    pub(super) async fn end_lease(
        &self,
        cx: &CallContext,
        name: &Name,
        observed: &str,
    ) -> Result<bool, Failure> {
        self.settle(cx, name).await?;
        let victim = Owner::parse(observed).ok();
        let channel = victim.map(|owner| self.prefix().channel(&owner.client()));
        let call = Call::new(&FORCE, &self.keys(name).all())
            .arg(wire::bytes(observed))
            .arg(channel.unwrap_or_default());
        let reply = self.servers.run(cx, &call).await?;
        match reply::number(&reply) {
            Some(0) => Ok(false),
            Some(1) => Ok(true),
            _ => Err(failure::garbage(&format!("force: {reply:?}"))),
        }
    }

    async fn settle(&self, cx: &CallContext, name: &Name) -> Result<(), Failure> {
        let connection = self.servers.connection(cx, self.keys(name).lock()).await?;
        connection.settle().await;
        Ok(())
    }
}
