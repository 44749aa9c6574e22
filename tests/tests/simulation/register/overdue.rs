//! A permit on a bucket is handed over as a lease, which is renewed too late.

use std::time::Duration;

use leasehold::{Client, ErrorKind, FencingToken, Lease};
use leasehold_testkit::UnlessBusy;
use leasehold_tests::sim_register::Profile;
use tokio::time::sleep;

use super::scene::{SECOND, Scene};

const TTL: Duration = Duration::from_secs(8);

/// The lease is so `old`, and the clients are on three machines.
async fn lease(old: Duration) -> (Lease, [Client; 3]) {
    let scene = Scene::new(Profile::Bucket, 1);
    let pool = scene.client().await.semaphore("pool", 3).with_ttl(TTL);
    let lease = pool.acquire().await.unwrap().into_lease().await.unwrap();
    sleep(old).await;
    let clients = [
        scene.client().await,
        scene.client().await,
        scene.client().await,
    ];
    (lease, clients)
}

async fn join_and_leave(client: &Client) -> FencingToken {
    let permit = client.semaphore("pool", 3).acquire().await.unwrap();
    let token = permit.fencing_token();
    permit.release().await.unwrap();
    token
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_brings_back_no_old_token() {
    let (lease, [first, renewer, second]) = lease(TTL + 3 * SECOND).await;
    let token = join_and_leave(&first).await;
    assert!(token > lease.fencing_token());
    let renewed = renewer.renew(&lease, TTL).await;
    assert!(join_and_leave(&second).await > token);
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
}

/// The wall clocks may have jumped, so its holder may still be working.
#[tokio::test(start_paused = true)]
async fn a_lease_that_was_passed_over_keeps_a_writer_out_for_its_ttl() {
    let (_, [first, writer, _]) = lease(TTL + 3 * SECOND).await;
    join_and_leave(&first).await;
    sleep(TTL - SECOND).await;
    assert!(writer.lock("pool").try_acquire().await.was_busy());
    sleep(2 * SECOND).await;
    assert!(!writer.lock("pool").try_acquire().await.was_busy());
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_nobody_has_passed_over_is_renewed_and_shares_its_token() {
    for is_overdue in [false, true] {
        let old = if is_overdue { TTL * 2 } else { TTL / 2 };
        let (lease, [first, renewer, second]) = lease(old).await;
        match is_overdue {
            true => assert!(first.lock("pool").try_acquire().await.was_busy()),
            false => assert_eq!(join_and_leave(&first).await, lease.fencing_token()),
        }
        renewer.renew(&lease, TTL).await.unwrap();
        assert_eq!(join_and_leave(&second).await, lease.fencing_token());
        renewer.release(lease).await.unwrap();
    }
}
