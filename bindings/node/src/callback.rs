//! Calls a JavaScript function from any thread, without keeping the event loop alive.
//!
//! The `ThreadsafeFunction` of `napi` does that too, but hides its async resource. Tools such as
//! `jest --detectOpenHandles` report a resource as a leak unless its `hasRef` method says no.

use std::{
    ffi::c_void,
    ptr::null_mut,
    sync::{Arc, Mutex},
};

use napi::{
    Env, JsValue, Result,
    bindgen_prelude::{Function, retain_current_module_for_unload_safety},
    check_status, sys,
};

use crate::handles::lock;

pub(crate) struct Callback(Arc<Slot>);

/// Empty once Node.js has closed the function, as it does when a worker ends.
type Slot = Mutex<Option<Handle>>;

struct Handle(sys::napi_threadsafe_function);

// SAFETY: Node-API lets any thread call and release a thread-safe function.
unsafe impl Send for Handle {}

impl Callback {
    /// The `function` is also its own async resource.
    pub(crate) fn new(env: &Env, function: Function<'_, (), ()>) -> Result<Self> {
        // The background thread runs this library's code after the worker that loaded it has ended.
        retain_current_module_for_unload_safety();
        let name = env.create_string("Leasehold")?;
        let slot = Arc::<Slot>::default();
        let mut handle = null_mut();
        // SAFETY: the values belong to `env`, on whose thread this runs. `finalize` takes over the
        // reference to the slot.
        check_status!(unsafe {
            sys::napi_create_threadsafe_function(
                env.raw(),
                function.raw(),
                function.raw(),
                name.raw(),
                0, // no limit on the queue
                1, // the users, which `drop` releases
                Arc::into_raw(Arc::clone(&slot)).cast_mut().cast(),
                Some(finalize),
                null_mut(),
                None,
                &raw mut handle,
            )
        })?;
        *lock(&slot) = Some(Handle(handle));
        // SAFETY: the handle was just created, on this thread.
        check_status!(unsafe { sys::napi_unref_threadsafe_function(env.raw(), handle) })?;
        Ok(Self(slot))
    }

    pub(crate) fn call(&self) {
        let mut slot = lock(&self.0);
        let Some(Handle(handle)) = *slot else { return };
        let mode = sys::ThreadsafeFunctionCallMode::nonblocking;
        // SAFETY: Node.js frees the handle only after `finalize`, which waits for the slot.
        let status = unsafe { sys::napi_call_threadsafe_function(handle, null_mut(), mode) };
        if status == sys::Status::napi_closing {
            *slot = None; // that status has also released it
        }
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        let mut slot = lock(&self.0);
        if let Some(Handle(handle)) = slot.take() {
            let mode = sys::ThreadsafeFunctionReleaseMode::release;
            // SAFETY: as in `call`.
            unsafe { sys::napi_release_threadsafe_function(handle, mode) };
        }
    }
}

unsafe extern "C" fn finalize(_: sys::napi_env, slot: *mut c_void, _: *mut c_void) {
    // SAFETY: Node.js calls this once, with the reference that `Callback::new` gave it.
    let slot = unsafe { Arc::from_raw(slot.cast::<Slot>()) };
    *lock(&slot) = None;
}
