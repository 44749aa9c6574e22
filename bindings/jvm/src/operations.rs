//! Maps an operation's name and arguments to `leasehold-bindings`.

use std::{
    env,
    panic::resume_unwind,
    sync::Arc,
    task::{Poll, Waker},
    thread,
};

use leasehold_bindings::{
    Call, Client, Ending, Failure, Feed, Guard, Host, Language, Lock, Output, Steps,
};
use serde_json::json;

use crate::{
    handles::{self, Handle, Object},
    wakeups,
};

/// A failure as a JSON object.
pub(crate) struct Error(pub(crate) String);

/// A value as JSON, or none. An operation that takes time replies with the handle of its call.
type Reply = Result<Option<String>, Error>;

pub(crate) fn perform(handle: Handle, request: &[u8]) -> Reply {
    let request: Vec<String> =
        serde_json::from_slice(request).map_err(|_| internal("a malformed request"))?;
    let request: Vec<&str> = request.iter().map(String::as_str).collect();
    if request == ["remove"] {
        handles::remove(handle);
        return Ok(None);
    }
    match handles::get(handle) {
        None if handle == 0 => on_library(&request),
        None => Err(failure("closed", "this client is closed")),
        Some(Object::Call(call)) => on_call(handle, &call, &request),
        Some(Object::Client(client)) => on_client(&client, &request),
        Some(Object::Feed(feed)) => on_feed(&feed, &request),
        Some(Object::Guard(guard)) => on_guard(&guard, &request),
        Some(Object::Steps(steps)) => on_steps(&steps, &request),
    }
}

fn on_library(request: &[&str]) -> Reply {
    // A host only lists clients to close them at exit, which Java must not do: its threads go on
    // working while shutdown hooks run.
    let host = Host::new(Language::Java);
    match *request {
        ["connect", options, ref url @ ..] => {
            let connect = || host.connect(url.first().copied(), options, &environment());
            added(Object::Client(on_own_stack(connect)?))
        }
        ["claim", request, options] => {
            let steps = Steps::claim(Language::Java, request, options)?;
            added(Object::Steps(Arc::new(steps)))
        }
        ["createTable", dialect] => added(Object::Steps(Arc::new(Steps::create_table(dialect)?))),
        ["logs"] => feed(host.logs()),
        ["handles"] => Ok(Some(handles::count().to_string())),
        ["stop"] => {
            wakeups::stop();
            Ok(None)
        }
        _ => unknown(),
    }
}

fn on_call(handle: Handle, call: &Call, request: &[&str]) -> Reply {
    match request {
        ["notify"] => {
            call.wake_when_ready(&wakeups::waker(handle));
            Ok(None)
        }
        // Until now, removing the call releases a grant or a lease that was handed over.
        ["take"] => {
            handles::remove(handle);
            let Poll::Ready(output) = call.poll(Waker::noop()) else {
                return Err(internal("the call has not finished"));
            };
            match output? {
                Output::Nothing => Ok(None),
                Output::Text(text) => Ok(Some(json!(text).to_string())),
                Output::Guard(guard) => deliver(guard),
            }
        }
        _ => unknown(),
    }
}

fn deliver(guard: Guard) -> Reply {
    guard.deliver()?;
    let guard = Arc::new(guard);
    let handle = handles::add(Object::Guard(Arc::clone(&guard)));
    let (tokens, ttl, occurrence) = (guard.tokens(), guard.ttl(), guard.occurrence());
    Ok(serde_json::to_string(&(handle, tokens, ttl, guard.is_renewed(), occurrence)).ok())
}

