//! Work that waits for its loss can react to it, in one poll.

use std::{future::pending, time::Duration};

use leasehold::{
    Client, ErrorKind, Guard, RunError, backend::memory::Memory, blocking, clock::Clock,
};
use leasehold_tests::work::{Api, Work};
use tokio::{
    sync::oneshot,
    task::{coop::consume_budget, yield_now},
};

use super::{PAUSE, columns, pause, poll_once};

#[derive(Clone, Copy, Debug)]
enum Awaited {
    Lost,
    RemainingBelow,
    LostSignal,
}

impl Awaited {
    const ALL: [Self; 3] = [Self::Lost, Self::RemainingBelow, Self::LostSignal];

    async fn wait(self, guard: &Guard) {
        match self {
            Self::Lost => _ = guard.lost().await,
            Self::RemainingBelow => guard.remaining_below(Duration::from_secs(1)).await,
            Self::LostSignal => guard.lost_signal().cancelled().await,
        }
    }

    /// Asserts that the work reacts to the loss that `step` causes, and then does nothing more.
    async fn reacts(
        self,
        api: Api,
        client: &Client,
        step: impl Future<Output = ()> + Send + 'static,
    ) {
        let (kill, killed) = oneshot::channel();
        let work: Work = Box::new(move |guard, _| {
            Box::pin(async move {
                tokio::select! { biased;
                    () = self.wait(guard) => kill.send(()).unwrap(),
                    () = step => panic!("{api:?} with {self:?} resumed its step"),
                }
                yield_now().await;
                panic!("{api:?} with {self:?} got a second poll");
            })
        });
        let error = api.run(client, work).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost);
        assert!(killed.await.is_ok(), "{api:?} with {self:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_awaits_the_loss_gets_one_last_poll() {
    for awaited in Awaited::ALL {
        for is_always_ready in [false, true] {
            for (api, store, client) in columns().filter(|it| it.0 != Api::Guard) {
                let step = async move {
                    if is_always_ready {
                        store.advance(PAUSE);
                        loop {
                            consume_budget().await;
                        }
                    }
                    pause(&store).await;
                };
                awaited.reacts(api, &client, step).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outer_run_passes_the_last_poll_on_only_if_it_is_needed() {
    let cases = Awaited::ALL.map(|it| (it, true));
    for (awaited, awaits_loss) in cases.into_iter().chain([(Awaited::Lost, false)]) {
        let store = Memory::new();
        let client = Client::new(store.clone()).unwrap();
        let [outer, inner] = ["outer", "inner"].map(|name| client.lock(name));
        let mut steps = Vec::new();
        let mut ran = Box::pin(outer.run(async |_| {
            let ran = inner.run(async |guard| {
                tokio::select! { biased;
                    () = awaited.wait(guard), if awaits_loss => steps.push("kill"),
                    () = yield_now() => steps.push("write"),
                }
            });
            ran.await.unwrap_err();
            steps.push("outer write");
        }));
        // No background task notices the pause first.
        assert!(poll_once(ran.as_mut()));
        store.advance(PAUSE);
        ran.await.unwrap_err();
        assert_eq!(steps, Vec::from_iter(awaits_loss.then_some("kill")));
    }
}

/// The work is polled all the time, so it can see the loss before the signals have fired.
#[tokio::test]
async fn the_last_poll_follows_a_loss_on_another_thread() {
    let store = Memory::with_clock(Clock::system());
    let client = Client::new(store.clone()).unwrap();
    for _ in 0..300 {
        let (kill, killed) = oneshot::channel();
        let lock = client.lock("job");
        let run = lock.run(async |guard| {
            let step = async {
                store.revoke("job");
                loop {
                    yield_now().await;
                }
            };
            tokio::select! { biased;
                () = guard.lost_signal().cancelled_owned() => kill.send(()).unwrap(),
                () = step => {}
            }
            pending::<()>().await;
        });
        std::assert_matches!(run.await, Err(RunError::Lost(_)));
        killed.await.unwrap();
    }
}

#[test]
fn work_does_not_start_under_a_lost_guard() {
    let store = Memory::new();
    let client = blocking::Client::new(store.clone()).unwrap();
    let first = client.lock("first").acquire().unwrap();
    let second = blocking::block_on(client.as_async().lock("second").acquire()).unwrap();
    store.advance(PAUSE);
    std::assert_matches!(first.run(|_| ()), Err(RunError::Lost(_)));
    let ran = blocking::block_on(second.run(async |_| ()));
    std::assert_matches!(ran, Err(RunError::Lost(_)));
}
