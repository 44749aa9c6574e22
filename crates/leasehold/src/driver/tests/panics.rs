use std::{
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use super::{client, shaky::Shaky};
use crate::{Client, backend::memory::Memory};

#[tokio::test(start_paused = true)]
async fn a_renewal_that_panics_is_retried() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime");
    let guard = client.lock("job").acquire().await.expect("free");
    shaky.do_before_renewal(async { panic!("a bug in the backend") });
    tokio::time::sleep(Duration::from_secs(100)).await;
    guard.check().expect("renewed by the retry");
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_event_task_fails_the_waiters() {
    struct Panics;
    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("a bug in an executor");
        }
    }
    let memory = Memory::new();
    let _other = client(&memory).lock("busy").acquire().await.expect("free");
    let client = client(&memory);
    let guard = client.lock("job").acquire().await.expect("free");
    let mut lost = Box::pin(guard.lost_signal().cancelled_owned());
    let waker = Waker::from(Arc::new(Panics));
    let _ = lost.as_mut().poll(&mut Context::from_waker(&waker));
    memory.revoke("job");
    let busy = client.lock("busy").with_wait(Duration::from_secs(60));
    let error = busy.acquire().await.expect_err("held");
    assert!(error.to_string().contains("panicked"), "{error}");
}
