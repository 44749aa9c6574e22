//! Leases against a store that fails.

use super::*;

fn lease(ttl: i64, length: i64) -> Lease {
    let (clock, id, ttl, length) = (Clock::system(), 1, span(ttl), span(length));
    let all = Leases::new(mpsc::unbounded_channel().0);
    all.begin(Terms { id, ttl, length }, clock.now().after(length), &clock)
}

#[test]
fn b03_seconds_are_rounded_up() {
    for (millis, expected) in [(100, 2), (1999, 2), (2000, 2), (2001, 3), (30_000, 30)] {
        assert_eq!(seconds(Ttl::from_millis(millis).unwrap()), expected);
    }
}

#[test]
fn what_a_server_adds_to_a_lease_is_told() {
    let told = |left, ttl| told(Duration::from_secs(left), Ttl::from_millis(ttl).unwrap());
    let cases = [
        (33, 30_000, 30),
        (20, 30_000, 20),
        (4, 3_000, 3),
        (15, 2_000, 15),
    ];
    for (left, ttl, expected) in cases {
        assert_eq!(told(left, ttl), Duration::from_secs(expected));
    }
}

/// In an outage, the failure of a transaction would hide that of a lease request.
#[tokio::test]
async fn a_lease_request_that_fails_confirms_nothing() {
    use crate::backend::etcd::{Config, store::Store};
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let config = Config::from_url(&format!("etcd://{}", socket.local_addr().unwrap())).unwrap();
    let store = Store::new(&config).unwrap();
    let (all, clock) = (Leases::new(mpsc::unbounded_channel().0), Clock::system());
    all.retire(CallContext::NORMAL, &store, lease(600, 660))
        .await
        .unwrap();
    let pair = || {
        all.obtain(
            CallContext::NORMAL,
            &store,
            &clock,
            Ttl::clamped(span(600)),
            None,
        )
    };
    let pairs = [pair().await.unwrap()];
    let lease = pairs[0].lease();
    let (kept, later) = (*lease.kept(), clock.now().after(Duration::from_secs(61)));
    all.keep(CallContext::NORMAL, &store, &clock, &pairs, Some(later))
        .await
        .unwrap_err();
    store
        .times_to_live(CallContext::NORMAL, &[1])
        .await
        .unwrap_err();
    lease.taint();
    all.retire(CallContext::NORMAL, &store, lease.clone())
        .await
        .unwrap_err();
    pair().await.unwrap_err();
    assert_eq!(*lease.kept(), kept);
}

#[test]
fn a_lease_ends_for_us_no_later_than_in_the_store() {
    assert!(lease(0, 0).is_over());
    let lease = lease(27, 30);
    let end_in_the_store = Clock::system().now().after(span(30));
    assert!(*lease.kept() <= Some(end_in_the_store) && !lease.is_over());
    lease.end();
    assert!(lease.is_over());
}
