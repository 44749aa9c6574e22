//! Finds out why a request has no response: a slow cluster, a dead connection or a lost proposal.
//!
//! A linearizable read on the request's connection races reads on new connections to the members.

use std::time::Duration;

use http::uri::PathAndQuery;
use leasehold_core::Instant;
use tokio::time::sleep;
use tonic::{Status, client::Grpc};
use tonic_prost::ProstCodec;

use super::{InUse, Members, lock, with_headers};
use crate::{
    backend::{
        common::stall,
        etcd::{
            connection::Connection,
            failure::{self, Remedy},
            rpc,
            store::empty_read,
            wire::{RangeRequest, RangeResponse},
        },
        hedge::Context,
    },
    clock::Clock,
};

/// The last probe of a connection and its time, which all its requests share.
pub(super) type LastProbe = tokio::sync::Mutex<Option<(Instant, Health)>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Fast,
    /// It responds late or not at all, and no new connection does better.
    Slow,
    Dead,
}

impl Members {
    /// Returns when a request that is sent over `used` now is not worth waiting for. On a fast
    /// connection that is after `limit`: etcd drops proposals silently when its leader changes.
    pub(super) async fn request_lost(&self, used: &InUse, limit: Duration) {
        let interval = stall::THRESHOLD.min(self.config.call_timeout / 6);
        let silence = interval.max(self.normal_silence());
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
                    let health = Box::pin(self.probe(used, interval / 3)).await;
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
    fn normal_silence(&self) -> Duration {
        let ttl = Context::current().shortest_ttl.unwrap_or(Duration::MAX);
        let spare = (self.config.call_timeout / 2).min(ttl / 8);
        spare.min(stall::normal_silence(self.latency.get()))
    }

    /// Switches to a new connection that overtakes `used`.
    async fn probe(&self, used: &InUse, stagger: Duration) -> Health {
        let (clock, count) = (Clock::system(), self.endpoints.len());
        let attempt = |step: usize| async move {
            let at = (used.route.at + 1 + step) % count;
            let connection = Connection::new(&self.endpoints[at], &self.config);
            // Twice, because a cluster that resumes answers all pending reads at once.
            self.read(&connection).await?;
            self.read(&connection).await.map(|()| (at, connection))
        };
        let probe = || stall::race(&clock, stagger, count, attempt);
        let other = async {
            sleep(stagger).await;
            stall::replacement(&clock, probe).await
        };
        let began = clock.now();
        tokio::select! { biased;
            Ok(()) = self.read(&used.connection) => match clock.now() - began < stagger {
                true => Health::Fast,
                false => Health::Slow,
            },
            other = other => {
                self.switch(used.route.moves, |_| other);
                Health::Dead
            }
        }
    }

    /// Succeeds if a member with a leader responds, even with a denial.
    async fn read(&self, connection: &Connection) -> Result<(), Status> {
        let ticket = lock(&self.ticket).clone();
        let request = with_headers(empty_read(&self.config.prefix), ticket);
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

    #[tokio::test]
    async fn after_a_stall_each_request_still_has_time_for_a_probe() {
        let members = Members::new(&Config::from_url("etcd://unused.invalid").unwrap(), 0).unwrap();
        members.latency.record(Duration::from_secs(60));
        members.latency.record(Duration::from_secs(60));
        assert_eq!(members.normal_silence(), members.config.call_timeout / 2);
        let renewal = Context::renewing([30, 4].map(Duration::from_secs).into_iter());
        let silence = renewal.scope(async { members.normal_silence() }).await;
        assert_eq!(silence, Duration::from_millis(500));
    }
}
