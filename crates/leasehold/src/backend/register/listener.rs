//! How a process hears what others wrote for its clients.

use std::{
    convert::identity,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::sync::Notify;

use super::overflow::Overflow;
use crate::backend::{
    Event,
    common::{clients::wire, warnings::Acknowledged},
    health::{Check, Finding},
};

const MESSAGES: Check = Check::new(
    "messages",
    "waiters get no notifications and poll instead, at least every 100 ms",
    "connect directly, or run the pooler in session mode",
);

/// Where a [`Register`](super::Register) passes on what other processes wrote for its clients.
#[derive(Clone, Debug)]
pub struct Listener {
    pub(super) overflow: Arc<Overflow>,
    pub(super) prefix: Arc<str>,
    pub(super) silence: Arc<Silence>,
    pub(super) reconnected: Arc<Notify>,
}

impl Listener {
    /// Passes on a message as it was written. It never blocks.
    ///
    /// A waiter starts its work on such a message, so it must come from a durable write.
    pub fn hear(&self, message: &str) {
        self.pass_on(message, identity);
    }

    /// Passes on a message that proves no grant, because it may be forged or not yet replicated. The
    /// waiter then confirms its grant with a write.
    pub fn hear_doubted(&self, message: &str) {
        self.pass_on(message, Event::doubted);
    }

    fn pass_on(&self, message: &str, change: fn(Event) -> Event) {
        self.silence.end();
        if let Some(event) = wire::read(message.as_bytes(), &self.prefix) {
            self.overflow.tell(change(event));
        }
    }

    /// Says that messages may have been lost: everything held and waited for is checked.
    pub fn reconnected(&self) {
        self.overflow.tell(Event::Reconnected);
        self.reconnected.notify_one();
    }

    /// Says that messages may fail to arrive: until one does, waiters poll.
    pub fn doubt(&self) {
        self.silence.begin();
    }

    /// Whether a waiter has had to poll since the last call.
    #[cfg(feature = "postgres-store")]
    pub(crate) fn take_poll(&self) -> bool {
        self.silence.has_polled.swap(false, Ordering::Relaxed)
    }

    /// Says that they do fail, which is logged once.
    pub fn hears_nothing(&self) {
        self.silence.found();
    }
}

/// Whether messages fail to arrive: a connection pool between here and the server may drop them.
#[derive(Debug)]
pub(super) struct Silence {
    store: &'static str,
    acknowledged: Acknowledged,
    is_there: AtomicBool,
    is_known: AtomicBool,
    has_polled: AtomicBool,
}

impl Silence {
    pub(super) const fn new(store: &'static str, acknowledged: Acknowledged) -> Self {
        Self {
            store,
            acknowledged,
            is_there: AtomicBool::new(false),
            is_known: AtomicBool::new(false),
            has_polled: AtomicBool::new(false),
        }
    }

    /// Messages may not arrive.
    pub(super) fn begin(&self) {
        self.is_there.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_poll(&self) {
        self.has_polled.store(true, Ordering::Relaxed);
    }

    /// One was missed.
    pub(super) fn found(&self) {
        self.begin();
        if !self.is_known.swap(true, Ordering::Relaxed) {
            (self.finding().iter()).for_each(|it| self.acknowledged.log(it, &self.store));
        }
    }

    /// That messages were missed, if any were.
    pub(super) fn finding(&self) -> Option<Finding> {
        let is_known = self.is_known.load(Ordering::Relaxed);
        is_known.then(|| {
            MESSAGES.risk("a test notification was lost, as behind a pooler in transaction mode")
        })
    }

    pub(super) fn is_there(&self) -> bool {
        self.is_there.load(Ordering::Relaxed)
    }

    fn end(&self) {
        self.is_there.store(false, Ordering::Relaxed);
    }
}
