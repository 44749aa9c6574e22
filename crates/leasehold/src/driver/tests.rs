use std::time::Duration;

use crate::{Client, ErrorKind, Loss, Mode, Renew, RunError, backend::memory::Memory};

mod answers;
mod batches;
mod drain;
mod ending;
mod flush;
mod hand_over;
mod leftovers;
mod lifecycle;
mod limits;
mod load;
mod logins;
mod overdue;
mod overload;
mod panics;
mod queued;
mod releasing;
mod requests;
mod shaky;
mod short_lease;
mod slow;
mod telemetry;
mod tries;
mod waits;

fn client(memory: &Memory) -> Client {
    Client::new(memory.clone()).expect("a runtime is there")
}

#[tokio::test(start_paused = true)]
async fn a_release_hands_the_lock_to_the_waiter() {
    let memory = Memory::new();
    let lock = client(&memory).lock("job");
    let guard = lock.acquire().await.expect("free");
    let other = client(&memory).lock("job");
    let waiter = tokio::spawn(async move { other.acquire().await });
    while lock.inspect().await.expect("answered").waiters.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let token = guard.fencing_token();
    guard.release().await.expect("held");
    let next = waiter.await.expect("no panic").expect("its turn");
    assert!(next.fencing_token() > token);
    tokio::time::sleep(Duration::from_millis(110)).await;
    assert!(next.remaining() > Duration::from_secs(29), "its full TTL");
}

#[tokio::test(start_paused = true)]
async fn b08_an_outage_longer_than_the_ttl_is_told_by_the_deadline() {
    let memory = Memory::new();
    let client = client(&memory);
    let lock = client.lock("job").with_ttl(Duration::from_secs(3));
    let guard = lock.acquire().await.expect("free");
    memory.unavailable(true);
    let loss = tokio::time::timeout(Duration::from_secs(3), guard.lost()).await;
    assert_eq!(loss.expect("by the deadline"), Loss::Expired);
    assert!(guard.lost_signal().is_cancelled());
    memory.unavailable(false);
    let again = lock.acquire().await.expect("free again");
    tokio::time::sleep(Duration::from_secs(10)).await;
    again.check().expect("renewed after the outage too");
    assert_eq!(
        guard.release().await.expect_err("lost").kind(),
        ErrorKind::Lost
    );
    again
        .check()
        .expect("a late release takes nothing from the next holder");
}

