//! The one list of [`Backend`]'s methods that wrappers need.

use std::sync::Arc;

use super::Backend;

/// Inside `impl Backend`, forwards every method to a field, except those that you write yourself.
///
/// ```
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use leasehold::backend::{self, Attempt, Backend, BoxFuture, CallContext, Failure, Request};
///
/// #[derive(Debug)]
/// struct Counted<B> {
///     store: B,
///     attempts: AtomicU64,
/// }
///
/// impl<B: Backend> Backend for Counted<B> {
///     backend::forward!(to self.store, except acquire);
///
///     fn acquire<'a>(
///         &'a self,
///         cx: &'a CallContext,
///         request: &'a Request,
///     ) -> BoxFuture<'a, Result<Attempt, Failure>> {
///         self.attempts.fetch_add(1, Ordering::Relaxed);
///         self.store.acquire(cx, request)
///     }
/// }
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __forward {
    (to $this:ident . $field:tt $(, except $($own:ident),+ $(,)?)?) => {
        $crate::__forward!(@all [$($($own)+)?] $this ($this.$field) []);
    };
    // `$via` is empty, or a function that gets each call as a closure.
    (@all $own:tt $this:ident $target:tt $via:tt) => {
        $crate::__forward!(@each $own $this $target $via
            plain capabilities() -> $crate::backend::Capabilities;
            plain attach(client: $crate::backend::ClientHandle) -> $crate::backend::Attachment;
            call acquire(request: &'a $crate::backend::Request) -> $crate::backend::Attempt;
            batch renew(renewals: &'b [$crate::backend::Renewal]) -> $crate::backend::Replies<'a>;
            call release(
                name: &'a $crate::backend::Name,
                owner: &'a $crate::backend::Owner,
                min_hold: Option<::std::time::Duration>,
            ) -> $crate::backend::Released;
            call detach(renewal: &'a $crate::backend::Renewal) -> $crate::backend::Renewed;
            call acquire_all(
                requests: &'a [$crate::backend::Request],
            ) -> $crate::backend::MultiAttempt;
            call downgrade(renewal: &'a $crate::backend::Renewal) -> $crate::backend::Renewed;
            call annotate(
                renewal: &'a $crate::backend::Renewal,
                note: Option<&'a str>,
            ) -> $crate::backend::Renewed;
            call inspect(name: &'a $crate::backend::Name) -> $crate::backend::Status;
            call scan(
                prefix: &'a str,
                cursor: Option<&'a $crate::backend::Cursor>,
            ) -> $crate::backend::ScanStep;
            call ask_to_release(name: &'a $crate::backend::Name, observed: &'a str) -> bool;
            call force_release(name: &'a $crate::backend::Name, observed: &'a str) -> bool;
            call ping() -> ();
            call diagnose() -> Vec<$crate::backend::Finding>;
            plain explain_timeout(name: &$crate::backend::Name) -> Option<$crate::backend::Failure>;
            plain known_blocker(
                request: &$crate::backend::Request,
                since: $crate::backend::Instant,
            ) -> Option<$crate::backend::Holder>;
            plain keep_place(owner: &$crate::backend::Owner) -> Option<$crate::backend::DropGuard>;
        );
    };
    (@each $own:tt $this:ident $target:tt $via:tt $($kind:ident $name:ident $args:tt -> $out:ty;)+) => {
        $($crate::__forward!(@method $name $own $kind $this $target $via $args $out);)+
    };

    // Searches the exceptions for the method. A macro can compare only with names that it spells out.
    (@method capabilities [capabilities $($own:ident)*] $($rest:tt)*) => {};
    (@method attach [attach $($own:ident)*] $($rest:tt)*) => {};
    (@method acquire [acquire $($own:ident)*] $($rest:tt)*) => {};
    (@method renew [renew $($own:ident)*] $($rest:tt)*) => {};
    (@method release [release $($own:ident)*] $($rest:tt)*) => {};
    (@method detach [detach $($own:ident)*] $($rest:tt)*) => {};
    (@method acquire_all [acquire_all $($own:ident)*] $($rest:tt)*) => {};
    (@method downgrade [downgrade $($own:ident)*] $($rest:tt)*) => {};
    (@method annotate [annotate $($own:ident)*] $($rest:tt)*) => {};
    (@method inspect [inspect $($own:ident)*] $($rest:tt)*) => {};
    (@method scan [scan $($own:ident)*] $($rest:tt)*) => {};
    (@method ask_to_release [ask_to_release $($own:ident)*] $($rest:tt)*) => {};
    (@method force_release [force_release $($own:ident)*] $($rest:tt)*) => {};
    (@method ping [ping $($own:ident)*] $($rest:tt)*) => {};
    (@method diagnose [diagnose $($own:ident)*] $($rest:tt)*) => {};
    (@method explain_timeout [explain_timeout $($own:ident)*] $($rest:tt)*) => {};
    (@method known_blocker [known_blocker $($own:ident)*] $($rest:tt)*) => {};
    (@method keep_place [keep_place $($own:ident)*] $($rest:tt)*) => {};
    (@method $name:ident [$other:ident $($own:ident)*] $($rest:tt)*) => {
        $crate::__forward!(@method $name [$($own)*] $($rest)*);
    };

    (@method $name:ident [] plain $this:ident $target:tt $via:tt ($($arg:ident: $type:ty),* $(,)?) $out:ty) => {
        fn $name(&$this, $($arg: $type),*) -> $out {
            $target.$name($($arg),*)
        }
    };
    (@method $name:ident [] call $this:ident $target:tt $via:tt ($($arg:ident: $type:ty),* $(,)?) $out:ty) => {
        fn $name<'a>(
            &'a $this,
            cx: &'a $crate::backend::CallContext,
            $($arg: $type),*
        ) -> $crate::backend::BoxFuture<'a, ::std::result::Result<$out, $crate::backend::Failure>> {
            $crate::__forward!(@call $via $target.$name(cx, $($arg),*))
        }
    };
    (@method $name:ident [] batch $this:ident $target:tt $via:tt ($arg:ident: $type:ty) $out:ty) => {
        fn $name<'a: 'b, 'b>(
            &'a $this,
            cx: &'b $crate::backend::CallContext,
            $arg: $type,
        ) -> $crate::backend::BoxFuture<'b, $out> {
            $crate::__forward!(@call $via $target.$name(cx, $arg))
        }
    };
    (@call [] $call:expr) => { $call };
    (@call [$via:path] $call:expr) => { $via(move || $call) };
}

#[doc(inline)]
pub use __forward as forward;

/// So that a store that was opened [by its URL](super::connect) is a backend too.
#[deny(clippy::missing_trait_methods)] // checks that the macro has every method
impl<B: Backend + ?Sized> Backend for Arc<B> {
    forward!(@all [] self (**self) []);
}
