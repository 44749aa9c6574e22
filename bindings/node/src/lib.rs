//! The Node.js addon: exposes `leasehold-bindings` to JavaScript. `lib/native.ts` has the types
//! and their documentation.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc
)]
#![allow(unsafe_code, unused_qualifications, clippy::use_self)] // in what `#[napi]` generates

use std::sync::Arc;

use leasehold_bindings::{self as common, Failure, Guard, Language};
use napi::{Env, Error, Result, bindgen_prelude::Function};
use napi_derive::napi;

use self::{
    callback::Callback,
    handles::{Handles, Key},
};

mod callback;
mod handles;

fn throw(failure: Failure) -> Error {
    Error::from_reason(failure.to_string())
}

#[napi]
pub struct Host(Arc<common::Host>, Arc<Handles>);

#[napi]
impl Host {
    #[napi(constructor, catch_unwind)]
    pub fn new(env: &Env, on_ready: Function<'_, (), ()>) -> Result<Self> {
        let callback = Callback::new(env, on_ready)?;
        let host = Arc::new(common::Host::new(Language::JavaScript));
        // A worker that is terminated runs no more JavaScript.
        env.add_env_cleanup_hook(Arc::clone(&host), |host| host.close())?;
        Ok(Self(host, Arc::new(Handles::new(callback))))
    }

