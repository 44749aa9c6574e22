//! Who does what is asked: the caller itself when nothing stands in its way, for to wake a thread
//! costs more than the work; the store's thread when there is something to wait for, another
//! process or the disk.
//!
//! There is one queue and one writer, so what one caller asks for happens in the order in which it
//! was asked for. While somebody waits for the gate, calls gather, and then share a transaction.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::{self, Thread},
};

use tokio::sync::mpsc::{self, error::TryRecvError};

use super::{call::Call, worker::Worker};
use crate::sync::Mutex;

/// How many calls wait before further ones wait for a place.
pub(super) const QUEUE: usize = 1024;

/// How many entries one transaction changes at most, a large call apart: bounds how long other
/// processes wait.
const WEIGHT: usize = 64;

/// Where one at a time writes.
#[derive(Debug)]
pub(super) struct WriteQueue {
    writer: Mutex<Writer>,
    thread: Thread,
}

#[derive(Debug)]
struct Writer {
    worker: Worker,
    calls: mpsc::Receiver<Call>,
}

impl WriteQueue {
    /// For the thread that calls this, and then [`WriteQueue::keep`].
    pub(super) fn new(worker: Worker, calls: mpsc::Receiver<Call>) -> Self {
        Self {
            writer: Mutex::new(Writer { worker, calls }),
            thread: thread::current(),
        }
    }

    /// Sees to it that what is in the queue gets done: here and now, or soon by the thread.
    pub(super) fn attend(&self) {
        let is_done = self
            .writer
            .try_lock()
            .is_some_and(|mut it| it.serve_at_once());
        if !is_done {
            self.wake();
        }
    }

    /// Has the thread look whether something is to be done, or nobody is left who could call.
    pub(super) fn wake(&self) {
        self.thread.unpark();
    }

    /// The life of the thread.
    pub(super) fn keep(&self) {
        loop {
            match catch_unwind(AssertUnwindSafe(|| self.serve_all())) {
                Ok(true) => thread::park(),
                Ok(false) => return,
                // The transaction is rolled back and its callers fail. The others are served.
                Err(_) => {}
            }
        }
    }

    fn serve_all(&self) -> bool {
        let mut writer = self.writer.lock();
        writer.serve_all()
    }
}

impl Writer {
    /// Serves what fits into one transaction, if that takes no waiting: `false` when something is
    /// left to do. Nothing is forgotten meanwhile, for who finds the writer busy wakes the thread.
    fn serve_at_once(&mut self) -> bool {
        let Some(turn) = self.worker.turn_at_once() else {
            return false;
        };
        let calls = gather(self.calls.try_recv().ok(), &mut self.calls);
        self.worker.carry_out(Ok(turn), calls);
        self.calls.is_empty()
    }

    /// Serves all calls, waiting for what has to be waited for: `false` when no more can come.
    fn serve_all(&mut self) -> bool {
        loop {
            let mut first = match self.calls.try_recv() {
                Ok(first) => first,
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            };
            let cares_for_log = self.worker.log.is_due();
            let turn = self.worker.turn(|| is_wanted(&mut first, &mut self.calls));
            if let Some(turn) = turn.transpose() {
                let calls = gather(Some(first), &mut self.calls);
                self.worker.carry_out(turn, calls);
            }
            if cares_for_log {
                self.worker.begin_log_anew();
            }
        }
    }
}

/// Whether anybody still waits: makes the next call the `first` when that was given up.
fn is_wanted(first: &mut Call, calls: &mut mpsc::Receiver<Call>) -> bool {
    while first.claim.is_abandoned() {
        match calls.try_recv() {
            Ok(next) => *first = next,
            Err(_) => return false,
        }
    }
    true
}

/// `first` and those behind it that have not been given up, up to the weight of one transaction.
fn gather(first: Option<Call>, calls: &mut mpsc::Receiver<Call>) -> Vec<Call> {
    let mut gathered = Vec::new();
    let mut weight = 0;
    let mut next = first;
    while let Some(call) = next {
        if call.claim.begin() {
            weight += call.weight;
            gathered.push(call);
        }
        next = (weight < WEIGHT).then(|| calls.try_recv().ok()).flatten();
    }
    gathered
}
