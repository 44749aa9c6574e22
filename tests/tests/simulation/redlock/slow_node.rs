//! A minority that serves fewer requests than it gets.

use std::time::Duration;

use leasehold::Renew;
use leasehold_testkit::UnlessBusy;
use leasehold_tests::simulated::{
    Reply,
    redlock::{Link, Quorum},
};
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn a_slow_node_fails_no_call_and_its_backlog_is_bounded() {
    for name in ["free", "held"] {
        let quorum = Quorum::new(1, 3, Duration::from_secs(60));
        let client = quorum.connect(Link::new(10, 0)).await;
        sleep(Duration::from_secs(1)).await;
        let _held = client.lock("held").acquire().await.unwrap();
        quorum.slow(2, Duration::from_millis(40));
        for _ in 0..200 {
            let began = quorum.now();
            let guard = client.lock(name).try_acquire().await.unless_busy().unwrap();
            assert_eq!(guard.is_some(), name == "free");
            assert!(quorum.now() - began <= Duration::from_millis(25));
            drop(guard);
            sleep(Duration::from_millis(30)).await;
        }
        quorum.take_requests();
        quorum.slow(2, Duration::ZERO);
        sleep(Duration::from_secs(20)).await;
        let requests = quorum.take_requests();
        let backlog = requests.iter().filter(|it| it.node == 2).count();
        assert!(backlog <= 40, "{name}: {backlog} requests");
        assert_eq!(
            quorum.store(2, |it| it.names().len()),
            2,
            "a lock was left behind"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_force_release_waits_for_a_hung_node_once_and_still_reaches_it() {
    let quorum = Quorum::new(1, 3, Duration::from_secs(60));
    let link = Link::new(2, 0);
    let (client, operator) = (quorum.connect(link).await, quorum.connect(link).await);
    let lock = client.lock("a").with_renew(Renew::Never);
    let guard = lock.acquire().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    quorum.hang(2, true);
    let began = quorum.now();
    let forced = operator.force_release("a", guard.owner().as_str()).await;
    assert!(forced.unwrap());
    assert!(quorum.now() - began < Duration::from_millis(1500));
    quorum.hang(2, false);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(quorum.command(2, &["EXISTS", "lock:a"]), Reply::Int(0));
}
