//! Turns the async API into the blocking one.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use tokio::runtime::Handle;

use crate::runtime;

/// Runs a future of this crate to completion on the calling thread. Its timers and I/O are driven
/// by the background thread, and so is a client that it connects.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let is_nested = Handle::try_current().is_ok();
    let _context = runtime::background().map(Handle::enter);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // The budget of an enclosing tokio task is not refilled while this blocks.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            // `yield_now` leaves its wake-up to the enclosing scheduler, which is blocked.
            Poll::Pending if is_nested => thread::park_timeout(Duration::from_millis(10)),
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Declares the blocking version of an async type.
macro_rules! wrapper {
    ($(#[$attribute:meta])* $kind:ident) => {
        #[doc = concat!("The blocking version of [`crate::", stringify!($kind), "`].")]
        #[derive(Debug)]
        $(#[$attribute])*
        pub struct $kind(pub(super) crate::$kind);

        impl $kind {
            /// The async version, for use with [`block_on`](crate::blocking::block_on).
            pub const fn as_async(&self) -> &crate::$kind {
                &self.0
            }
        }
    };
}

/// Declares methods that call their namesakes. An `async fn` blocks and returns a `Result`;
/// `=> f` converts the value. It is `inline`, so that only a program that calls it compiles its
/// future.
macro_rules! forward {
    ($kind:ident: $(
        async fn $name:ident(&self $(, $arg:ident: $type:ty)*) -> $out:ty $(=> $map:expr)?;
    )+) => {$(
        #[doc = forward!(@doc $kind $name)]
        #[allow(clippy::missing_errors_doc)]
        #[inline]
        pub fn $name(&self $(, $arg: $type)*) -> crate::Result<$out> {
            block_on(self.0.$name($($arg),*))$(.map($map))?
        }
    )+};
    ($kind:ident: $(async fn $name:ident(self) -> $out:ty $(=> $map:expr)?;)+) => {$(
        #[doc = forward!(@doc $kind $name)]
        #[allow(clippy::missing_errors_doc)]
        #[inline]
        pub fn $name(self) -> crate::Result<$out> {
            block_on(self.0.$name())$(.map($map))?
        }
    )+};
    ($kind:ident: $(fn $name:ident(self, $arg:ident: $type:ty) -> Self;)+) => {$(
        #[doc = forward!(@doc $kind $name)]
        pub fn $name(self, $arg: $type) -> Self {
            Self(self.0.$name($arg))
        }
    )+};
    ($kind:ident: $(
        $(#[$attribute:meta])*
        fn $name:ident(&self $(, $arg:ident: $type:ty)*) $(-> $out:ty)? $(=> $map:ident)?;
    )+) => {$(
        #[doc = forward!(@doc $kind $name)]
        #[allow(clippy::missing_errors_doc)]
        $(#[$attribute])*
        pub fn $name(&self $(, $arg: $type)*) $(-> $out)? {
            $($map)?(self.0.$name($($arg),*))
        }
    )+};
    (@doc $kind:ident $name:ident) => {
        concat!("See [`crate::", stringify!($kind), "::", stringify!($name), "`].")
    };
}

pub(super) use {forward, wrapper};
