//! Finds out why a request has no response: a slow cluster, a dead connection or a lost proposal.
//!
//! A linearizable read on the request's connection races reads on new connections to the members.

use std::{future::pending, time::Duration};

use http::uri::PathAndQuery;
use leasehold_core::Instant;
use tokio::time::sleep;
use tonic::{Status, client::Grpc};
use tonic_prost::ProstCodec;

use super::router::{InUse, Router, with_headers};
use crate::{
    backend::{
        CallContext,
        common::connection::stall,
        etcd::{
            connection::Connection,
            failure::{self, Remedy},
            rpc,
            store::empty_read,
            wire::{RangeRequest, RangeResponse},
        },
    },
    clock::Clock,
};

/// In this time, a client replaces at most one connection for each member that still delivers replies.
const HOLD_DOWN: Duration = Duration::from_secs(60);

/// The last probe of a connection and its time, which all its requests share.
pub(super) type LastProbe = tokio::sync::Mutex<Option<(Instant, Health)>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Fast,
    /// It responds late or not at all, and no new connection does better.
    Slow,
    Dead,
}

impl Router {
    /// Returns when a request that is sent over `used` now is not worth waiting for. On a fast
    /// connection that is after `limit`: etcd drops proposals silently when its leader changes.
    pub(super) async fn request_lost(&self, cx: &CallContext, used: &InUse, limit: Duration) {
        let interval = stall::THRESHOLD.min(self.config.call_timeout / 6);
        let silence = interval.max(self.normal_silence(cx));
        sleep(silence).await;
        let clock = Clock::system();
        let end = clock.now().after(limit.saturating_sub(silence));
        loop {
            let mut last = used.last_probe.lock().await;
            let health = match *last {
                Some((at, health)) if health == Health::Dead || clock.now() - at < interval => {
                    health
                }
                _ => {
                    // Its own reply may end this request first. The next need not probe at once.
                    if self.is_busy(cx, used, interval) {
                        *last = Some((clock.now(), Health::Slow));
                    }
                    let health = Box::pin(self.probe(cx, used, interval)).await;
                    last.insert((clock.now(), health)).1
                }
            };
            drop(last);
            match health {
                Health::Dead => return,
                Health::Fast if end - clock.now() < interval => {
                    return clock.sleep_until(end).await;
                }
                Health::Fast | Health::Slow => sleep(interval).await,
            }
        }
    }

    /// It leaves a call, and a lease that is being renewed, the time to replace a dead connection.
    fn normal_silence(&self, cx: &CallContext) -> Duration {
        let ttl = cx.shortest_ttl().unwrap_or(Duration::MAX);
        let spare = (self.config.call_timeout / 2).min(ttl / 8);
        spare.min(stall::normal_silence(self.latency.smoothed()))
    }

    /// Runs beside a call, and never returns. If that is a renewal and takes a quarter of the TTL,
    /// the lock is worth another replacement.
    pub(super) async fn end_hold_down_if_overdue(&self, cx: &CallContext) -> ! {
        if let Some(ttl) = cx.shortest_ttl() {
            sleep(ttl / 4).await;
            self.left_busy_at.lock().clear();
        }
        pending().await
    }

    /// Whether `used` is probably slow because of this client's own requests.
    ///
    /// A new connection has no queue, so it overtakes a busy one as it does one to a lagging member.
    /// Only in the second case does a replacement help, so the client tries each member, and then stays.
    fn is_busy(&self, cx: &CallContext, used: &InUse, interval: Duration) -> bool {
        self.is_held_down() && self.delivers_replies(cx, used, interval)
    }

    fn is_held_down(&self) -> bool {
        let mut left = self.left_busy_at.lock();
        left.retain(|at| Clock::system().now() - *at < HOLD_DOWN);
        left.len() >= self.endpoints.len()
    }

    fn delivers_replies(&self, cx: &CallContext, used: &InUse, interval: Duration) -> bool {
        let span = interval.max(self.normal_silence(cx));
        used.last_reply
            .lock()
            .is_some_and(|at| Clock::system().now() - at < span)
    }

