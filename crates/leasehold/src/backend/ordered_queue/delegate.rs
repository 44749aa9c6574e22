//! The operations of `Backend` that are the same for every store with ordered queues.
//!
//! A macro, because the stores are public types, while `OrderedQueue` and `QueueStore` are no part of the API.

/// Expands inside `impl Backend` for a type with a field `ordered`, where `backend`, `ordered_queue` and
/// `Failure` are in scope.
#[doc(hidden)]
#[macro_export]
macro_rules! __delegate_to_queue {
    () => {
        fn acquire<'a>(
            &'a self,
            _: &'a backend::CallContext,
            request: &'a backend::Request,
        ) -> backend::BoxFuture<'a, Result<backend::Attempt, Failure>> {
            self.ordered
                .track(move || ordered_queue::acquire(&self.ordered, request))
        }

        fn acquire_all<'a>(
            &'a self,
            _: &'a backend::CallContext,
            requests: &'a [backend::Request],
        ) -> backend::BoxFuture<'a, Result<backend::MultiAttempt, Failure>> {
            self.ordered
                .track(move || ordered_queue::acquire_all(&self.ordered, requests))
        }

        fn renew<'a: 'b, 'b>(
            &'a self,
            cx: &'b backend::CallContext,
            all: &'b [backend::Renewal],
        ) -> backend::BoxFuture<'b, backend::Replies<'a>> {
            self.ordered.track(move || async move {
                ordered_queue::renew(cx, &self.ordered, all).await.into()
            })
        }

        fn release<'a>(
            &'a self,
            _: &'a backend::CallContext,
            name: &'a backend::Name,
            owner: &'a backend::Owner,
            min_hold: Option<std::time::Duration>,
        ) -> backend::BoxFuture<'a, Result<backend::Released, Failure>> {
            self.ordered
                .track(move || ordered_queue::release(&self.ordered, name, owner, min_hold))
        }

        fn detach<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            renewal: &'a backend::Renewal,
        ) -> backend::BoxFuture<'a, Result<backend::Renewed, Failure>> {
            self.ordered
                .track(move || ordered_queue::detach(cx, &self.ordered, renewal))
        }

        fn downgrade<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            renewal: &'a backend::Renewal,
        ) -> backend::BoxFuture<'a, Result<backend::Renewed, Failure>> {
            self.ordered
                .track(move || ordered_queue::downgrade(cx, &self.ordered, renewal))
        }

        fn annotate<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            renewal: &'a backend::Renewal,
            note: Option<&'a str>,
        ) -> backend::BoxFuture<'a, Result<backend::Renewed, Failure>> {
            self.ordered
                .track(move || ordered_queue::annotate(cx, &self.ordered, renewal, note))
        }

        fn inspect<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            name: &'a backend::Name,
        ) -> backend::BoxFuture<'a, Result<backend::Status, Failure>> {
            self.ordered
                .track(move || ordered_queue::inspect(cx, &self.ordered, name))
        }

        fn scan<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            prefix: &'a str,
            cursor: Option<&'a backend::Cursor>,
        ) -> backend::BoxFuture<'a, Result<backend::ScanStep, Failure>> {
            self.ordered
                .track(move || ordered_queue::scan(cx, &self.ordered, prefix, cursor))
        }

        fn force_release<'a>(
            &'a self,
            cx: &'a backend::CallContext,
            name: &'a backend::Name,
            observed: &'a str,
        ) -> backend::BoxFuture<'a, Result<bool, Failure>> {
            self.ordered
                .track(move || ordered_queue::force_release(cx, &self.ordered, name, observed))
        }
    };
}

pub use __delegate_to_queue as delegate;