    #[napi(catch_unwind)]
    pub fn connect(
        &self,
        url: Option<String>,
        options: String,
        environment: String,
    ) -> Result<Client> {
        let client = self.0.connect(url.as_deref(), &options, &environment);
        client
            .map(|it| Client(it, Arc::clone(&self.1)))
            .map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn claim(&self, request: String, options: String) -> Result<Steps> {
        let steps = common::Steps::claim(Language::JavaScript, &request, &options);
        steps.map(Steps).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn transaction(&self, guard: Key, request: String, options: String) -> Result<Steps> {
        let steps = |it: &Guard| common::Steps::transaction(it, &request, &options);
        self.1.guard(guard, steps)?.map(Steps).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn create_table(&self, dialect: String) -> Result<Steps> {
        let steps = common::Steps::create_table(&dialect);
        steps.map(Steps).map_err(throw)
    }

    #[napi(catch_unwind)]
    pub const fn redis_script(&self) -> &'static str {
        common::REDIS_SCRIPT
    }

    #[napi(catch_unwind)]
    pub fn logs(&self) -> Option<Feed> {
        self.0.logs().map(|it| Feed(it, Arc::clone(&self.1)))
    }

    #[napi(catch_unwind)]
    pub fn flush_logs(&self) -> Option<Key> {
        self.0.flush_logs().map(|it| self.1.add(it))
    }

    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.0.close();
    }

    #[napi(catch_unwind)]
    pub fn drain(&self) -> String {
        self.1.drain()
    }

    #[napi(catch_unwind)]
    pub fn remove(&self, key: Key) {
        self.1.remove(key);
    }

    #[napi(catch_unwind)]
    pub fn deliver(&self, guard: Key, watches: bool) -> Result<()> {
        self.1.guard(guard, Guard::deliver)?.map_err(throw)?;
        if watches {
            self.wake_on_loss(guard)
        } else {
            Ok(())
        }
    }

    #[napi(catch_unwind)]
    pub fn wake_on_loss(&self, guard: Key) -> Result<()> {
        let waker = self.1.waker(guard);
        self.1
            .guard(guard, |it| it.wake_on_loss(&waker))?
            .map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn remaining(&self, guard: Key) -> Result<f64> {
        self.1.guard(guard, Guard::remaining)
    }

    #[napi(catch_unwind)]
    pub fn check(&self, guard: Key) -> Result<()> {
        self.1.guard(guard, Guard::check)?.map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn progress(&self, guard: Key) -> Result<()> {
        self.1.guard(guard, Guard::progress)?.map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn extend(&self, guard: Key, options: String) -> Result<Key> {
        Ok(self.1.add(self.1.guard(guard, |it| it.extend(&options))?))
    }

    #[napi(catch_unwind)]
    pub fn proclaim(&self, guard: Key, value: String) -> Result<Key> {
        Ok(self.1.add(self.1.guard(guard, |it| it.proclaim(value))?))
    }

    #[napi(catch_unwind)]
    pub fn hand_over(&self, guard: Key) -> Result<Key> {
        let call = self.1.guard(guard, Guard::hand_over)?.map_err(throw)?;
        Ok(self.1.add_ending(call, Some(guard)))
    }

    #[napi(catch_unwind)]
    pub fn release(&self, guard: Key, succeeded: bool) -> Result<Key> {
        let ending = if succeeded {
            common::Ending::Succeeded
        } else {
            common::Ending::Failed
        };
        let call = self.1.guard(guard, |it| it.release(ending))?;
        Ok(self.1.add_ending(call, Some(guard)))
    }
}

#[napi]
pub struct Client(Arc<common::Client>, Arc<Handles>);

#[napi]
impl Client {
    #[napi(catch_unwind)]
    pub fn validate(
        &self,
        names: Vec<String>,
        options: String,
        value: Option<String>,
        period: Option<String>,
    ) -> Result<()> {
        self.describe(names, &options, value, period).map(drop)
    }

    #[napi(catch_unwind)]
    pub fn acquire(
        &self,
        blocking: bool,
        names: Vec<String>,
        options: String,
        value: Option<String>,
        period: Option<String>,
    ) -> Result<Key> {
        let lock = self.describe(names, &options, value, period)?;
        Ok(self.1.add(lock.acquire(blocking)))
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
        self.0.events().map(|it| Feed(it, Arc::clone(&self.1)))
    }

    #[napi(catch_unwind)]
    pub fn passwords(&self) -> Option<Feed> {
        self.0.passwords().map(|it| Feed(it, Arc::clone(&self.1)))
    }

    #[napi(catch_unwind)]
    pub fn adopt(&self, lease: String, options: String) -> Result<Key> {
        self.0
            .adopt(&lease, &options)
            .map(|it| self.1.add(it))
            .map_err(throw)
    }

    #[napi(catch_unwind)]
    pub fn renew(&self, lease: String, options: String) -> Key {
        self.1.add(self.0.renew(lease, &options))
    }

    #[napi(catch_unwind)]
    pub fn release(&self, lease: String) -> Key {
        self.1.add(self.0.release(lease))
    }

    #[napi(catch_unwind)]
    pub fn jobs(&self, prefix: String) -> Key {
        self.1.add(self.0.jobs(prefix))
    }

    #[napi(catch_unwind)]
    pub fn job_history(&self, name: String) -> Key {
        self.1.add(self.0.job_history(name))
    }

    #[napi(catch_unwind)]
    pub fn is_job_healthy(&self, name: String) -> Key {
        self.1.add(self.0.is_job_healthy(name))
    }

    #[napi(catch_unwind)]
    pub fn list(&self, prefix: String) -> Key {
        self.1.add(self.0.list(prefix))
    }

    #[napi(catch_unwind)]
    pub fn force_release(&self, name: String, owner: String) -> Key {
        self.1.add(self.0.force_release(name, owner))
    }

    #[napi(catch_unwind)]
    pub fn ping(&self) -> Key {
        self.1.add(self.0.ping())
    }

    #[napi(catch_unwind)]
    pub fn inspect(&self, name: String) -> Key {
        self.1.add(self.0.inspect(name))
    }

    #[napi(catch_unwind)]
    pub fn leader(&self, name: String) -> Key {
        self.1.add(self.0.leader(name))
    }

    #[napi(catch_unwind)]
    pub fn leaders(&self, name: String) -> Feed {
        let feed = common::Feed::leaders(Arc::clone(&self.0), name);
        Feed(feed, Arc::clone(&self.1))
    }

    #[napi(catch_unwind)]
    pub fn simulate_loss(&self, name: String) -> Key {
        self.1.add(self.0.simulate_loss(name))
    }

    #[napi(catch_unwind)]
    pub fn drain(&self, options: String) -> Key {
        self.1.add(self.0.drain(&options))
    }

    #[napi(catch_unwind)]
    pub fn close(&self) -> Key {
        self.1.add(self.0.close())
    }
}

impl Client {
    /// A candidate if it has a `value`, a job if it has a `period`, and otherwise a lock.
    fn describe(
        &self,
        names: Vec<String>,
        options: &str,
        value: Option<String>,
        period: Option<String>,
    ) -> Result<common::Lock> {
        let lock = match (value, period) {
            (Some(value), _) => self.0.candidate(names.concat(), value, options),
            (None, Some(period)) => self.0.job(names.concat(), &period, options),
            (None, None) => self.0.lock(names, options),
        };
        lock.map_err(throw)
    }
}

#[napi]
pub struct Feed(common::Feed, Arc<Handles>);

#[napi]
impl Feed {
    #[napi(catch_unwind)]
    pub fn read(&self) -> Key {
        self.1.add(self.0.read())
    }

    #[napi(catch_unwind)]
    pub fn answer(&self, succeeded: bool, text: String) {
        self.0.answer(succeeded, text);
    }
}

#[napi]
pub struct Steps(common::Steps);

#[napi]
impl Steps {
    #[napi(catch_unwind)]
    pub fn next(&self, outcome: String) -> Result<String> {
        self.0.next(&outcome).map_err(throw)
    }
}