    /// Switches to a new connection that overtakes `used`.
    async fn probe(&self, cx: &CallContext, used: &InUse, interval: Duration) -> Health {
        let stagger = interval / 3;
        let clock = Clock::system();
        let count = self.endpoints.len();
        let attempt = |step: usize| async move {
            let at = (used.route.at + 1 + step) % count;
            let connection = Connection::new(&self.endpoints[at], &self.config);
            // Twice, because a cluster that resumes answers all pending reads at once.
            self.read(&connection).await?;
            self.read(&connection).await.map(|()| (at, connection))
        };
        let probe = || stall::race(&clock, stagger, count, attempt);
        let other = async {
            loop {
                sleep(stagger).await;
                if self.is_busy(cx, used, interval) {
                    continue;
                }
                let other = stall::replacement(&clock, probe).await;
                if !self.is_busy(cx, used, interval) {
                    return other;
                }
            }
        };
        let began = clock.now();
        tokio::select! { biased;
            Ok(()) = self.read(&used.connection) => match clock.now() - began < stagger {
                true => Health::Fast,
                false => Health::Slow,
            },
            other = other => {
                self.switch(used.route.moves, |_| other);
                if self.delivers_replies(cx, used, interval) {
                    self.left_busy_at.lock().push(clock.now());
                }
                Health::Dead
            }
        }
    }

    /// Succeeds if a member with a leader responds, even with a denial.
    async fn read(&self, connection: &Connection) -> Result<(), Status> {
        let auth_token = self.auth_token.lock().clone();
        let request = with_headers(empty_read(&self.config.prefix), auth_token);
        let mut grpc = Grpc::new(connection.channel.clone());
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::from_error(error.into()))?;
        let codec = ProstCodec::<RangeRequest, RangeResponse>::default();
        match grpc
            .unary(request, PathAndQuery::from_static(rpc::RANGE), codec)
            .await
        {
            Err(status) if failure::from_status(&status).1 == Remedy::AnotherMember => Err(status),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::etcd::Config;

    #[tokio::test(start_paused = true)]
    async fn only_an_overdue_renewal_ends_the_hold_down() {
        let router = Router::new(&Config::from_url("etcd://unused.invalid").unwrap(), 0).unwrap();
        let ttl = Duration::from_secs(4);
        let renewal = &CallContext::NORMAL.renewing([ttl].into_iter());
        let cases = [
            (CallContext::NORMAL, ttl, true),
            (renewal, ttl / 5, true),
            (renewal, ttl / 3, false),
        ];
        for (cx, pending_for, is_kept) in cases {
            router.left_busy_at.lock().push(Clock::system().now());
            let call = router.end_hold_down_if_overdue(cx);
            Clock::virtual_time().within(pending_for, call).await;
            assert_eq!(router.is_held_down(), is_kept);
        }
    }

    #[tokio::test]
    async fn the_hold_down_begins_after_a_replacement_for_each_member() {
        let config = Config::from_url("etcd://a.invalid,b.invalid,c.invalid").unwrap();
        let router = Router::new(&config, 0).unwrap();
        for is_held_down in [false, false, true] {
            router.left_busy_at.lock().push(Clock::system().now());
            assert_eq!(router.is_held_down(), is_held_down);
        }
    }

    #[tokio::test]
    async fn after_a_stall_each_request_still_has_time_for_a_probe() {
        let router = Router::new(&Config::from_url("etcd://unused.invalid").unwrap(), 0).unwrap();
        let sent = Instant::ORIGIN;
        (0..2).for_each(|_| {
            router
                .latency
                .record(sent, sent.after(Duration::from_secs(60)))
        });
        assert_eq!(
            router.normal_silence(CallContext::NORMAL),
            router.config.call_timeout / 2
        );
        let renewal = &CallContext::NORMAL.renewing([30, 4].map(Duration::from_secs).into_iter());
        let silence = router.normal_silence(renewal);
        assert_eq!(silence, Duration::from_millis(500));
    }
}
