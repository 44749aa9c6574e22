//! A fault that hits one chosen request, so that a test can fail each step of an operation in turn.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::watch,
    time::timeout,
};

use super::Pipe;

/// A pause of this length ends a request or a reply that takes several writes.
const QUIET: Duration = Duration::from_millis(15);
/// How long to wait for a reply. Not everything that a client sends gets one.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// What [`Proxy::inject`](super::Proxy::inject) does to a request. In each case the client gets no
/// reply, and its connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The server executes the request.
    ReplyLost,
    /// The request is lost until [`Proxy::deliver_late`](super::Proxy::deliver_late).
    RequestLate,
    /// The same, and all later requests and connections are refused until recovery.
    Refused,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Idle,
    /// With the number of requests that still pass.
    Armed(Fault, usize),
    Hit(Fault),
}

#[derive(Debug, Default)]
pub(super) struct Trap {
    pub(super) stage: watch::Sender<Stage>,
    pub(super) connections: AtomicU64,
    /// How many of them are being served.
    pub(super) open: AtomicU64,
    pub(super) requests: AtomicU64,
    pub(super) request_bytes: AtomicU64,
    pub(super) reply_bytes: AtomicU64,
    late: Mutex<Option<Request>>,
}

/// A request with the server's side of its connection.
#[derive(Debug)]
struct Request(Vec<u8>, OwnedWriteHalf, OwnedReadHalf);

impl Trap {
    /// Counts a request, and returns the fault that hits it.
    pub(super) fn count(&self, bytes: usize) -> Option<Fault> {
        self.request_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        let mut hit = None;
        self.stage.send_modify(|stage| match *stage {
            Stage::Armed(fault, 0) => {
                *stage = Stage::Hit(fault);
                hit = Some(match fault {
                    Fault::Refused => Fault::RequestLate,
                    fault => fault,
                });
            }
            Stage::Hit(Fault::Refused) => hit = Some(Fault::Refused),
            Stage::Armed(fault, left) => *stage = Stage::Armed(fault, left - 1),
            Stage::Idle | Stage::Hit(_) => {}
        });
        hit
    }

    /// Ends the connection whose last request was hit.
    pub(super) async fn apply(&self, fault: Fault, mut requests: Pipe, replies: Pipe) {
        if fault == Fault::Refused {
            return;
        }
        let mut bytes: Vec<u8> = requests.held.into_iter().flat_map(|it| it.1).collect();
        bytes.extend(read_burst(&mut requests.from, QUIET, QUIET).await);
        let request = Request(bytes, requests.to, replies.from);
        if fault == Fault::ReplyLost {
            request.deliver(QUIET).await;
        } else if *self.stage.borrow() != Stage::Idle {
            self.late().get_or_insert(request);
        }
    }

    pub(super) async fn deliver_late(&self) {
        let late = self.late().take();
        if let Some(request) = late {
            // The first bytes may answer an earlier request, and closing would cancel this one.
            request.deliver(REPLY_TIMEOUT / 2).await;
        }
    }

    fn late(&self) -> MutexGuard<'_, Option<Request>> {
        self.late.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Request {
    async fn deliver(mut self, quiet: Duration) {
        if self.1.write_all(&self.0).await.is_ok() {
            read_burst(&mut self.2, REPLY_TIMEOUT, quiet).await;
        }
    }
}

/// Reads until the sender pauses for `quiet`. Waits `limit` for the first byte.
async fn read_burst(from: &mut OwnedReadHalf, mut limit: Duration, quiet: Duration) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Ok(Ok(1..)) = timeout(limit, from.read_buf(&mut bytes)).await {
        limit = quiet;
    }
    bytes
}
