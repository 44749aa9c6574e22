//! The methods of `Backend` that are the same for every store with ordered queues.
//!
//! A macro, because the stores are public types, while `OrderedQueue` and `QueueStore` are no part of the API.

/// Expands inside `impl Backend` for a type with a field `ordered`, where `backend`, `ordered_queue` and
/// `Failure` are in scope.
#[doc(hidden)]
#[macro_export]
macro_rules! __delegate_to_queue {
    () => {
        fn attach(&self, client: &backend::ClientId) -> backend::Events {
            self.ordered.attach(client)
        }

        async fn acquire(&self, request: &backend::Request) -> Result<backend::Attempt, Failure> {
            (self.ordered).check_names(self.activities(), std::slice::from_ref(request));
            ordered_queue::acquire(&self.ordered, request).await
        }

        async fn acquire_all(
            &self,
            requests: &[backend::Request],
        ) -> Result<backend::MultiAttempt, Failure> {
            self.ordered.check_names(self.activities(), requests);
            ordered_queue::acquire_all(&self.ordered, requests).await
        }

        async fn renew(&self, all: &[backend::Renewal]) -> backend::Replies<'_> {
            ordered_queue::renew(&self.ordered, all).await.into()
        }

        async fn release(
            &self,
            name: &backend::Name,
            owner: &backend::Owner,
            min_hold: Option<std::time::Duration>,
        ) -> Result<backend::Released, Failure> {
            ordered_queue::release(&self.ordered, name, owner, min_hold).await
        }

        async fn detach(&self, renewal: &backend::Renewal) -> Result<backend::Renewed, Failure> {
            ordered_queue::detach(&self.ordered, renewal).await
        }

        async fn downgrade(&self, renewal: &backend::Renewal) -> Result<backend::Renewed, Failure> {
            ordered_queue::downgrade(&self.ordered, renewal).await
        }

        async fn annotate(
            &self,
            renewal: &backend::Renewal,
            note: Option<&str>,
        ) -> Result<backend::Renewed, Failure> {
            ordered_queue::annotate(&self.ordered, renewal, note).await
        }

        async fn inspect(&self, name: &backend::Name) -> Result<backend::Status, Failure> {
            ordered_queue::inspect(&self.ordered, name).await
        }

        async fn scan(
            &self,
            prefix: &str,
            cursor: Option<&backend::Cursor>,
        ) -> Result<backend::ScanStep, Failure> {
            ordered_queue::scan(&self.ordered, prefix, cursor).await
        }

        async fn force_release(
            &self,
            name: &backend::Name,
            observed: &str,
        ) -> Result<bool, Failure> {
            ordered_queue::force_release(&self.ordered, name, observed).await
        }
    };
}

pub use __delegate_to_queue as delegate;
