//! Releases over a line that fails.

use std::{future::ready, time::Duration};

use tokio::{sync::oneshot, time::sleep};

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{
    Client, ErrorKind, Guard, Lease, LockRequest,
    backend::{Backend, CallContext, Event, Request, Wait, memory::Memory},
    terms::UnlessBusy,
};

/// How long a release tries by default.
const LIMIT: Duration = Duration::from_secs(5);

fn on_a_bad_line(memory: &Memory) -> (Shaky, Client) {
    let shaky = Shaky::new(memory);
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    (shaky, client)
}

/// A lease of `job` that lives by its TTL of 30 s alone.
async fn lease(memory: &Memory) -> Lease {
    let guard = client(memory).lock("job").acquire().await.expect("free");
    guard.into_lease().await.expect("handed over")
}

#[tokio::test(start_paused = true)]
async fn a_release_is_tried_until_the_store_is_back() {
    let (shaky, client) = on_a_bad_line(&Memory::new());
    let guard = client.lock("job").acquire().await.expect("free");
    for _ in 0..4 {
        shaky.plan(Call::Release, InjectedFault::Unsent);
    }
    guard.release().await.expect("confirmed in the end");
    assert_eq!(shaky.released(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_release_whose_answer_was_lost_is_a_release() {
    let memory = Memory::new();
    let (shaky, client) = on_a_bad_line(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    shaky.plan(Call::Release, InjectedFault::Cut);
    guard.release().await.expect("released by the first try");
    let lease = lease(&memory).await;
    shaky.plan(Call::Release, InjectedFault::Cut);
    client.release(lease).await.expect("here too");
    assert_eq!(shaky.released(), 4);
}

/// The push of the grant of `guard`.
fn push(guard: &Guard) -> Event {
    Event::Granted {
        name: guard.name().clone(),
        owner: guard.owner().clone(),
        token: guard.fencing_token(),
        seq: 0,
    }
}

/// A second release would drop the minimum hold, and make the first one report a loss.
#[tokio::test(start_paused = true)]
async fn a_late_push_does_not_overtake_a_release() {
    for way in ["release", "drop", "shutdown"] {
        let memory = Memory::new();
        let (shaky, holder) = on_a_bad_line(&memory);
        let lock = holder.lock("job").with_min_hold(LIMIT * 10);
        let guard = lock.acquire().await.expect("free");
        let push = push(&guard);
        shaky.plan(Call::Release, InjectedFault::Unsent);
        let release = async {
            match way {
                "release" => guard.release().await.expect("not lost"),
                "drop" => drop(guard),
                _ => holder.shutdown(LIMIT).await.expect("confirmed"),
            }
        };
        let late = async {
            tokio::task::yield_now().await;
            shaky.tell(push);
        };
        tokio::join!(biased; release, late);
        sleep(LIMIT).await;
        assert_eq!(shaky.released(), 1, "{way}");
        let other = client(&memory)
            .lock("job")
            .try_acquire()
            .await
            .unless_busy();
        assert!(other.expect("answered").is_none(), "{way}");
        assert_eq!(holder.driver().shared.registry.all().len(), 0, "{way}");
    }
}

/// A delayed heartbeat can queue the owner again after its release.
#[tokio::test(start_paused = true)]
async fn an_unclaimed_grant_expires_without_a_release() {
    let memory = Memory::new();
    let (shaky, waiter) = on_a_bad_line(&memory);
    let lock = waiter.lock("job").with_ttl(LIMIT * 100);
    let guard = lock.acquire().await.expect("free");
    let (name, owner) = (guard.name().clone(), guard.owner().clone());
    let mut heartbeat = Request::new(name, owner, guard.mode(), guard.ttl());
    heartbeat.wait = Some(Wait::new(1, None, LIMIT));
    guard.release().await.expect("held");
    let other = client(&memory).lock("job");
    let holder = other.acquire().await.expect("free");
    memory
        .acquire(CallContext::NORMAL, &heartbeat)
        .await
        .expect("queued");
    holder.release().await.expect("held");
    sleep(Duration::from_secs(8)).await;
    assert!(!other.inspect().await.expect("answered").is_free());
    sleep(Duration::from_secs(1)).await;
    assert!(other.inspect().await.expect("answered").is_free());
    assert_eq!(shaky.released(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_a_renewal_that_is_about_to_be_sent() {
    let (shaky, client) = on_a_bad_line(&Memory::new());
    let guard = client.lock("job").acquire().await.expect("free");
    let (begun, so_far) = oneshot::channel();
    let line = shaky.clone();
    shaky.do_before_renewal(async move {
        let release = guard.release();
        tokio::pin!(release);
        tokio::select! { biased; _ = &mut release => {} () = ready(()) => {} }
        let _ = begun.send(line.released());
        release.await.expect("held until then");
    });
    assert_eq!(so_far.await, Ok(0));
    while shaky.released() == 0 {
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_gives_up_after_its_limit_and_with_the_lease() {
    let (shaky, client) = on_a_bad_line(&Memory::new());
    shaky.break_off("job");
    for (ttl, limit) in [(30, LIMIT), (2, Duration::from_secs(2))] {
        let name = format!("job/{ttl}");
        let lock = client.lock(name).with_ttl(Duration::from_secs(ttl));
        let guard = lock.acquire().await.expect("free");
        let begun = client.clock().now();
        let told = guard.release().await.expect_err("the store is unavailable");
        assert_eq!(told.kind(), ErrorKind::Unavailable);
        let took = client.clock().now() - begun;
        assert!(took >= limit && took < limit + limit / 4, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn several_locks_are_released_under_one_limit() {
    let (shaky, client) = on_a_bad_line(&Memory::new());
    let names = (0..6).map(|at| format!("job/{at}"));
    let all = client.lock_all(names).acquire().await.expect("free");
    for _ in 0..5 {
        shaky.plan(Call::Release, InjectedFault::Swallowed);
    }
    shaky.plan(Call::Release, InjectedFault::Good);
    (0..99).for_each(|_| shaky.plan(Call::Release, InjectedFault::Swallowed));
    let begun = client.clock().now();
    all.release().await.expect_err("five are not answered");
    let took = client.clock().now() - begun;
    assert!(took < LIMIT * 5 / 4, "{took:?}");
    assert_eq!(shaky.released(), 1, "the one that hangs holds up no other");
}

#[tokio::test(start_paused = true)]
async fn releasing_a_lease_never_lengthens_it() {
    let memory = Memory::new();
    let lease = lease(&memory).await;
    let (shaky, client) = on_a_bad_line(&memory);
    shaky.break_off("job");
    sleep(Duration::from_secs(20)).await;
    let told = client
        .release(lease)
        .await
        .expect_err("the store is unavailable");
    assert_eq!(told.kind(), ErrorKind::Unavailable);
    let status = client.inspect("job").await.expect("answered");
    let left = status.holders[0].remaining.expect("a lease");
    assert!(left <= Duration::from_secs(10) - LIMIT, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_this_client_renews_is_released_by_its_guard_alone() {
    let memory = Memory::new();
    let lease = lease(&memory).await;
    let client = client(&memory);
    let guard = client.adopt(lease.clone()).await.expect("held");
    let told = client.release(lease.clone()).await.expect_err("adopted");
    assert_eq!(told.kind(), ErrorKind::Conflict);
    guard.release().await.expect("held");
    let told = client.release(lease).await.expect_err("over");
    assert_eq!(told.kind(), ErrorKind::Lost);
}

/// The store may have lengthened the lease though nobody heard of it, so as long it may be taken.
#[tokio::test(start_paused = true)]
async fn a_release_is_tried_for_as_long_as_an_unanswered_extension_may_last() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let guard = client.lock("job").acquire().await.expect("free");
    (0..2).for_each(|_| shaky.plan(Call::Renew, InjectedFault::Cut));
    let extension = guard.extend(Duration::from_secs(3600)).await;
    extension.expect_err("unanswered");
    shaky.memory.unavailable(true);
    drop(guard);
    sleep(Duration::from_secs(120)).await;
    shaky.memory.unavailable(false);
    client.driver().shared.pending.idle().await;
    assert!(client.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn a_release_is_retried_for_as_long_as_its_crash_hold_lasts() {
    const MINUTE: Duration = Duration::from_secs(60);
    // Without its reply, only the request says how long the store keeps the lock.
    for is_reply_lost in [false, true] {
        let memory = Memory::new();
        let (shaky, holder) = on_a_bad_line(&memory);
        let mut request = LockRequest::new(["job"]);
        (request.confirm_expiry, request.crash_hold) = (true, Some(10 * MINUTE));
        shaky.break_off("job");
        if is_reply_lost {
            (0..1000).for_each(|_| shaky.plan(Call::Acquire, InjectedFault::Cut));
            holder.acquire(&request).await.expect_err("no reply");
        } else {
            let guard = holder.acquire(&request).await.expect("free");
            guard.release().await.expect_err("not sent");
        }
        sleep(5 * MINUTE).await;
        let next = client(&memory).lock("job").with_wait(MINUTE);
        assert!(
            next.try_acquire()
                .await
                .unless_busy()
                .expect("answered")
                .is_none()
        );
        shaky.break_off("other names");
        let _next = next.acquire().await.expect("free before the hold ends");
    }
}
