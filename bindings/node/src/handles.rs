//! The calls and guards of one JavaScript thread.
//!
//! JavaScript knows them by number, because a native object costs more than the rest of a call. All
//! calls that finish while the thread is busy share one wake-up.

use std::{
    collections::BTreeMap,
    fmt::Write,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Wake, Waker},
};

use leasehold_bindings::{Call, Guard, Output};
use napi::{Error, Result};

use crate::callback::Callback;

/// Identifies a call, and then the guard that it has produced. It never repeats.
pub(crate) type Key = i64;

pub(crate) struct Handles {
    table: Mutex<Table>,
    woken: Arc<Woken>,
}

#[derive(Default)]
struct Table {
    last_key: Key,
    calls: BTreeMap<Key, Pending>,
    guards: BTreeMap<Key, Guard>,
}

struct Pending {
    call: Call,
    waker: Waker,
    /// The guard that the call ends, which keeps its client registered for the cleanup at exit.
    _guard: Option<Guard>,
}

/// The completion queue, to which the background thread adds.
struct Woken {
    keys: Mutex<Vec<Key>>,
    /// Asks JavaScript to [`drain`](Handles::drain).
    callback: Callback,
}

impl Handles {
    pub(crate) fn new(callback: Callback) -> Self {
        let keys = Mutex::default();
        Self {
            table: Mutex::default(),
            woken: Arc::new(Woken { keys, callback }),
        }
    }

    /// Keeps `call` until it is cancelled, or its result is drained.
    pub(crate) fn add(&self, call: Call) -> Key {
        self.add_ending(call, None)
    }

    /// The same for a call that ends the `guard`, which JavaScript no longer uses.
    pub(crate) fn add_ending(&self, call: Call, guard: Option<Key>) -> Key {
        let mut table = lock(&self.table);
        table.last_key += 1;
        let key = table.last_key;
        let waker = self.waker(key);
        call.wake_when_ready(&waker);
        let _guard = guard.and_then(|it| table.guards.remove(&it));
        let pending = Pending {
            call,
            waker,
            _guard,
        };
        table.calls.insert(key, pending);
        key
    }

    /// Cancels a call, or drops its guard.
    pub(crate) fn remove(&self, key: Key) {
        let mut table = lock(&self.table);
        table.calls.remove(&key);
        table.guards.remove(&key);
    }

    pub(crate) fn guard<T>(&self, key: Key, act: impl FnOnce(&Guard) -> T) -> Result<T> {
        let result = lock(&self.table).guards.get(&key).map(act);
        result.ok_or_else(|| Error::from_reason("internal error: unknown guard"))
    }

    /// A waker that queues `key`.
    pub(crate) fn waker(&self, key: Key) -> Waker {
        Arc::new(Post(Arc::clone(&self.woken), key)).into()
    }

    /// A JSON array of the completions since the last call; `lib/native.ts` has their type.
    pub(crate) fn drain(&self) -> String {
        let keys = mem::take(&mut *lock(&self.woken.keys));
        let (mut table, mut json) = (lock(&self.table), String::from("["));
        for key in keys {
            let poll = table.calls.get(&key).map(|it| it.call.poll(&it.waker));
            let _ = match poll {
                Some(Poll::Pending) => continue,
                None => write!(json, "[{key}],"),
                Some(Poll::Ready(Err(failure))) => write!(json, "[{key},null,{failure}],"),
                Some(Poll::Ready(Ok(output))) => {
                    let written = write!(json, "[{key},{output}],");
                    if let Output::Guard(guard) = output {
                        table.guards.insert(key, guard);
                    }
                    written
                }
            };
            table.calls.remove(&key);
        }
        json.truncate(json.trim_end_matches(',').len());
        json + "]"
    }
}

struct Post(Arc<Woken>, Key);

impl Wake for Post {
    fn wake(self: Arc<Self>) {
        let mut keys = lock(&self.0.keys);
        keys.push(self.1);
        let is_first = keys.len() == 1;
        drop(keys);
        if is_first {
            self.0.callback.call();
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
