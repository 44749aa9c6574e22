use std::time::Duration;

use super::client;
use crate::{ErrorKind, LockRequest, Mode, backend::memory::Memory};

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
