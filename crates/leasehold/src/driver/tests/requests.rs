use std::time::Duration;

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, ErrorKind, LockRequest, Mode, backend::memory::Memory};

#[test]
fn settings_that_would_be_ignored_are_refused() {
    let settings: [fn(&mut LockRequest); 4] = [
        |it| *it = LockRequest::new(["a", "b"]),
        |it| it.mode = Mode::Read,
        |it| it.min_hold = Some(Duration::from_secs(1)),
        |it| it.leader_value = Some("me".into()),
    ];
    for (index, first) in settings.iter().enumerate() {
        let mut request = LockRequest::new(["a", "a"]);
        first(&mut request);
        request.validate().expect("valid alone");
        for second in &settings[index + 1..] {
            let mut request = request.clone();
            second(&mut request);
            let error = request.validate().expect_err("invalid together");
            assert_eq!(error.kind(), ErrorKind::Invalid);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_multi_lock_waits_through_an_outage() {
    let memory = Memory::new();
    let locks = client(&memory).lock_all(["a", "b"]);
    memory.unavailable(true);
    let (guard, ()) = tokio::join!(locks.acquire(), async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        memory.unavailable(false);
    });
    assert_eq!(guard.expect("the store is back").guards().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_failed_try_of_a_multi_lock_names_the_busy_lock_and_takes_no_other() {
    let memory = Memory::new();
    let _busy = client(&memory).lock("c").acquire().await.unwrap();
    let store = Shaky::new(&memory);
    let locks = Client::new(store.clone())
        .unwrap()
        .lock_all(["a", "b", "c", "d"]);
    let error = locks.with_wait(Duration::ZERO).acquire().await.unwrap_err();
    assert!(
        error.kind().is_busy() && error.holder().is_some(),
        "{error}"
    );
    assert_eq!(error.lock_name(), Some("c"));
    assert_eq!(store.released(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_try_of_a_multi_lock_goes_on_if_the_busy_lock_becomes_free() {
    const COST: Duration = Duration::from_millis(100);
    for is_last_busy in [false, true] {
        let (memory, names) = (Memory::new(), ["a", "b", "c"]);
        let (rival, store) = (client(&memory), Shaky::new(&memory));
        let busy = rival.lock("b").acquire().await.unwrap();
        let last = rival.lock(if is_last_busy { "c" } else { "d" });
        let _last = last.acquire().await.unwrap();
        store.slow_down(COST);
        let locks = Client::new(store)
            .unwrap()
            .lock_all(names)
            .with_wait(Duration::ZERO);
        let (taken, ()) = tokio::join!(locks.acquire(), async {
            tokio::time::sleep(COST * 7 / 2).await;
            busy.release().await.unwrap();
        });
        if is_last_busy {
            assert_eq!(taken.unwrap_err().lock_name(), Some("c"));
            assert!(rival.inspect("b").await.unwrap().is_free());
        } else {
            let taken = taken.unwrap();
            assert!(taken.guards().iter().map(|it| it.name().as_str()).eq(names));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_raised_minimum_hold_survives_a_release_that_must_be_repeated() {
    const HOUR: Duration = Duration::from_secs(3600);
    for fault in [InjectedFault::Unsent, InjectedFault::Cut] {
        let memory = Memory::new();
        let store = Shaky::new(&memory);
        let client = Client::new(store.clone()).unwrap();
        let guard = client.lock("a").acquire().await.unwrap();
        guard.hold_at_least(HOUR);
        guard.hold_at_least(HOUR / 60);
        store.plan(Call::Release, fault);
        let _ = guard.release().await;
        tokio::time::sleep(HOUR / 2).await;
        assert!(!client.inspect("a").await.unwrap().is_free(), "{fault:?}");
        tokio::time::sleep(HOUR).await;
        assert!(client.inspect("a").await.unwrap().is_free(), "{fault:?}");
    }
}
