//! Asks the host's password callback. The background thread never runs it.

use std::sync::{Arc, Mutex};

use leasehold::ClientBuilder;
use tokio::sync::{mpsc, oneshot};

use crate::fork::lock;

/// The user, unless it is the URL's, and the password; or the callback's error.
type Answer = Result<(Option<String>, String), String>;
type Reply = oneshot::Sender<Answer>;

/// The host's end of the queue of requests.
pub(crate) struct Requests {
    queue: tokio::sync::Mutex<mpsc::Receiver<Reply>>,
    latest: Mutex<Option<Reply>>,
}

/// Makes the client of `builder` ask the host. The queue ends when that client is dropped.
pub(crate) fn ask_host(builder: ClientBuilder) -> (ClientBuilder, Arc<Requests>) {
    let (sender, receiver) = mpsc::channel(1);
    let builder = builder.login_callback(move || {
        let sender = sender.clone();
        async move {
            let (reply, answer) = oneshot::channel();
            // If the host has gone, this drops `reply`.
            let _ = sender.send(reply).await;
            let unanswered = |_| Err("the callback is no longer available".to_owned());
            answer.await.unwrap_or_else(unanswered)
        }
    });
    let requests = Requests {
        queue: receiver.into(),
        latest: Mutex::default(),
    };
    (builder, Arc::new(requests))
}

impl Requests {
    /// Waits for a request that has not timed out; `false` after the last.
    pub(crate) async fn next(&self) -> bool {
        let mut queue = self.queue.lock().await;
        while let Some(reply) = queue.recv().await {
            if !reply.is_closed() {
                *lock(&self.latest) = Some(reply);
                return true;
            }
        }
        false
    }

    /// Answers the latest request, even with the late result of an earlier one.
    pub(crate) fn answer(&self, result: Answer) {
        if let Some(reply) = lock(&self.latest).take() {
            let _ = reply.send(result);
        }
    }
}
