//! The objects that Java knows by number. Numbers never repeat, so a stale one is an error and
//! never another object.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicI64, Ordering},
    },
};

use leasehold_bindings::{Call, Client, Feed, Guard, Steps};

pub(crate) type Handle = i64;

#[derive(Clone)]
pub(crate) enum Object {
    Call(Arc<Call>),
    Client(Arc<Client>),
    Feed(Arc<Feed>),
    Guard(Arc<Guard>),
    Steps(Arc<Steps>),
}

static OBJECTS: Mutex<BTreeMap<Handle, Object>> = Mutex::new(BTreeMap::new());

pub(crate) fn add(object: Object) -> Handle {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    let handle = NEXT.fetch_add(1, Ordering::Relaxed);
    objects().insert(handle, object);
    handle
}

pub(crate) fn get(handle: Handle) -> Option<Object> {
    objects().get(&handle).cloned()
}

/// Dropping a call cancels it. That happens after the table is unlocked.
pub(crate) fn remove(handle: Handle) {
    let object = objects().remove(&handle);
    drop(object);
}

pub(crate) fn count() -> usize {
    objects().len()
}

fn objects() -> MutexGuard<'static, BTreeMap<Handle, Object>> {
    OBJECTS.lock().unwrap_or_else(PoisonError::into_inner)
}
