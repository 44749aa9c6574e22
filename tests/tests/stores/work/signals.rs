//! When `ended_signal` fires.

use std::{
    pin::pin,
    sync::{Arc, OnceLock},
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use leasehold::{Client, Mode, backend::memory::Memory, blocking::block_on, clock::Clock};

use crate::common::SOON;

/// A slow task that looks at the store when it is woken.
struct Witness {
    client: Client,
    saw_writer: OnceLock<bool>,
}

impl Wake for Witness {
    fn wake(self: Arc<Self>) {
        thread::sleep(Duration::from_millis(50));
        let holders = block_on(self.client.inspect("job")).unwrap().holders;
        let saw_writer = holders.iter().any(|it| it.mode == Mode::Exclusive);
        self.saw_writer.set(saw_writer).unwrap();
    }
}

#[tokio::test]
async fn every_end_is_signalled_before_the_store_learns_of_it() {
    for end in ["drop", "release", "downgrade", "hand-over", "shutdown"] {
        let store = Memory::with_clock(Clock::system());
        let client = Client::new(store.clone()).unwrap();
        let guard = client.lock("job").acquire().await.unwrap();
        let witness = Arc::new(Witness {
            client: Client::new(store).unwrap(),
            saw_writer: OnceLock::new(),
        });
        let waker = Waker::from(Arc::clone(&witness));
        let mut ended = pin!(guard.ended_signal().cancelled_owned());
        assert!(
            ended
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_pending()
        );
        let lost = guard.lost_signal();
        match end {
            "drop" => drop(guard),
            "release" => guard.release().await.unwrap(),
            "downgrade" => assert!(
                !guard
                    .downgrade()
                    .await
                    .unwrap()
                    .ended_signal()
                    .is_cancelled()
            ),
            "hand-over" => drop(guard.into_lease().await.unwrap()),
            _ => client.shutdown(SOON).await.unwrap(),
        }
        assert_eq!(witness.saw_writer.get(), Some(&true), "{end}");
        assert_eq!(lost.is_cancelled(), end == "shutdown", "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_ends_only_with_its_own_guard() {
    let store = Memory::new();
    let client = Client::new(store.clone()).unwrap();
    let both = client.lock_all(["a", "b"]).acquire().await.unwrap();
    let ended = both.ended_signal();
    let first = both.guards()[0].ended_signal();
    both.ended_signal().cancel();
    assert!(!ended.is_cancelled());
    store.revoke("b");
    both.lost().await;
    assert!(ended.is_cancelled() && both.guards()[1].ended_signal().is_cancelled());
    assert!(!first.is_cancelled());
}
