//! A call succeeds as the first after the client's idle connections were dropped.

use std::pin::Pin;

use leasehold::{Client, Result};
use tokio::time::sleep;

use super::{Condition, Network, SECOND, Symptom, connect};
use crate::UnlessBusy;

/// Whether a call had the result that it has on a healthy network.
type Outcome = Pin<Box<dyn Future<Output = Result<bool>> + Send>>;

type Call = fn(Client, String) -> Outcome;

/// The calls without a wait that begin with nothing.
const CALLS: [(&str, Call); 6] = [
    ("try_acquire", |client, name| {
        Box::pin(async move {
            Ok(client
                .lock(name)
                .try_acquire()
                .await
                .unless_busy()?
                .is_some())
        })
    }),
    ("lock_all", |client, name| {
        let lock = client.lock_all([format!("{name} 1"), format!("{name} 2")]);
        Box::pin(async move { Ok(lock.try_acquire().await.unless_busy()?.is_some()) })
    }),
    ("once_per", |client, name| {
        Box::pin(async move {
            let job = client.lock(name).once_per(3600 * SECOND);
            Ok(!client.capabilities().min_hold || job.call().await?.into_run().is_some())
        })
    }),
    ("inspect", |client, name| {
        Box::pin(async move { Ok(client.inspect(&name).await?.is_free()) })
    }),
    ("list", |client, name| {
        Box::pin(async move { Ok(client.list(&name).await?.is_empty()) })
    }),
    ("ping", |client, _| {
        Box::pin(async move { client.ping().await.map(|()| true) })
    }),
];

/// A call without a wait succeeds although its idle connections were dropped.
pub async fn calls_survive_a_dropped_connection(network: &impl Network) {
    let mut faults = Vec::new();
    for symptom in [Symptom::Reset, Symptom::Silence] {
        for (name, call) in CALLS {
            let client = connect(network).await;
            fill_pool(&client).await;
            sleep(SECOND / 2).await;
            let name = format!("{name} after {symptom:?}");
            network.set(Condition::Dropped(symptom));
            faults.extend(violation(network, &name, call(client, name.clone())).await);
            network.set(Condition::Healthy);
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// The other calls that reach the store. Those of a row have a client each, and share one drop.
const OTHER_CALLS: [[&str; 4]; 3] = [
    ["adopt", "renew", "release a lease", "into_lease"],
    ["extend", "downgrade", "proclaim", "release"],
    ["force_release", "ask_to_release", "acquire", "forget_job"],
];

/// So does every other call after a pause, also one whose request must not be repeated.
pub async fn every_call_survives_a_dropped_connection(network: &impl Network) {
    let (mut clients, mut faults) = (Vec::new(), Vec::new());
    for _ in OTHER_CALLS[0] {
        clients.push(connect(network).await);
    }
    for symptom in [Symptom::Reset, Symptom::Silence] {
        for row in OTHER_CALLS {
            let mut prepared = Vec::new();
            for (call, client) in row.into_iter().zip(&clients) {
                let name = format!("{call} after {symptom:?}");
                let call = Box::pin(prepare(call, client.clone(), name.clone())).await;
                fill_pool(client).await;
                prepared.push((name, call.expect("on a healthy network")));
            }
            sleep(SECOND * 5 / 4).await;
            network.set(Condition::Dropped(symptom));
            for (name, call) in prepared {
                faults.extend(violation(network, &name, call).await);
            }
            network.set(Condition::Healthy);
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Makes `call`, and describes its failure.
async fn violation(network: &impl Network, name: &str, call: Outcome) -> Option<String> {
    let before = network.traffic().0;
    let outcome = call.await;
    let opened = network.traffic().0 - before;
    (!matches!(outcome, Ok(true)))
        .then(|| format!("{name}, with {opened} new connections: {outcome:?}"))
}

/// Takes what `call` needs, and returns the call itself. One that the store lacks succeeds.
async fn prepare(call: &'static str, client: Client, name: String) -> Result<Outcome> {
    let (can, ttl) = (client.capabilities(), 60 * SECOND);
    if call == "proclaim" && can.notes {
        let leader = client.election(name).with_ttl(ttl).campaign("old").await?;
        return Ok(Box::pin(async move {
            leader.proclaim("new").await.map(|()| true)
        }));
    }
    let guard = client.lock(&name).with_ttl(ttl).acquire().await?;
    if can.detach && matches!(call, "adopt" | "renew" | "release a lease") {
        let lease = guard.into_lease().await?;
        return Ok(Box::pin(async move {
            match call {
                "adopt" => client.adopt(lease).await?.release().await.map(|()| true),
                "renew" => client.renew(&lease, ttl).await.map(|_| true),
                _ => client.release(lease).await.map(|()| true),
            }
        }));
    }
    Ok(Box::pin(async move {
        let owner = guard.owner().as_str();
        match call {
            "into_lease" if can.detach => guard.into_lease().await.map(|_| true),
            "extend" => guard.extend(ttl).await.map(|_| true),
            "downgrade" if can.downgrade => guard.downgrade().await.map(|_| true),
            "release" => guard.release().await.map(|()| true),
            "force_release" => client.force_release(&name, owner).await,
            // Whether a holder is told depends on its notifications, which were dropped too.
            "ask_to_release" => client.ask_to_release(&name, owner).await.map(|_| true),
            "acquire" => client.lock(name + " 2").acquire().await.map(|_| true),
            "forget_job" if can.min_hold => client.forget_job(&name).await.map(|found| !found),
            _ => Ok(true),
        }
    }))
}

/// Concurrent calls leave several connections in a pool.
async fn fill_pool(client: &Client) {
    let cycle = async |name| {
        let guard = client.lock(name).acquire().await.expect("free");
        guard.release().await.expect("held");
    };
    tokio::join!(biased; cycle("a"), cycle("b"), cycle("c"), cycle("d"));
}
