//! A shutdown that waits for running work.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, ErrorKind, JobOutcome, backend::memory::Memory, terms::UnlessBusy};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_job_finishes_and_keeps_its_result() {
    for (result, outcome) in [
        (Ok(()), JobOutcome::Succeeded),
        (Err(()), JobOutcome::Failed),
    ] {
        let memory = Memory::new();
        let (client, monitor) = (client(&memory), client(&memory));
        let job = client.lock("job").once_per(60 * MINUTE).with_record(true);
        let work = job.run(async |_| {
            sleep(2 * MINUTE).await;
            result
        });
        let drain = async {
            sleep(MINUTE).await;
            let begun = client.clock().now();
            assert_eq!(client.drain(10 * MINUTE).await.unwrap(), []);
            client.clock().now() - begun
        };
        let (ran, waited) = tokio::join!(biased; work, drain);
        assert_eq!(ran.unwrap(), result.map(Some));
        assert_eq!(waited.as_secs(), 60);
        let record = monitor.job("job").await.unwrap().unwrap();
        assert_eq!(record.last_run.outcome, outcome);
        assert_eq!(
            client.ping().await.unwrap_err().kind(),
            ErrorKind::Unavailable
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_release_arrives_although_it_must_be_repeated() {
    let memory = Memory::new();
    let shaky = Shaky::new(&memory);
    let leaving = Client::new(shaky.clone()).unwrap();
    let guard = leaving.lock("job").acquire().await.unwrap();
    (0..4).for_each(|_| shaky.plan(Call::Release, InjectedFault::Unsent));
    let (held, ()) = tokio::join!(biased; leaving.quiesce(MINUTE), async { drop(guard) });
    assert_eq!(held.unwrap(), []);
    assert!(client(&memory).inspect("job").await.unwrap().is_free());
}

#[tokio::test(start_paused = true)]
async fn guards_that_outlast_the_limit_stay_held_and_renewed() {
    let client = client(&Memory::new());
    let guard = client.lock("slow").acquire().await.unwrap();
    let held = client.drain(MINUTE).await.unwrap();
    assert_eq!(held, [guard.name().clone()]);
    sleep(10 * MINUTE).await;
    guard.release().await.unwrap();
    assert_eq!(client.drain(MINUTE).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_acquisition_is_refused_at_once() {
    let memory = Memory::new();
    let (client, other) = (client(&memory), client(&memory));
    let _own = client.lock("own").acquire().await.unwrap();
    let _theirs = other.lock("theirs").acquire().await.unwrap();
    let lease = other.lock("lease").acquire().await.unwrap();
    let lease = lease.into_lease().await.unwrap();
    let (queued, begun) = (client.lock("theirs"), client.clock().now());
    let (waited, _) = tokio::join!(biased; queued.acquire(), client.drain(Duration::ZERO));
    let errors = [
        waited.unwrap_err(),
        client
            .lock("a")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap_err(),
        client.lock_all(["a", "b"]).acquire().await.unwrap_err(),
        client.adopt(lease).await.unwrap_err(),
        (client.lock("a").once_per(MINUTE).call().await).unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("shutting down"), "{error}");
    }
    assert_eq!(client.clock().now() - begun, Duration::ZERO);
    sleep(Duration::from_secs(1)).await;
    assert!(other.inspect("theirs").await.unwrap().waiters.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_grant_in_flight_is_undone_and_uses_up_no_period() {
    let memory = Memory::new();
    let shaky = Shaky::new(&memory);
    let leaving = Client::new(shaky.clone()).unwrap();
    let _own = leaving.lock("own").acquire().await.unwrap();
    shaky.plan(
        Call::Acquire,
        InjectedFault::Late(Duration::from_millis(500)),
    );
    let job = leaving.lock("job").once_per(60 * MINUTE);
    let (taken, _) = tokio::join!(biased; job.call(), leaving.drain(MINUTE));
    assert_eq!(taken.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(client(&memory).inspect("job").await.unwrap().is_free());
}

#[tokio::test(start_paused = true)]
async fn an_adoption_in_flight_is_refused_and_leaves_its_lease() {
    let memory = Memory::new();
    let shaky = Shaky::new(&memory);
    let (leaving, other) = (Client::new(shaky.clone()).unwrap(), client(&memory));
    let _own = leaving.lock("own").acquire().await.unwrap();
    let lease = other.lock("lease").acquire().await.unwrap();
    let lease = lease.into_lease().await.unwrap();
    shaky.plan(
        Call::Detach,
        InjectedFault::Late(Duration::from_millis(500)),
    );
    let drain = leaving.drain(Duration::from_secs(1));
    let (adopted, _) = tokio::join!(biased; leaving.adopt(lease.clone()), drain);
    assert_eq!(adopted.unwrap_err().kind(), ErrorKind::Unavailable);
    other.adopt(lease).await.unwrap().check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_in_flight_is_running_work() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).unwrap();
    let writer = client.rw_lock("rw").write().await.unwrap();
    shaky.plan(
        Call::Downgrade,
        InjectedFault::Late(Duration::from_millis(500)),
    );
    let (reader, held) = tokio::join!(biased; writer.downgrade(), client.drain(MINUTE));
    assert_eq!(held.unwrap().len(), 1);
    reader.unwrap().check().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_was_asked_to_release_keeps_others_out_until_it_has_stopped() {
    let memory = Memory::new();
    let (client, operator) = (client(&memory), client(&memory));
    let guard = client.lock("job").acquire().await.unwrap();
    let owner = operator.inspect("job").await.unwrap().holders.remove(0);
    assert!(operator.ask_to_release("job", &owner.value).await.unwrap());
    guard.lost().await;
    assert_eq!(client.drain(MINUTE / 60).await.unwrap().len(), 1);
    assert!(!operator.inspect("job").await.unwrap().is_free());
    let begun = client.clock().now();
    let (held, ()) = tokio::join!(biased; client.drain(MINUTE), async { drop(guard) });
    assert_eq!(
        (held.unwrap(), (client.clock().now() - begun).as_secs()),
        (vec![], 0)
    );
}
