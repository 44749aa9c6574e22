//! Turns a user's options into a request, and acquires it.

use std::{sync::Arc, time::Duration};

use leasehold::{ErrorKind, LockRequest, Mode, OncePer, Renew};

use crate::{
    call::{Call, Output},
    client::Client,
    failure::Result,
    guard::Guard,
    options::Options,
};

const LOCK: &[&str] = &[
    "wait",
    "ttl",
    "label",
    "shared",
    "permits",
    "at_least",
    "at_most",
    "progress_within",
    "renew",
];
const CANDIDATE: &[&str] = &["wait", "ttl", "label", "at_most", "progress_within"];
const JOB: &[&str] = &["ttl", "label", "at_most", "progress_within", "retry_failed"];

/// A validated request for a lock, a leadership or a periodic job.
#[derive(Debug)]
pub struct Lock {
    client: Arc<Client>,
    request: LockRequest,
    /// The period of a job, and whether a failed run is retried.
    job: Option<(Duration, bool)>,
}

impl Client {
    /// A lock of any type.
    pub fn lock(self: &Arc<Self>, names: Vec<String>, options: &str) -> Result<Lock> {
        let options = Options::parse(self.language, options, LOCK)?;
        Lock::new(self, LockRequest::new(names), &options, None)
    }

    /// A candidate in the election `name`.
    pub fn candidate(self: &Arc<Self>, name: String, value: String, options: &str) -> Result<Lock> {
        let options = Options::parse(self.language, options, CANDIDATE)?;
        let mut request = LockRequest::new([name]);
        request.leader_value = Some(value);
        Lock::new(self, request, &options, None)
    }

    /// A job that runs once per period. `period` is JSON: `{"period": …}`.
    pub fn job(self: &Arc<Self>, name: String, period: &str, options: &str) -> Result<Lock> {
        let period = Options::parse(self.language, period, &["period"])?;
        let period = period.required_duration("period")?;
        OncePer::check_period(period)?;
        let options = Options::parse(self.language, options, JOB)?;
        let job = (period, options.flag("retry_failed")?.unwrap_or(false));
        Lock::new(self, LockRequest::new([name]), &options, Some(job))
    }
}

impl Lock {
    fn new(
        client: &Arc<Client>,
        mut request: LockRequest,
        options: &Options,
        job: Option<(Duration, bool)>,
    ) -> Result<Self> {
        let shared = (options.flag("shared")? == Some(true)).then_some(Mode::Read);
        let permits = options.integer("permits")?;
        let permits = permits.map(|limit| Mode::Permit { limit, weight: 1 });
        let mode = options.one_of([("shared", shared), ("permits", permits)])?;
        let never = (options.flag("renew")? == Some(false)).then_some(Renew::Never);
        let progress = options.duration("progress_within")?;
        request.renew = options.one_of([
            ("at_most", options.duration("at_most")?.map(Renew::AtMost)),
            ("progress_within", progress.map(Renew::WhileProgress)),
            ("renew", never),
        ])?;
        request.mode = mode.unwrap_or(Mode::Exclusive);
        request.wait = options.duration("wait")?;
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

    /// Produces a guard, or nothing if a job is not due or a non-`blocking` attempt finds the lock
    /// busy.
    pub fn acquire(&self, blocking: bool) -> Call {
        let (client, mut request, job) = (Arc::clone(&self.client), self.request.clone(), self.job);
        self.client.call(move |it| async move {
            let output = |held, job| Output::Guard(Guard::new(client, held, job));
            if let Some((period, retry_failed)) = job {
                let job = once_per(it.lazy.get().await?, &request, period);
                let job = job.with_retry_failed(retry_failed);
                let held = job.acquire().await?;
                return Ok(held.map_or(Output::Nothing, |held| output(held.into(), Some(job))));
            }
            if !blocking {
                request.wait = Some(Duration::ZERO);
            }
            match it.lazy.acquire(&request).await {
                Err(error) if !blocking && error.kind() == ErrorKind::Busy => Ok(Output::Nothing),
                held => Ok(output(held?, None)),
            }
        })
    }
}

fn once_per(client: &leasehold::Client, request: &LockRequest, period: Duration) -> OncePer {
    let mut lock = client.lock(request.names().next().unwrap_or_default());
    if let Some(ttl) = request.ttl {
        lock = lock.with_ttl(ttl);
    }
    if let Some(label) = &request.label {
        lock = lock.with_label(label);
    }
    lock.with_renew(request.renew.unwrap_or_default())
        .once_per(period)
}
