//! Turns a user's options into a request, and acquires it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use leasehold::{LockRequest, Mode, Renew};

use crate::{
    call::{Call, Output},
    client::{Client, Connection},
    events::{Event, SINK, Timeline},
    failure::{Failure, Result},
    guard::{Grant, Guard},
    options::Options,
    schedule::Schedule,
};

const LOCK: &[&str] = &[
    "wait",
    "ttl",
    "label",
    "any",
    "shared",
    "permits",
    "weight",
    "at_least",
    "at_most",
    "progress_within",
    "renew",
];
const CANDIDATE: &[&str] = &["wait", "ttl", "label", "at_most", "progress_within"];

/// A validated request for a lock, a leadership or a periodic job.
#[derive(Debug)]
pub struct Lock {
    client: Arc<Client>,
    request: LockRequest,
    job: Option<Arc<Schedule>>,
}

/// How an acquisition ended without an error.
pub(crate) enum Outcome {
    Granted(Grant),
    /// With the reason for the hook.
    Declined(&'static str),
}

impl Client {
    /// A lock of any type.
    pub fn lock(self: &Arc<Self>, names: Vec<String>, options: &str) -> Result<Lock> {
        let options = Options::parse(self.language, options, LOCK)?;
        let request = match options.flag("any")? {
            Some(true) => LockRequest::any(names),
            _ => LockRequest::new(names),
        };
        Lock::new(self, request, &options, None)
    }

    /// A candidate in the election `name`.
    pub fn candidate(self: &Arc<Self>, name: String, value: String, options: &str) -> Result<Lock> {
        let options = Options::parse(self.language, options, CANDIDATE)?;
        let mut request = LockRequest::new([name]);
        request.leader_value = Some(value);
        Lock::new(self, request, &options, None)
    }

    /// A scheduled job. `timing` is JSON: `{"period": …}` or `{"cron": …}`, with `"now": true` for
    /// a manual run.
    pub fn job(self: &Arc<Self>, name: String, timing: &str, options: &str) -> Result<Lock> {
        let (job, options) = Schedule::parse(self.language, timing, options)?;
        Lock::new(
            self,
            LockRequest::new([name]),
            &options,
            Some(Arc::new(job)),
        )
    }

    /// Runs `acquire` for `request`, and reports to the hook. Produces a guard or nothing.
    pub(crate) fn acquisition<F>(
        self: &Arc<Self>,
        request: LockRequest,
        acquire: impl FnOnce(Arc<Connection>, LockRequest) -> F + Send + 'static,
    ) -> Call
    where
        F: Future<Output = Result<Outcome>> + Send + 'static,
    {
        let client = Arc::clone(self);
        self.call(move |it| async move {
            let (is_renewed, wait) = (request.renew != Some(Renew::Never), request.wait);
            let timeline = it.sink.upgrade();
            let timeline = timeline.map(|sink| Timeline::begin(sink, request.names()));
            let outcome = SINK
                .scope(Weak::clone(&it.sink), acquire(it, request))
                .await;
            match (outcome, timeline) {
                (Ok(Outcome::Granted(grant)), timeline) => {
                    let mut guard = Guard::new(client, grant, is_renewed, timeline);
                    guard.wait = wait;
                    Ok(Output::Guard(guard))
                }
                (Ok(Outcome::Declined(reason)), Some(timeline)) => {
                    timeline.end(&Event::new("not_acquired", Some(reason)));
                    Ok(Output::Nothing)
                }
                (Err(failure), Some(timeline)) => {
                    timeline.end(&Event::failed("not_acquired", &failure, "code"));
                    Err(failure)
                }
                (outcome, None) => outcome.map(|_| Output::Nothing),
            }
        })
    }
}

impl Lock {
    fn new(
        client: &Arc<Client>,
        mut request: LockRequest,
        options: &Options,
        job: Option<Arc<Schedule>>,
    ) -> Result<Self> {
        let shared = (options.flag("shared")? == Some(true)).then_some(Mode::Read);
        let permits = match (options.integer("permits")?, options.integer("weight")?) {
            (None, Some(_)) => {
                let message = "only a semaphore has a weight: also give its number of permits";
                return Err(Failure::new("invalid", message));
            }
            (limit, weight) => limit.map(|limit| Mode::Permit {
                limit,
                weight: weight.unwrap_or(1),
            }),
        };
        let mode = options.one_of([("shared", shared), ("permits", permits)])?;
        request.renew = renewal(options)?;
        request.mode = mode.unwrap_or(Mode::Exclusive);
        request.wait = options.wait()?;
        request.no_limit = client.language.no_limit();
        request.ttl = options.duration("ttl")?;
        request.min_hold = options.duration("at_least")?;
        request.label = options.text("label")?;
        request.validate()?;
        Ok(Self {
            client: Arc::clone(client),
            request,
            job,
        })
    }

    /// See [`LockRequest::confirm_expiry`]. `options` is JSON, and can have a `crash_hold`.
    pub fn confirming_expiry(mut self, options: &str) -> Result<Self> {
        let options = Options::parse(self.client.language, options, &["crash_hold"])?;
        self.request.crash_hold = options.duration("crash_hold")?;
        self.request.confirm_expiry = true;
        Ok(self)
    }

    /// Produces a guard without acquiring, from `kept` guards that have all the lock's names.
    pub fn resume(&self, kept: &[&Guard]) -> Call {
        Guard::resume(&self.client, &self.request, kept)
    }

    /// Watches `call`, an acquisition of this lock, for as long as the default wait lasts. Produces
    /// a text if the call is still pending then. It does not lose its place in the queue.
    pub fn overdue(&self, call: &Call) -> Call {
        call.pending_after(self.request.default_wait())
    }

    /// Produces a guard, or nothing if a job is not due or a non-`blocking` attempt finds the lock
    /// busy.
    pub fn acquire(&self, blocking: bool) -> Call {
        let (mut request, job) = (self.request.clone(), self.job.clone());
        if !blocking {
            request.wait = Some(Duration::ZERO);
        }
        self.client
            .acquisition(request, move |it, request| async move {
                // The rare paths are boxed, or each call would copy room for them.
                let acquired = match (job, it.lazy.connected()) {
                    (Some(schedule), _) => return Box::pin(schedule.acquire(&it, &request)).await,
                    (None, Some(client)) => client.acquire(&request).await,
                    (None, None) => Box::pin(it.lazy.acquire(&request)).await,
                };
                match acquired {
                    Ok(guards) => Ok(Outcome::Granted(Grant::Locks(guards))),
                    Err(error) if !blocking && error.kind().is_busy() => {
                        Ok(Outcome::Declined("busy"))
                    }
                    Err(error) => Err(error.into()),
                }
            })
    }
}

/// The renewal policy among `options`, if there is one.
pub(crate) fn renewal(options: &Options) -> Result<Option<Renew>> {
    let never = (options.flag("renew")? == Some(false)).then_some(Renew::Never);
    let progress = options.duration("progress_within")?;
    options.one_of([
        ("at_most", options.duration("at_most")?.map(Renew::AtMost)),
        ("progress_within", progress.map(Renew::WhileProgress)),
        ("renew", never),
    ])
}
