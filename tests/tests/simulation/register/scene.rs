//! A simulated register without random faults, for a scripted case.

use std::time::Duration;

use leasehold::{Client, Guard, Result};
use leasehold_testkit::progress::{Network, Routes, Simulated};
use leasehold_tests::sim_register::{Archive, Profile};
use tokio::{task::JoinHandle, time::sleep};

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) struct Scene {
    pub(super) network: Simulated<Archive>,
    pub(super) archive: Archive,
}

impl Scene {
    pub(super) fn new(profile: Profile, seed: u64) -> Self {
        let mut archive = None;
        let network = Simulated::new(seed, |it| archive.insert(profile.stage(it)).clone());
        let archive = archive.unwrap();
        Self { network, archive }
    }

    /// A client on a machine of its own, near the store.
    pub(super) async fn client(&self) -> Client {
        self.client_at(2 * MILLISECOND).await
    }

    pub(super) async fn client_at(&self, round_trip: Duration) -> Client {
        let (client, set_distance) = self.network.connect_apart(Client::builder()).await;
        set_distance(round_trip);
        client
    }

    pub(super) fn requests(&self) -> u64 {
        self.network.traffic().1
    }
}

/// Runs `acquire` until it has had the time to join the queue.
pub(super) async fn enqueue(
    acquire: impl Future<Output = Result<Guard>> + Send + 'static,
) -> JoinHandle<Result<Guard>> {
    let waiter = tokio::spawn(acquire);
    sleep(200 * MILLISECOND).await;
    waiter
}
