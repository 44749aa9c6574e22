//! Hands tasks to the library's background thread.
//!
//! Spawning from another thread costs tokio a system call each time. This queue costs one only if
//! the background thread has emptied it, and keeps the order of all tasks.

use std::{pin::Pin, sync::Mutex};

use leasehold::blocking::block_on;
use tokio::sync::{mpsc, oneshot};

use crate::fork::{ProcessLocal, lock};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

static QUEUE: Mutex<ProcessLocal<mpsc::UnboundedSender<Task>>> = Mutex::new(ProcessLocal::EMPTY);

/// Starts `task` after those that came before it. Only the host's threads may call this.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task = Box::pin(task);
    // If the thread has ended, the task is dropped and its caller finds no result.
    let refused = lock(&QUEUE).get_or_insert_with(start).send(task);
    drop(refused);
}

/// Blocks until all tasks so far have started.
pub(crate) fn flush() {
    let (started, has_started) = oneshot::channel::<()>();
    spawn(async { drop(started) });
    let _ = block_on(has_started);
}

fn start() -> mpsc::UnboundedSender<Task> {
    let (queue, mut tasks) = mpsc::unbounded_channel();
    let serve = async move {
        while let Some(task) = tasks.recv().await {
            tokio::spawn(task);
        }
    };
    block_on(async { drop(tokio::spawn(serve)) });
    queue
}
