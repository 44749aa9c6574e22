//! A job's record on etcd, whose writer repeats a failed attempt under the same owner.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Client, JobOutcome,
    backend::{Backend, CallContext, ClientHandle, ClientId},
    clock::Clock,
    random::Random,
};
use leasehold_core::{Attempt, Mode, Request};
use leasehold_tests::ordered_queue::{Fault, Rpc};
use tokio::time::sleep;

use super::fixture::*;

const HOUR: Duration = secs(3600);

fn record(number: u128) -> Request {
    let mut request = request(number, Mode::Read);
    request.min_hold = Some(HOUR);
    request
}

#[tokio::test(start_paused = true)]
async fn an_owner_whose_release_lost_its_reply_has_ended() {
    let (cluster, store) = etcd();
    let request = record(1);
    take(&store, &request).await;
    store.link.fail_next(Rpc::Write, Fault::ReplyLost);
    let release = store.release(
        CallContext::NORMAL,
        &request.name,
        &request.owner,
        request.min_hold,
    );
    release.await.unwrap_err();
    let kept = entries(&cluster);
    for _ in 0..2 {
        assert_eq!(
            store.acquire(CallContext::NORMAL, &request).await.unwrap(),
            Attempt::Ended
        );
        let release = store.release(
            CallContext::NORMAL,
            &request.name,
            &request.owner,
            request.min_hold,
        );
        release.await.unwrap();
    }
    sleep(HOUR / 2).await;
    assert_eq!(entries(&cluster), kept);
}

#[tokio::test(start_paused = true)]
async fn an_owner_whose_entry_expired_in_an_outage_has_not_ended() {
    let (cluster, store) = etcd();
    take(&store, &record(1)).await;
    store.link.fail_next(Rpc::Write, Fault::ReplyLost);
    store
        .acquire(CallContext::NORMAL, &record(2))
        .await
        .unwrap_err();
    store.link.script(|_| Some(Fault::Refused));
    sleep(TTL * 2).await;
    store
        .acquire(CallContext::NORMAL, &record(2))
        .await
        .unwrap_err();
    store.link.script(|_| None);
    take(&store, &record(2)).await;
    sleep(HOUR / 2).await;
    assert_eq!(entries(&cluster).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_owner_whose_lease_awaits_its_revocation_has_not_ended() {
    let (_, store) = etcd();
    take(&store, &record(1)).await;
    store.link.fail_next(Rpc::Create, Fault::RequestLost);
    store
        .acquire(CallContext::NORMAL, &record(2))
        .await
        .unwrap_err();
    store.link.fail_next(Rpc::Revoke, Fault::Refused);
    store
        .acquire(CallContext::NORMAL, &record(2))
        .await
        .unwrap_err();
    take(&store, &record(2)).await;
}

/// Loses the reply to request number `step`, and refuses the later ones for `length`.
fn outage_at(step: u64, length: Duration, clock: Clock) -> impl FnMut(Rpc) -> Option<Fault> {
    let mut steps = 0..;
    let mut end = clock.now();
    move |_| {
        if steps.next() == Some(step) {
            end = clock.now().after(length);
            return Some(Fault::ReplyLost);
        }
        (clock.now() < end).then_some(Fault::Refused)
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_is_recorded_once_after_an_outage_at_any_step() {
    for length in [secs(2), TTL * 2] {
        for step in 0..20 {
            let (cluster, store) = etcd();
            let link = Arc::clone(&store.link);
            let clock = store.attach(ClientHandle::new(ClientId::new(0))).clock;
            let outage = outage_at(step, length, clock);
            let builder = Client::builder().random(Random::seeded(step));
            let client = builder.build(store).unwrap();
            let job = client.lock("n").once_per(HOUR).with_record(true);
            let work = async {
                sleep(secs(1)).await;
                link.script(outage);
                Ok::<_, ()>(())
            };
            job.run(async move |_| work.await).await.unwrap().unwrap();
            sleep(length + TTL).await;
            let case = format!("{length:?} from request {step}");
            let before = cluster.server.with(|it| it.keys_read());
            sleep(TTL).await;
            let after = cluster.server.with(|it| it.keys_read());
            assert_eq!(after, before, "it is still retried: {case}");
            link.script(|_| None);
            let record = client.job("n").await.unwrap().unwrap();
            assert_eq!(record.last_run.outcome, JobOutcome::Succeeded, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reading_a_record_with_twenty_runs_asks_for_three_leases() {
    let (cluster, store) = etcd();
    let client = Client::builder()
        .random(Random::seeded(0))
        .build(store)
        .unwrap();
    let job = client.lock("n").once_per(HOUR).with_record(true);
    for _ in 0..22 {
        job.run_now(async |_| Ok::<_, ()>(()))
            .await
            .unwrap()
            .unwrap();
    }
    let before = cluster.server.with(|it| it.leases_read);
    assert_eq!(client.job_history("n").await.unwrap().len(), 20);
    assert_eq!(cluster.server.with(|it| it.leases_read) - before, 3);
}
