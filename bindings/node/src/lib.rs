//! The Node.js addon: exposes `leasehold-bindings` to JavaScript. `lib/native.ts` has the types
//! and their documentation.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc
)]
#![allow(unsafe_code, unused_qualifications, clippy::use_self)] // in what `#[napi]` generates

use std::{
    sync::Arc,
    task::{Poll, Wake, Waker},
};

use leasehold_bindings::{self as common, Failure, Language, Output};
use napi::{
    Env, Error, Result, Status,
    bindgen_prelude::{Either4, Null},
    threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode::NonBlocking},
};
use napi_derive::napi;

/// Receives the key of a finished call. It is weak: it does not keep the event loop alive.
type Callback = ThreadsafeFunction<u32, (), u32, Status, false, true>;

fn throw(failure: Failure) -> Error {
    Error::from_reason(failure.to_string())
}

#[napi]
pub struct Host(Arc<common::Host>, Arc<Callback>);

#[napi]
impl Host {
    #[napi(constructor, catch_unwind)]
    pub fn new(env: &Env, callback: Callback) -> Result<Self> {
        let host = Arc::new(common::Host::new(Language::JavaScript));
        // A worker that is terminated runs no more JavaScript.
        env.add_env_cleanup_hook(Arc::clone(&host), |host| host.close())?;
        Ok(Self(host, Arc::new(callback)))
    }

    #[napi(catch_unwind)]
    pub fn connect(
        &self,
        url: Option<String>,
        options: String,
        environment: String,
    ) -> Result<Client> {
        let client = self.0.connect(url.as_deref(), &options, &environment);
        client.map(Client).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn logs(&self) -> Option<Feed> {
        self.0.logs().map(Feed)
    }

    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.0.close();
    }
}

impl Host {
    fn waker(&self, key: u32) -> Waker {
        Arc::new(Post(Arc::clone(&self.1), key)).into()
    }
}

struct Post(Arc<Callback>, u32);

impl Wake for Post {
    fn wake(self: Arc<Self>) {
        self.0.call(self.1, NonBlocking);
    }
}

#[napi]
pub struct Call(common::Call);

#[napi]
impl Call {
    #[napi(catch_unwind)]
    pub fn poll(&self, host: &Host, key: u32) -> Result<Either4<(), Null, String, Guard>> {
        Ok(match self.0.poll(&host.waker(key)).map_err(throw)? {
            Poll::Pending => Either4::A(()),
            Poll::Ready(Output::Nothing) => Either4::B(Null),
            Poll::Ready(Output::Text(text)) => Either4::C(text),
            Poll::Ready(Output::Guard(guard)) => Either4::D(Guard(guard)),
        })
    }

    #[napi(catch_unwind)]
    pub fn cancel(&self) {
        self.0.cancel();
    }
}

#[napi]
pub struct Client(Arc<common::Client>);

