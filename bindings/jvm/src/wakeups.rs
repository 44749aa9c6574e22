//! The queue of finished calls, which one Java thread waits for. Calls that finish while that
//! thread is busy share one wake-up.

use std::{
    mem,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    task::{Wake, Waker},
};

use crate::handles::Handle;

struct Queue {
    finished: Vec<Handle>,
    /// How many waiting threads are to end. A successor can start before its predecessor has ended.
    stops: usize,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    finished: Vec::new(),
    stops: 0,
});
static CHANGED: Condvar = Condvar::new();

/// A waker that queues `handle`.
pub(crate) fn waker(handle: Handle) -> Waker {
    struct Push(Handle);
    impl Wake for Push {
        fn wake(self: Arc<Self>) {
            push(self.0);
        }
    }
    Arc::new(Push(handle)).into()
}

pub(crate) fn push(handle: Handle) {
    let mut queue = queue();
    queue.finished.push(handle);
    let is_first = queue.finished.len() == 1;
    drop(queue);
    if is_first {
        CHANGED.notify_all();
    }
}

/// Makes one call of [`wait`] return `None`.
pub(crate) fn stop() {
    queue().stops += 1;
    CHANGED.notify_all();
}

pub(crate) fn wait() -> Option<Vec<Handle>> {
    let mut queue = CHANGED
        .wait_while(queue(), |it| it.finished.is_empty() && it.stops == 0)
        .unwrap_or_else(PoisonError::into_inner);
    if queue.stops > 0 {
        queue.stops -= 1;
        return None;
    }
    Some(mem::take(&mut queue.finished))
}

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
