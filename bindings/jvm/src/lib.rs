//! The JNI functions of `dev.leasehold.Native`, which expose `leasehold-bindings` to Java.
//!
//! No Rust thread ever enters the JVM, so a garbage collection cannot delay a renewal. Text crosses
//! as UTF-8 bytes, because JNI's modified UTF-8 alters NUL and emoji.

#![allow(unsafe_code)] // JNI is a C interface

use std::{panic::catch_unwind, ptr};

use jni_sys::{JNIEnv, jbyteArray, jclass, jlong, jlongArray, jsize};

mod handles;
mod operations;
mod wakeups;

/// The version of this library. Its signature must never change.
///
/// # Safety
///
/// Only the JVM may call it.
#[unsafe(no_mangle)]
pub unsafe extern "system" fn Java_dev_leasehold_Native_version(
    env: *mut JNIEnv,
    _: jclass,
) -> jbyteArray {
    #[cfg(windows)]
    pin();
    // SAFETY: `env` is this thread's.
    unsafe { to_java(env, env!("CARGO_PKG_VERSION")) }
}

/// Performs an operation on the object `handle`, without blocking. The `request` is a JSON array of
/// strings. The reply is null, a value in a JSON array, or a failure as a JSON object.
///
/// # Safety
///
/// Only the JVM may call it, with a `request` that is not null.
#[unsafe(no_mangle)]
pub unsafe extern "system" fn Java_dev_leasehold_Native_call(
    env: *mut JNIEnv,
    _: jclass,
    handle: jlong,
    request: jbyteArray,
) -> jbyteArray {
    // SAFETY: `env` is this thread's, and the buffer has the length of the array.
    let request = unsafe {
        let length = ((**env).v1_1.GetArrayLength)(env, request);
        let mut bytes = vec![0_u8; length as usize];
        ((**env).v1_1.GetByteArrayRegion)(env, request, 0, length, bytes.as_mut_ptr().cast());
        bytes
    };
    let reply = catch_unwind(|| operations::perform(handle, &request))
        .unwrap_or_else(|_| Err(operations::internal("the operation panicked")));
    let reply = match reply {
        Ok(None) => return ptr::null_mut(),
        Ok(Some(value)) => format!("[{value}]"),
        Err(failure) => failure.0,
    };
    // SAFETY: `env` is this thread's.
    unsafe { to_java(env, &reply) }
}

/// Blocks until calls have finished, and returns their handles. Null tells the thread to end.
///
/// # Safety
///
/// Only the JVM may call it.
#[unsafe(no_mangle)]
pub unsafe extern "system" fn Java_dev_leasehold_Native_poll(
    env: *mut JNIEnv,
    _: jclass,
) -> jlongArray {
    let Some(handles) = wakeups::wait() else {
        return ptr::null_mut();
    };
    let length = handles.len() as jsize;
    // SAFETY: `env` is this thread's, and the array has the length of the buffer.
    unsafe {
        let array = ((**env).v1_1.NewLongArray)(env, length);
        if array.is_null() {
            // Java gets an `OutOfMemoryError`, and asks again.
            handles.into_iter().for_each(wakeups::push);
        } else {
            ((**env).v1_1.SetLongArrayRegion)(env, array, 0, length, handles.as_ptr());
        }
        array
    }
}

/// Null, with an `OutOfMemoryError` pending, if the JVM has no room for `text`.
unsafe fn to_java(env: *mut JNIEnv, text: &str) -> jbyteArray {
    let length = jsize::try_from(text.len()).unwrap_or(jsize::MAX);
    // SAFETY: the caller passes this thread's `env`, and `text` has at least `length` bytes.
    unsafe {
        let array = ((**env).v1_1.NewByteArray)(env, length);
        if !array.is_null() {
            ((**env).v1_1.SetByteArrayRegion)(env, array, 0, length, text.as_ptr().cast());
        }
        array
    }
}

/// What `build.rs` does with a linker flag elsewhere.
#[cfg(windows)]
fn pin() {
    #[link(name = "kernel32")]
    unsafe extern "system" {
        fn GetModuleHandleExW(flags: u32, address: *const u16, module: *mut usize) -> i32;
    }
    const PIN_BY_ADDRESS: u32 = 0x1 | 0x4;
    // SAFETY: the address lies in this library, and the last argument is writable.
    unsafe { GetModuleHandleExW(PIN_BY_ADDRESS, pin as *const u16, &mut 0) };
}
