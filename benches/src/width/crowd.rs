//! The other locks, holders, waiters and jobs beside which a call is measured.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold::{Client, Guard};
use leasehold_testkit::conformance::client::patient;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{NAME, OTHERS, PERMITS, rust::run_job};

/// So long that no renewal falls into a measurement.
const TTL: Duration = Duration::from_secs(3600);

const PATIENCE: Duration = Duration::from_secs(120);

/// How many members arrive at once.
const BATCH: usize = 50;

/// What a crowd consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Member {
    Name,
    /// A name that begins with the measured one.
    Child,
    Permit,
    Reader,
    Waiter,
    Job,
}

/// A crowd in a store, kept by a client that is not measured.
pub(super) struct Gathering {
    member: Option<Member>,
    client: Client,
    size: usize,
    guards: Vec<Guard>,
    arriving: JoinSet<Result<Option<Guard>>>,
}

impl Gathering {
    pub(super) async fn new(member: Option<Member>, url: &str) -> Result<Self> {
        let client = patient().connect(url).await?;
        let mut guards = Vec::new();
        if member == Some(Member::Waiter) {
            guards.push(client.lock(NAME).with_wait(PATIENCE).acquire().await?);
        }
        Ok(Self {
            member,
            client,
            size: 0,
            guards,
            arriving: JoinSet::new(),
        })
    }

    pub(super) async fn grow_to(&mut self, size: usize) -> Result<()> {
        let Some(member) = self.member else {
            return Ok(());
        };
        while self.size < size {
            let numbers = self.size..size.min(self.size + BATCH);
            self.size = numbers.end;
            for number in numbers {
                let client = self.client.clone();
                self.arriving.spawn(arrive(client, member, number));
            }
            let arrived = timeout(PATIENCE, self.wait_for_arrivals()).await;
            arrived.with_context(|| format!("it does not reach {} members", self.size))??;
        }
        Ok(())
    }

    async fn wait_for_arrivals(&mut self) -> Result<()> {
        if self.member == Some(Member::Waiter) {
            while self.client.inspect(NAME).await?.waiting() < self.size {
                sleep(Duration::from_millis(50)).await;
            }
            return Ok(());
        }
        while let Some(guard) = self.arriving.join_next().await {
            self.guards.extend(guard??);
        }
        Ok(())
    }

    pub(super) async fn disperse(mut self) -> Result<()> {
        self.arriving.shutdown().await;
        while !self.guards.is_empty() {
            let batch = self.guards.drain(self.guards.len().saturating_sub(BATCH)..);
            let releases = JoinSet::from_iter(batch.map(Guard::release));
            for released in releases.join_all().await {
                released?;
            }
        }
        Ok(self.client.shutdown(PATIENCE).await?)
    }
}

async fn arrive(client: Client, member: Member, number: usize) -> Result<Option<Guard>> {
    let ttl = TTL.min(client.capabilities().max_ttl.get());
    let lock = |name: String| client.lock(name).with_ttl(ttl);
    Ok(Some(match member {
        Member::Name => lock(format!("{OTHERS}{number}")).acquire().await?,
        Member::Child => lock(format!("{NAME}/{number}")).acquire().await?,
        Member::Waiter => client.lock(NAME).acquire().await?,
        Member::Reader => client.rw_lock(NAME).with_ttl(ttl).read().await?,
        Member::Permit => {
            let semaphore = client.semaphore(NAME, PERMITS);
            semaphore.with_ttl(ttl).acquire().await?
        }
        Member::Job => {
            Box::pin(run_job(&client, &format!("{OTHERS}{number}"))).await?;
            return Ok(None);
        }
    }))
}