fn on_client(client: &Arc<Client>, request: &[&str]) -> Reply {
    started(match *request {
        ["acquire", ref lock @ ..] => describe(client, lock)?.acquire(true),
        ["tryAcquire", ref lock @ ..] => describe(client, lock)?.acquire(false),
        ["tryAcquireConfirmingExpiry", options, ref lock @ ..] => {
            let lock = describe(client, lock)?.confirming_expiry(options)?;
            lock.acquire(false)
        }
        ["validate", ref lock @ ..] => return describe(client, lock).map(|_| None),
        ["adopt", lease, options] => client.adopt(lease, options)?,
        ["renew", lease, options] => client.renew(lease.into(), options),
        ["release", lease] => client.release(lease.into()),
        ["inspect", name] => client.inspect(name.into()),
        ["list", prefix] => client.list(prefix.into()),
        ["jobs", prefix] => client.jobs(prefix.into()),
        ["jobHistory", name] => client.job_history(name.into()),
        ["isJobHealthy", name] => client.is_job_healthy(name.into()),
        ["forceRelease", name, owner] => client.force_release(name.into(), owner.into()),
        ["leader", name] => client.leader(name.into()),
        ["simulateLoss", name] => client.simulate_loss(name.into()),
        ["ping"] => client.ping(),
        ["drain", options] => client.drain(options),
        ["close"] => client.close(),
        ["leaders", name] => return feed(Some(Feed::leaders(Arc::clone(client), name.into()))),
        ["events"] => return feed(client.events()),
        ["passwords"] => return feed(client.passwords()),
        ["store"] => return Ok(Some(json!(format!("{client:?}")).to_string())),
        _ => return unknown(),
    })
}

fn describe(client: &Arc<Client>, lock: &[&str]) -> Result<Lock, Error> {
    Ok(match *lock {
        [options, "lock", ref names @ ..] => {
            client.lock(names.iter().map(|&it| it.into()).collect(), options)?
        }
        [options, "candidate", name, value] => {
            client.candidate(name.into(), value.into(), options)?
        }
        [options, "job", name, timing] => {
            on_own_stack(|| client.job(name.into(), timing, options))?
        }
        _ => return Err(internal("an unknown type of lock")),
    })
}

fn on_guard(guard: &Guard, request: &[&str]) -> Reply {
    started(match *request {
        ["check"] => return Ok(guard.check().map(|()| None)?),
        ["progress"] => return Ok(guard.progress().map(|()| None)?),
        ["holdAtLeast", options] => return Ok(guard.hold_at_least(options).map(|()| None)?),
        ["remaining"] => return Ok(Some(guard.remaining().to_string())),
        ["transaction", request, options] => {
            let steps = Steps::transaction(guard, request, options)?;
            return added(Object::Steps(Arc::new(steps)));
        }
        ["release", "SUCCEEDED"] => guard.release(Ending::Succeeded),
        ["release", "FAILED"] => guard.release(Ending::Failed),
        ["release", "INTERRUPTED"] => guard.release(Ending::Interrupted),
        ["extend", options] => guard.extend(options),
        ["proclaim", value] => guard.proclaim(value.into()),
        ["handOver"] => guard.hand_over()?,
        ["watch"] => guard.watch(),
        _ => return unknown(),
    })
}

fn on_feed(feed: &Feed, request: &[&str]) -> Reply {
    match *request {
        ["read"] => return started(feed.read()),
        ["answer", user, password] => feed.answer_login(user.into(), password.into()),
        ["refuse", reason] => feed.answer(false, reason.into()),
        _ => return unknown(),
    }
    Ok(None)
}

fn on_steps(steps: &Steps, request: &[&str]) -> Reply {
    match *request {
        ["next", outcome] => Ok(Some(steps.next(outcome)?)),
        _ => unknown(),
    }
}

/// Runs `work` on a new thread. Native code can count on only 80 KiB of a Java thread's stack, and
/// an overflow kills the JVM. Checking a store's URL or loading a time zone can need 300 KiB.
fn on_own_stack<T: Send>(work: impl FnOnce() -> Result<T, Failure> + Send) -> Result<T, Error> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, work);
        let thread = thread.map_err(|it| internal(&format!("cannot start a thread: {it}")))?;
        Ok(thread.join().unwrap_or_else(|it| resume_unwind(it))?)
    })
}

/// Java cannot change its environment, so this is also what the application sees.
fn environment() -> String {
    env::vars_os()
        .map(|(name, value)| format!("{}={}\0", name.display(), value.display()))
        .collect()
}

fn started(call: Call) -> Reply {
    added(Object::Call(Arc::new(call)))
}

fn feed(feed: Option<Feed>) -> Reply {
    feed.map_or(Ok(None), |it| added(Object::Feed(Arc::new(it))))
}

fn added(object: Object) -> Reply {
    Ok(Some(handles::add(object).to_string()))
}

fn unknown() -> Reply {
    Err(internal("an unknown operation"))
}

pub(crate) fn internal(message: &str) -> Error {
    failure("internal", message)
}

fn failure(code: &str, message: &str) -> Error {
    Error(json!({ "code": code, "message": message }).to_string())
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self(failure.to_string())
    }
}