#[tokio::test(start_paused = true)]
async fn a_suspended_holder_knows_at_the_first_look() {
    let memory = Memory::new();
    let guard = client(&memory).lock("job").acquire().await.expect("free");
    memory.advance(Duration::from_secs(31));
    assert_eq!(guard.check().expect_err("lost").loss(), Some(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn an_operator_force_releases_the_holder() {
    let memory = Memory::new();
    let client = client(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    assert!(
        client
            .force_release("job", guard.owner().as_str())
            .await
            .expect("answered")
    );
    assert_eq!(guard.lost().await, Loss::Revoked);
}

#[tokio::test(start_paused = true)]
async fn b02_a_lease_the_store_lost_is_lost_and_not_made_again() {
    let memory = Memory::new();
    let client = client(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    memory.lose("job");
    let error = guard
        .extend(Duration::from_secs(60))
        .await
        .expect_err("gone");
    assert_eq!(error.loss(), Some(Loss::Missing));
    assert!(client.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn b25_a_dropped_acquire_leaves_nothing() {
    let memory = Memory::new();
    let client = client(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    let lock = client.lock("job");
    assert!(
        tokio::time::timeout(Duration::from_millis(20), lock.acquire())
            .await
            .is_err()
    );
    client.driver().shared.pending.idle().await;
    assert!(
        client
            .inspect("job")
            .await
            .expect("answered")
            .waiters
            .is_empty()
    );
    drop(guard);
    client.driver().shared.pending.idle().await;
    assert!(client.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn a_time_limit_that_passes_is_a_timeout_with_the_holder() {
    let memory = Memory::new();
    let client = client(&memory);
    let guard = client
        .lock("job")
        .with_label("backup")
        .acquire()
        .await
        .expect("free");
    let lock = client.lock("job");
    let error = lock
        .with_wait(Duration::from_secs(2))
        .acquire()
        .await
        .expect_err("held");
    assert_eq!(error.kind(), ErrorKind::Busy);
    let holder = error
        .holder()
        .and_then(|holder| holder.owner())
        .expect("known");
    assert_eq!(holder.label(), "backup");
    assert!(
        client
            .inspect("job")
            .await
            .expect("answered")
            .waiters
            .is_empty()
    );
    drop(guard);
}

#[tokio::test(start_paused = true)]
async fn work_is_dropped_when_the_lock_is_lost_and_its_late_result_is_not_hidden() {
    let memory = Memory::new();
    let lock = client(&memory).lock("job").with_renew(Renew::Never);
    assert_eq!(lock.run(async |_| 7).await.expect("in time"), 7);
    let dropped = lock.run(async |_| std::future::pending::<()>().await).await;
    std::assert_matches!(dropped, Err(RunError::Lost(_)));
    let leaps = memory.clone();
    let late = lock
        .run(async move |_| {
            leaps.advance(Duration::from_secs(60));
            7
        })
        .await;
    std::assert_matches!(late, Err(RunError::LostAfter(7, _)));
}

#[tokio::test]
async fn the_scope_form_can_be_spawned() {
    let lock = client(&Memory::new()).lock("job");
    let done = tokio::spawn(async move {
        lock.run(async |guard| {
            tokio::task::yield_now().await;
            guard.fencing_token().get()
        })
        .await
    });
    assert!(done.await.expect("no panic").expect("in time") > 0);
}

#[test]
fn b26_guards_outlive_their_runtime_without_a_panic() {
    let memory = Memory::new();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (client, guard) = runtime.block_on(async {
        let client = client(&memory);
        let guard = client.lock("job").acquire().await.expect("free");
        (client, guard)
    });
    drop(runtime);
    let other = tokio::runtime::Runtime::new().expect("a runtime");
    let refused = other
        .block_on(client.lock("more").acquire())
        .expect_err("no renewal");
    assert_eq!(refused.kind(), ErrorKind::Unavailable);
    drop(guard);
}

#[test]
fn a_client_without_a_runtime_has_its_own() {
    let memory = Memory::new();
    let client = client(&memory);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("one");
    let guard = runtime
        .block_on(client.lock("job").acquire())
        .expect("free");
    drop(guard);
    runtime
        .block_on(client.shutdown(Duration::from_secs(5)))
        .expect("confirmed");
}

#[test]
fn what_is_shared_may_be_shared() {
    const fn shared<T: Send + Sync + 'static>() {}
    shared::<Client>();
    shared::<crate::Lock>();
    shared::<crate::Guard>();
    shared::<crate::Error>();
}

#[tokio::test(start_paused = true)]
async fn a_downgraded_permit_stays_a_permit() {
    let pool = client(&Memory::new()).semaphore("pool", 2);
    let permit = pool.acquire().await.expect("free");
    let mode = permit.mode();
    assert_eq!(permit.downgrade().await.expect("held").mode(), mode);
}

#[tokio::test(start_paused = true)]
async fn a_writer_goes_on_as_a_reader_without_letting_go() {
    let memory = Memory::new();
    let client = client(&memory);
    let writer = client.rw_lock("config").write().await.expect("free");
    let signal = writer.lost_signal();
    let fencing = writer.fencing_token();
    let waiting = client.rw_lock("config");
    let queued = tokio::spawn(async move { waiting.read().await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    let reader = writer.downgrade().await.expect("held");
    assert_eq!(
        (reader.mode(), reader.fencing_token()),
        (Mode::Read, fencing)
    );
    let other = queued.await.expect("no panic").expect("let in");
    assert_eq!(other.fencing_token(), fencing);
    tokio::time::sleep(Duration::from_secs(120)).await;
    reader.check().expect("renewed as a reader");
    memory.advance(Duration::from_secs(60));
    assert_eq!(reader.lost().await, Loss::Expired);
    assert!(
        signal.is_cancelled(),
        "listeners of the writer hear of the reader's end"
    );
}
