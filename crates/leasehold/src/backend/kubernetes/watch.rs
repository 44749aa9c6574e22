//! Notifications: one watch for the writes that are labelled for this process's client.
//!
//! Renewals carry no such label, so they cause no events. An idle client does not watch.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold_core::backoff::Backoff;
use serde_json::Value;
use tokio::{runtime::Handle, sync::watch, task::JoinHandle};

use super::{
    api::Api,
    health,
    wire::{EVERYONE, Lease, NOTIFY},
};
use crate::{
    backend::{
        CallContext, ClientId, Failure,
        register::{Listener, catch_panic},
    },
    error::ErrorKind,
    task::spawn_on,
};

/// After how many seconds the server ends a watch: before a load balancer finds it idle.
const LIFETIME: u64 = 50;

#[derive(Debug)]
pub(super) struct Watch {
    /// Clients may be made outside of it.
    runtime: Handle,
    /// From before this process wrote anything, so that no notification is missed.
    start: String,
    task: OnceLock<(ClientId, JoinHandle<()>)>,
    /// Whether to select the notifications of all clients, as after a lease was adopted.
    is_wide: watch::Sender<bool>,
}

struct Watcher {
    api: Arc<Api>,
    listener: Listener,
    version: String,
    has_missed: bool,
}

impl Watch {
    /// Will start after `list`.
    pub(super) fn new(list: &Value) -> Self {
        Self {
            runtime: Handle::current(),
            start: version_of(list),
            task: OnceLock::new(),
            is_wide: watch::Sender::new(false),
        }
    }

    pub(super) fn listen(&self, api: &Arc<Api>, client: &ClientId, listener: Listener) {
        let (first, _) = self.task.get_or_init(|| {
            let watcher = Watcher {
                api: Arc::clone(api),
                listener,
                version: self.start.clone(),
                has_missed: false,
            };
            let run = watcher.run(client.clone(), self.is_wide.subscribe());
            (client.clone(), spawn_on(&self.runtime, run))
        });
        if first != client {
            let widen = |it: &mut bool| !std::mem::replace(it, true);
            self.is_wide.send_if_modified(widen);
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some((_, task)) = self.task.get() {
            task.abort();
        }
    }
}

impl Watcher {
    async fn run(mut self, client: ClientId, mut is_wide: watch::Receiver<bool>) {
        let api = Arc::clone(&self.api);
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let activity = &api.config.activity;
        loop {
            if activity.is_idle() {
                self.has_missed = true;
                self.listener.doubt();
                activity.until_active().await;
            }
            let selector = match *is_wide.borrow_and_update() {
                true => NOTIFY.into(),
                false => format!("{NOTIFY}+in+({client},{EVERYONE})"),
            };
            let begun = api.config.clock.now();
            // A list and the watch's own request come first.
            let setup = api.config.call_timeout.saturating_mul(2);
            let limit = Duration::from_secs(LIFETIME).saturating_add(setup);
            let follow = api.config.clock.within(limit, self.follow(&selector));
            let outcome = tokio::select! { biased;
                Ok(()) = is_wide.changed() => continue,
                () = activity.until_idle() => continue,
                () = api.stalled.notified() => None,
                outcome = catch_panic(follow) => outcome.unwrap_or_else(|it| Some(Err(it))),
            };
            if api.config.clock.now() - begun > Duration::from_secs(10) {
                backoff.reset();
            }
            let mut pause = backoff.next(api.config.random.bits());
            if let Err(failure) = outcome.unwrap_or_else(|| Err(Failure::unavailable("stalled"))) {
                tracing::debug!(%failure, "the watch failed");
                self.has_missed = true;
                self.listener.doubt();
                if failure.kind() == ErrorKind::Denied && failure.message().contains("cannot watch")
                {
                    api.warn(&health::permission(&api, "watch", false));
                    pause = Duration::from_secs(300);
                }
            }
            api.pause(pause).await;
        }
    }

    /// Passes notifications on until the server ends the watch.
    async fn follow(&mut self, selector: &str) -> Result<(), Failure> {
        if self.has_missed {
            // The old version may be compacted, or in the future of a restored etcd.
            let list = self
                .api
                .get(
                    CallContext::NORMAL,
                    "list",
                    self.api.leases("?limit=1"),
                    &[403],
                )
                .await?;
            self.version = version_of(&list.body);
        }
        let path = self.api.leases(&format!(
            "?watch=true&allowWatchBookmarks=true&timeoutSeconds={LIFETIME}\
             &labelSelector={selector}&resourceVersion={}",
            self.version
        ));
        let broken = |cause: String| Failure::unavailable(cause);
        let reply = self
            .api
            .get(CallContext::NORMAL, "watch", path, &[])
            .await?;
        let mut stream = reply.stream.ok_or_else(|| broken("no stream".into()))?;
        // Any message ends polling.
        self.listener.hear("");
        if std::mem::take(&mut self.has_missed) {
            self.listener.reconnected();
        }
        let mut buffer = Vec::new();
        while let Some(chunk) = stream.chunk().await.map_err(|it| broken(it.to_string()))? {
            for piece in chunk.split_inclusive(|&byte| byte == b'\n') {
                buffer.extend_from_slice(piece);
                if piece.ends_with(b"\n") {
                    let event = serde_json::from_slice(&std::mem::take(&mut buffer));
                    self.deliver(event.map_err(|it| broken(it.to_string()))?)?;
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, mut event: Value) -> Result<(), Failure> {
        if event["type"] == "ERROR" || !event["object"].is_object() {
            return Err(Failure::unavailable(event["object"]["message"].to_string()));
        }
        let lease = Lease::new(event["object"].take());
        self.version = lease.metadata("resourceVersion").into();
        // A Lease that loses the label is reported as deleted, with its old content.
        if event["type"] != "DELETED" {
            lease
                .notifications()
                .iter()
                .for_each(|it| self.listener.hear(it));
        }
        Ok(())
    }
}

/// The version of a list. If listing is forbidden, `0` starts a watch with the current state; some
/// servers refuse that on an old etcd.
fn version_of(list: &Value) -> String {
    let version = list["metadata"]["resourceVersion"].as_str();
    version.unwrap_or("0").into()
}