#[napi]
impl Client {
    #[napi(catch_unwind)]
    pub fn lock(&self, names: Vec<String>, options: String) -> Result<Lock> {
        self.0.lock(names, &options).map(Lock).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn candidate(&self, name: String, value: String, options: String) -> Result<Lock> {
        self.0
            .candidate(name, value, &options)
            .map(Lock)
            .map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn job(&self, name: String, period: String, options: String) -> Result<Lock> {
        self.0.job(name, &period, &options).map(Lock).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn warning(&self) -> Option<String> {
        self.0.warning().map(Into::into)
    }

    #[napi(catch_unwind)]
    pub fn will_connect(&self) -> bool {
        self.0.will_connect()
    }

    #[napi(catch_unwind)]
    pub fn check_environment(&self, environment: String) -> Result<()> {
        self.0.check_environment(&environment).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn events(&self) -> Option<Feed> {
        self.0.events().map(Feed)
    }

    #[napi(catch_unwind)]
    pub fn passwords(&self) -> Option<Feed> {
        self.0.passwords().map(Feed)
    }

    #[napi(catch_unwind)]
    pub fn adopt(&self, lease: String, options: String) -> Result<Call> {
        self.0.adopt(&lease, &options).map(Call).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn renew(&self, lease: String, options: String) -> Call {
        Call(self.0.renew(lease, &options))
    }

    #[napi(catch_unwind)]
    pub fn release(&self, lease: String) -> Call {
        Call(self.0.release(lease))
    }

    #[napi(catch_unwind)]
    pub fn list(&self, prefix: String) -> Call {
        Call(self.0.list(prefix))
    }

    #[napi(catch_unwind)]
    pub fn force_release(&self, name: String, owner: String) -> Call {
        Call(self.0.force_release(name, owner))
    }

    #[napi(catch_unwind)]
    pub fn ping(&self) -> Call {
        Call(self.0.ping())
    }

    #[napi(catch_unwind)]
    pub fn inspect(&self, name: String) -> Call {
        Call(self.0.inspect(name))
    }

    #[napi(catch_unwind)]
    pub fn leader(&self, name: String) -> Call {
        Call(self.0.leader(name))
    }

    #[napi(catch_unwind)]
    pub fn leaders(&self, name: String) -> Feed {
        Feed(common::Feed::leaders(Arc::clone(&self.0), name))
    }

    #[napi(catch_unwind)]
    pub fn simulate_loss(&self, name: String) -> Call {
        Call(self.0.simulate_loss(name))
    }

    #[napi(catch_unwind)]
    pub fn close(&self) -> Call {
        Call(self.0.close())
    }
}

#[napi]
pub struct Lock(common::Lock);

#[napi]
impl Lock {
    #[napi(catch_unwind)]
    pub fn acquire(&self, blocking: bool) -> Call {
        Call(self.0.acquire(blocking))
    }
}

#[napi]
pub struct Guard(common::Guard);

#[napi]
impl Guard {
    #[napi(catch_unwind)]
    pub fn deliver(&self) -> Result<()> {
        self.0.deliver().map_err(throw)
    }

    #[napi(catch_unwind)]
    pub const fn is_renewed(&self) -> bool {
        self.0.is_renewed()
    }

    #[napi(catch_unwind)]
    pub fn tokens(&self) -> Vec<(String, f64)> {
        // Exact: fencing tokens are below 2^53.
        let number = |(name, token): &(String, u64)| (name.clone(), *token as f64);
        self.0.tokens().iter().map(number).collect()
    }

    #[napi(catch_unwind)]
    pub const fn ttl(&self) -> f64 {
        self.0.ttl()
    }

    #[napi(catch_unwind)]
    pub fn remaining(&self) -> f64 {
        self.0.remaining()
    }

    #[napi(catch_unwind)]
    pub fn check(&self) -> Result<()> {
        self.0.check().map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn progress(&self) -> Result<()> {
        self.0.progress().map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn wake_on_loss(&self, host: &Host, key: u32) -> Result<()> {
        self.0.wake_on_loss(&host.waker(key)).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn hand_over(&self) -> Result<Call> {
        self.0.hand_over().map(Call).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn extend(&self, options: String) -> Call {
        Call(self.0.extend(&options))
    }

    #[napi(catch_unwind)]
    pub fn proclaim(&self, value: String) -> Call {
        Call(self.0.proclaim(value))
    }

    #[napi(catch_unwind)]
    pub fn release(&self, succeeded: bool) -> Call {
        Call(self.0.release(succeeded))
    }
}

#[napi]
pub struct Feed(common::Feed);

#[napi]
impl Feed {
    #[napi(catch_unwind)]
    pub fn read(&self) -> Call {
        Call(self.0.read())
    }

    #[napi(catch_unwind)]
    pub fn answer(&self, succeeded: bool, text: String) {
        self.0.answer(succeeded, text);
    }
}
