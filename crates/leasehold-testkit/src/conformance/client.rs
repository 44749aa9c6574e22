//! What the cases over the public API share.

use std::time::Duration;

use leasehold::{Client, ClientBuilder, Guard};
use tokio::time::{Instant, sleep};

use super::{SOON, Store};

/// Timeouts that a busy machine does not exceed, for tests that are not about timeouts.
pub fn patient() -> ClientBuilder {
    let builder = Client::builder().wait(Duration::MAX);
    builder.connect_timeout(SOON).call_timeout(SOON)
}

/// A client with a handle of its own.
pub async fn client(store: &Store) -> Client {
    patient().build(store.connect().await).unwrap()
}

/// Waits until nobody holds `name` and nobody waits for it.
pub async fn nothing_left(client: &Client, name: &str) {
    let begun = Instant::now();
    loop {
        let status = client.inspect(name).await.unwrap();
        if status.is_free() && status.waiters.is_empty() {
            return;
        }
        assert!(begun.elapsed() < SOON, "left: {status:?}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until so many wait for `name`, where the store knows.
pub async fn waiters(client: &Client, name: &str, count: usize) {
    if client.capabilities().fresh_owners {
        // None is to be seen: a moment in which they have asked, if all goes well.
        sleep(Duration::from_millis(100)).await;
        return;
    }
    let begun = Instant::now();
    while client.inspect(name).await.unwrap().waiters.len() != count {
        assert!(begun.elapsed() < SOON, "not {count} waiters");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Takes a name that is free, or comes free soon.
pub async fn take(client: &Client, name: &str) -> Guard {
    client.lock(name).with_wait(SOON).acquire().await.unwrap()
}
