//! A client keeps no state for a lock that is over.

use std::time::Duration;

use tokio::time::timeout;

use super::shaky::{Call, InjectedFault, Shaky};
use crate::{Client, Renew, backend::memory::Memory};

#[tokio::test(start_paused = true)]
async fn failed_and_cancelled_calls_leave_no_state_in_the_client() {
    let ttl = Duration::from_secs(1);
    let faults = [
        InjectedFault::Unsent,
        InjectedFault::NoAnswer,
        InjectedFault::Swallowed,
        InjectedFault::Late(ttl * 2),
    ];
    for call in [Call::Acquire, Call::Renew, Call::Release, Call::Detach] {
        for fault in faults {
            let store = Shaky::new(&Memory::new());
            store.plan(call, fault);
            let client = Client::new(store).expect("a runtime");
            let lock = client.lock("job").with_ttl(ttl);
            let guard = lock.acquire().await.expect("free");
            drop(timeout(ttl * 2, lock.acquire()).await);
            if let Ok(lease) = guard.into_lease().await {
                drop(client.adopt(lease).await);
            }
            drop(lock.acquire().await.expect("free again"));
            drop(client.rw_lock("job").read().await.expect("free again"));
            let pool = client.semaphore("pool", 2).with_renew(Renew::Never);
            let permit = pool.acquire().await.expect("free");
            drop(permit.extend(ttl * 60).await);
            drop(permit);
            let shared = &client.driver().shared;
            shared.pending.idle().await;
            let left = (shared.registry.all().len(), shared.schedule.len());
            assert_eq!(left, (0, 0), "{call:?}: {fault:?}");
            assert!(shared.releases.is_empty(), "{call:?}: {fault:?}");
        }
    }
}
