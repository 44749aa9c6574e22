//! Taking locks, one or several in one step, and hearing of what happens to them.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use leasehold_core::{Attempt, FencingToken, Owner, Renewal, Request};

use super::{
    Redis,
    batcher::BatchedOp,
    config::Config,
    connection::Fault,
    findings,
    keys::Keys,
    reply::{self, grant},
    script::{Acquires, Call},
    wire,
};
use crate::{
    backend::{CallContext, Failure, MultiAttempt, hedge},
    task::spawn,
};

/// How many locks one step takes at most: about two milliseconds of the server's time.
const MOST: usize = 256;

impl Redis {
    /// The lock, a place in its queue, or who has it.
    pub(super) async fn take(&self, cx: &CallContext, request: &Request) -> Result<Attempt, Fault> {
        self.config.check_name(&request.name);
        self.batcher.settle(&request.owner).await;
        let giver = self.giver(cx, &request.name).await?;
        self.listen(&request.owner);
        if cx.is_late_start() && self.router.recovery.is_some() {
            let key = self.prefix().lock(&request.name);
            let connection = self.servers.connection(cx, &key).await?;
            Box::pin(connection.announce_late_start()).await?;
        }
        let mut attempt = match self.take_free(cx, request).await? {
            Some(attempt) => attempt,
            None => {
                let keys = self.keys(&request.name);
                let connection = self.servers.connection(cx, keys.lock()).await?;
                let _permit = connection.contended_requests.acquire().await;
                // On the heap: who waits for a turn needs no room for it.
                Box::pin(self.take_any(cx, request, &keys)).await?
            }
        };
        if let Attempt::Granted(grant) = &mut attempt {
            self.spread(giver, &request.name).await?;
            grant.lost_before = self.router.lost_before();
        }
        Ok(attempt)
    }

    /// Tries the short script that takes only a free, exclusive lock. `None` if the full one must run.
    async fn take_free(
        &self,
        cx: &CallContext,
        request: &Request,
    ) -> Result<Option<Attempt>, Fault> {
        let Request { name, owner, .. } = request;
        if request.mode.is_shared() || self.contended.is(name) {
            return Ok(None);
        }
        let op = BatchedOp::Take(lifetime(request));
        match self.batcher.run(cx, op, name, owner).await {
            // Its slot is on the move: the whole call waits for that.
            Err(fault) if fault.is_elsewhere() => Ok(None),
            token => {
                let token = FencingToken::new(token?).ok();
                Ok(token.map(|token| Attempt::Granted(grant(token, request))))
            }
        }
    }

    /// Takes a lock, or a place in its queue, whoever has it and whoever waits.
    async fn take_any(
        &self,
        cx: &CallContext,
        request: &Request,
        keys: &Keys,
    ) -> Result<Attempt, Fault> {
        let channel = match request.wait {
            Some(_) => self.channel(cx, &request.owner, keys).await?,
            None => String::new(),
        };
        let reply = self
            .servers
            .run(cx, &whole(&self.config, request, keys, &channel))
            .await?;
        let (attempt, now) = reply::attempt(&reply, request)?;
        if let Some(now) = now {
            self.compare_clocks(now);
        }
        let is_granted = matches!(attempt, Attempt::Granted(_));
        self.contended.set(&request.name, !is_granted);
        Ok(attempt)
    }

    /// All of `requests` or none.
    pub(super) async fn take_all(
        &self,
        cx: &CallContext,
        requests: &[Request],
    ) -> Result<MultiAttempt, Fault> {
        check(requests)?;
        for request in requests {
            self.config.check_name(&request.name);
        }
        let keys: Vec<_> = requests.iter().map(|it| self.keys(&it.name)).collect();
        let Some(first) = keys.first() else {
            return Ok(MultiAttempt::Granted(Vec::new()));
        };
        if self.servers.are_apart() && keys.iter().any(|it| it.slot() != first.slot()) {
            let message = "an atomic multi-lock needs all names in one cluster slot";
            return Err(Failure::unsupported(message)
                .with_hint("names with the same text in braces, as {x}/a and {x}/b, share a slot")
                .into());
        }
        let all: Vec<&str> = keys.iter().flat_map(Keys::for_acquire).collect();
        let call = Call::new(&Acquires::of(&self.config).acquire_all, &all);
        let call = requests.iter().fold(call, with_demand);
        let giver = self.giver(cx, &requests[0].name).await?;
        self.listen(&requests[0].owner);
        let tokens = match reply::tokens(&self.servers.run(cx, &call).await?, requests.len())? {
            Ok(tokens) => tokens.into_iter().zip(requests),
            Err(busy) => return Ok(MultiAttempt::Busy(busy)),
        };
        self.spread(giver, &requests[0].name).await?;
        let lost_before = self.router.lost_before();
        let grants = tokens.map(|(token, it)| grant(token, it).with_lost_before(lost_before));
        Ok(MultiAttempt::Granted(grants.collect()))
    }

