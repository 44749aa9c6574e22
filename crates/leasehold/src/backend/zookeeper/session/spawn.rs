//! Tells `zookeeper-client` to spawn its task on tokio.
//!
//! By itself it finds tokio through a linker section, which MinGW drops and other linkers may.

use std::future::poll_fn;

use spawns_core::{Spawn, Task};
use zookeeper_client::{Client, Connector, Error};

/// `kept` is dropped no earlier than the library's task ends.
pub(super) async fn connect<T: Clone + Send + Sync + 'static>(
    connector: Connector,
    servers: &str,
    kept: T,
) -> Result<Client, Error> {
    let (mut connecting, spawner) = (Box::pin(connector.connect(servers)), Tokio(kept));
    poll_fn(|context| {
        let _scope = spawns_core::enter(&spawner);
        connecting.as_mut().poll(context)
    })
    .await
}

struct Tokio<T>(T);

impl<T: Clone + Send + 'static> Spawn for Tokio<T> {
    fn spawn(&self, task: Task) {
        let (future, kept) = (Box::into_pin(task.future), self.0.clone());
        crate::task::spawn(async move {
            future.await;
            drop(kept);
        });
    }
}