    /// Sees to it that the client of `owner` hears of hand-offs by the server that has the lock,
    /// before anything can be handed to it. The channel, or nothing when it cannot listen.
    async fn channel(
        &self,
        cx: &CallContext,
        owner: &Owner,
        keys: &Keys,
    ) -> Result<String, Failure> {
        let channel = self.prefix().channel(&owner.client());
        let connection = self.servers.connection(cx, keys.lock()).await?;
        let heard = connection.subscribe(&channel).await?;
        // A waiter that no release can notify must poll.
        let heard = heard && connection.server.missing.for_notifications().is_empty();
        Ok(if heard { channel } else { String::new() })
    }

    /// Subscribes beside a client's first request, so that a force-release right after the grant
    /// reaches it. A lock may move to any of the servers.
    fn listen(&self, owner: &Owner) {
        if let Some(channel) = self.router.unheard(owner) {
            for connection in self.servers.current() {
                let channel = channel.clone();
                spawn(async move { connection.subscribe(&channel).await });
            }
        }
    }

    /// Hears of leases that were adopted too, before the first renewal of each.
    pub(super) async fn listen_for(&self, renewals: &[Renewal]) {
        let clock = &self.config.clock;
        let mut silent = Vec::new();
        for renewal in renewals {
            if let Some(channel) = self.router.adopt(&renewal.owner) {
                for connection in self.servers.current() {
                    // Without, a loss shows at the next renewal. A server delays a batch only once.
                    if silent.contains(&connection.address) {
                        continue;
                    }
                    let subscribed = connection.subscribe(&channel);
                    if clock.within(hedge::DELAY, subscribed).await.is_none() {
                        silent.push(connection.address.clone());
                    }
                }
            }
        }
    }

    /// The lease of `owner` is in other hands, or over.
    pub(super) async fn forget(&self, owner: &Owner) {
        if let Some(channel) = self.router.forget(owner) {
            for connection in self.servers.current() {
                let unsubscribed = connection.unsubscribe(&channel);
                Box::pin(self.config.clock.within(hedge::DELAY, unsubscribed)).await;
            }
        }
    }

    /// Nothing depends on equal clocks but the order of fencing tokens after a loss of data.
    fn compare_clocks(&self, server_millis: u64) {
        let here = self.config.clock.wall_micros() / 1000;
        if findings::is_apart(here, server_millis)
            && !self.clocks_differ.swap(true, Ordering::Relaxed)
        {
            let finding = findings::clock(here, server_millis);
            self.config.acknowledged.log(&finding, &self.config);
        }
    }
}

/// The call of acquire.lua for whatever it meets.
fn whole(config: &Config, request: &Request, keys: &Keys, channel: &str) -> Call {
    let wait = request.wait.as_ref();
    let call = Call::new(&Acquires::of(config).acquire, &keys.for_acquire());
    with_demand(call, request)
        .number(wait.is_some().into())
        .arg(channel)
        .number(wait.map_or(0, |wait| wire::millis(Some(wait.patience))))
        .number(wait.and_then(|wait| wait.ticket).unwrap_or(0))
        .number(wait.map_or(0, |wait| wait.seq.into()))
}

/// Owner, mode, limit, weight, TTL and minimum hold, in the order in which the scripts take them.
fn with_demand(call: Call, request: &Request) -> Call {
    let mode = request.mode;
    let (letter, limit) = wire::mode(mode);
    call.arg(request.owner.as_str())
        .arg(letter)
        .number(limit.into())
        .number(mode.weight().into())
        .number(lifetime(request))
        .number(wire::millis(request.min_hold))
}

/// For how many milliseconds a lock lives that nobody renews.
fn lifetime(request: &Request) -> u64 {
    request.ttl.covering(request.min_hold).as_millis()
}

/// Whether one step can take these.
fn check(requests: &[Request]) -> Result<(), Failure> {
    let names: BTreeSet<_> = requests.iter().map(|request| &request.name).collect();
    let complaint = if requests.len() > MOST {
        format!(
            "{} locks: an atomic multi-lock takes at most {MOST}",
            requests.len()
        )
    } else if names.len() < requests.len() {
        "a multi-lock has a duplicate name".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::invalid(complaint))
}
