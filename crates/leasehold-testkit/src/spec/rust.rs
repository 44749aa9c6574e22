//! Makes a sequence's calls through the Rust API.

use std::{
    collections::BTreeMap,
    future::{poll_fn, ready},
    pin::{Pin, pin},
    slice,
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

use futures_core::Stream;
use leasehold::{
    Client, Error, Guard, HolderKind, JobEnding, JobGuard, Leadership, Loss, MultiGuard, Renew,
    Result, Status,
};

use super::{
    run::{Pending, Subject},
    sequence::{Call, Holder, Kind, Policy, Reply, Snapshot, Step, mode_name},
};
use crate::{UnlessBusy, conformance::SOON, sim::cancel::drop_after};

/// A client and its guards.
#[derive(Clone)]
pub(super) struct Rust {
    client: Client,
    slots: Arc<Mutex<BTreeMap<usize, Slot>>>,
}

#[derive(Default)]
struct Slot {
    handle: Option<Arc<Handle>>,
    /// The acquisition, and the calls that borrow the guard.
    calls: Vec<Arc<Abortable>>,
}

enum Handle {
    One(Guard),
    Job(JobGuard),
    Many(MultiGuard),
    Leader(Leadership),
}

impl Subject for Rust {
    fn call(&self, step: Step) -> Pending {
        let (this, own) = (self.clone(), step.clone());
        let (lock, call) = (step.lock, step.call);
        let work: Pin<Box<dyn Future<Output = Result<Reply>> + Send>> = match call {
            Call::Acquire => Box::pin(async move { this.acquire(&own).await }),
            Call::Abort => {
                self.abort(lock);
                return Box::pin(ready(Reply::Done));
            }
            Call::Check | Call::Extend | Call::Proclaim | Call::Progress | Call::HandOver => {
                let handle = self.slot(lock, |it| it.handle.clone()).unwrap();
                Box::pin(async move { handle.borrow(&own).await })
            }
            _ if call.takes_guard() => {
                // Rust lets a program move a guard only after it has dropped all that borrows it.
                self.abort(lock);
                let handle = self.slot(lock, |it| it.handle.take()).unwrap();
                let handle = Arc::into_inner(handle).unwrap();
                Box::pin(async move { this.consume(handle, &own).await })
            }
            _ => Box::pin(async move { this.other(&own).await }),
        };
        let abortable = Abortable::new(Box::pin(cancelling(work, step)));
        if matches!(
            call,
            Call::Acquire | Call::Extend | Call::Proclaim | Call::Progress | Call::HandOver
        ) {
            self.slot(lock, |it| it.calls.push(Arc::clone(&abortable)));
        }
        Box::pin(abortable.reply())
    }
}

/// Applies the settings that all lock types have.
macro_rules! configure {
    ($lock:expr, $step:expr) => {
        $lock
            .with_ttl(Duration::from_millis($step.ttl))
            .with_wait(Duration::from_millis($step.wait))
            .with_renew(policy($step))
            .with_label($step.lock.to_string())
    };
}

/// The blocking or the non-blocking form of an acquisition.
macro_rules! take {
    ($step:expr, $lock:ident.$blocking:ident / $trying:ident($($argument:expr)?)) => {
        match $step.wait {
            0 => $lock.$trying($($argument)?).await.unless_busy()?,
            _ => Some($lock.$blocking($($argument)?).await?),
        }
    };
}

impl Rust {
    pub(super) fn new(client: Client) -> Self {
        let slots = Arc::default();
        Self { client, slots }
    }

    async fn acquire(&self, step: &Step) -> Result<Reply> {
        let (client, name) = (&self.client, step.name.as_str());
        let (one, hold) = (Handle::One, Duration::from_millis(step.hold));
        let handle = match step.kind {
            Kind::Mutex if step.is_multi() => {
                let all = configure!(client.lock_all(step.names()), step);
                take!(step, all.acquire / try_acquire()).map(Handle::Many)
            }
            Kind::Mutex if step.hold == 0 && step.lock.is_multiple_of(2) => {
                let lock = configure!(client.rw_lock(name), step);
                take!(step, lock.write / try_write()).map(one)
            }
            Kind::Mutex => {
                let lock = configure!(client.lock(name), step).with_min_hold(hold);
                take!(step, lock.acquire / try_acquire()).map(one)
            }
            Kind::Any => {
                let any = configure!(client.lock_any(step.names()), step).with_min_hold(hold);
                take!(step, any.acquire / try_acquire()).map(one)
            }
            Kind::Read => {
                let lock = configure!(client.rw_lock(name), step);
                take!(step, lock.read / try_read()).map(one)
            }
            Kind::Permit => {
                let pool = configure!(client.semaphore(name, step.limit), step).with_min_hold(hold);
                take!(step, pool.acquire_many / try_acquire_many(step.weight)).map(one)
            }
            Kind::Leader => {
                let election = configure!(client.election(name), step);
                take!(step, election.campaign / try_campaign(&step.value)).map(Handle::Leader)
            }
            Kind::Job | Kind::RetriedJob => {
                let job = configure!(client.lock(name), step).once_per(hold * 2);
                let job = job.with_retry_failed(step.kind == Kind::RetriedJob);
                job.call().await?.into_run().map(Handle::Job)
            }
        };
        Ok(handle.map_or(Reply::Declined, |it| self.keep(step, it)))
    }

    /// The calls that take a guard by value.
    async fn consume(&self, handle: Handle, step: &Step) -> Result<Reply> {
        match (step.call, handle) {
            (Call::Drop, _) => {}
            (Call::Downgrade, Handle::One(guard)) => {
                return Ok(self.keep(step, Handle::One(guard.downgrade().await?)));
            }
            (Call::IntoLease, Handle::One(guard)) => {
                return Ok(Reply::Lease(guard.into_lease().await?.to_string()));
            }
            (Call::IntoLease, handle) => return handle.borrow(step).await,
            (Call::Run, Handle::One(guard)) => guard.run(async |_| ()).await?,
            (Call::Run, Handle::Many(guards)) => guards.run(async |_| ()).await?,
            (Call::ReleaseShared, Handle::One(guard)) => {
                let last = guard.share();
                last.clone().release().await?;
                last.release().await?;
            }
            (_, Handle::One(guard)) => guard.release().await?,
            (_, Handle::Job(run)) => run.finish(JobEnding::Succeeded).await?,
            (_, Handle::Many(guards)) => guards.release().await?,
            (_, Handle::Leader(leadership)) => leadership.resign().await?,
        }
        Ok(Reply::Done)
    }

    /// The calls on the client.
    async fn other(&self, step: &Step) -> Result<Reply> {
        let (client, name, value) = (&self.client, step.name.as_str(), step.value.as_str());
        let leader = |it: Option<leasehold::Leader>| it.map(|it| (it.term.get(), it.value));
        Ok(match step.call {
            Call::Adopt => {
                let guard = client.adopt_with(value.parse()?, policy(step)).await?;
                self.keep(step, Handle::One(guard))
            }
            Call::Renew => {
                let ttl = Duration::from_millis(step.ttl);
                Reply::Lease(client.renew(&value.parse()?, ttl).await?.to_string())
            }
            Call::ReleaseLease => client.release(value.parse()?).await.map(|()| Reply::Done)?,
            Call::ForceRelease => Reply::Answer(client.force_release(name, value).await?),
            Call::AskToRelease => Reply::Answer(client.ask_to_release(name, value).await?),
            Call::Inspect => snapshot(client.inspect(name).await?),
            Call::List => snapshot(client.list(name).await?.pop().unwrap_or_default()),
            Call::Leader => Reply::Leader(leader(client.election(name).leader().await?)),
            Call::Observe => {
                let mut leaders = pin!(client.election(name).observe());
                let first = poll_fn(|context| leaders.as_mut().poll_next(context)).await;
                Reply::Leader(leader(first.flatten()))
            }
            Call::Shutdown => client.shutdown(SOON).await.map(|()| Reply::Done)?,
            call => unreachable!("{call:?} is the runner's"),
        })
    }

    fn keep(&self, step: &Step, handle: Handle) -> Reply {
        let guards = handle.guards();
        let token = |name| {
            let guard = guards.iter().find(|it| it.name().as_str() == name);
            guard.map_or(0, |it| it.fencing_token().get())
        };
        let reply = Reply::Granted {
            tokens: step.names().map(token).collect(),
            ttl: millis(guards[0].ttl().get()),
        };
        self.slot(step.lock, |it| it.handle.replace(Arc::new(handle)));
        reply
    }

    fn abort(&self, lock: usize) {
        let calls = self.slot(lock, |it| std::mem::take(&mut it.calls));
        calls.iter().for_each(|call| call.abort());
    }

    fn slot<T>(&self, lock: usize, access: impl FnOnce(&mut Slot) -> T) -> T {
        access(self.slots.lock().unwrap().entry(lock).or_default())
    }
}

impl Handle {
    fn guards(&self) -> &[Guard] {
        match self {
            Self::One(guard) => slice::from_ref(guard),
            Self::Job(run) => run.locks().guards(),
            Self::Many(all) => all.guards(),
            Self::Leader(leadership) => slice::from_ref(leadership.guard()),
        }
    }

    /// The calls that take a guard by reference.
    async fn borrow(&self, step: &Step) -> Result<Reply> {
        let guards = self.guards();
        match (step.call, self) {
            (Call::Check, _) => {
                let remaining = guards.iter().map(Guard::remaining).min().unwrap();
                guards.iter().try_for_each(Guard::check)?;
                return Ok(Reply::Valid(millis(remaining)));
            }
            (Call::Extend, _) => {
                for guard in guards {
                    guard.extend(Duration::from_millis(step.ttl)).await?;
                }
            }
            (Call::Progress, _) => guards.iter().for_each(Guard::progress),
            (Call::Proclaim, Self::Leader(leadership)) => leadership.proclaim(&step.value).await?,
            _ => return Ok(Reply::Lease(guards[0].hand_over().await?.to_string())),
        }
        Ok(Reply::Done)
    }
}

/// Runs `work`, and cancels it as `step` says.
async fn cancelling(mut work: impl Future<Output = Result<Reply>> + Unpin, step: Step) -> Reply {
    let budget = if step.cancel == 0 {
        u32::MAX
    } else {
        step.cancel
    };
    if let Some(outcome) = drop_after(&mut work, budget).await {
        return outcome.unwrap_or_else(|error| failed(&error));
    }
    if step.stall > 0 {
        tokio::time::sleep(Duration::from_millis(step.stall)).await;
    }
    Reply::Cancelled
}

/// A future that another task can drop at once.
struct Abortable(Mutex<(Option<Pending>, Waker)>);

impl Abortable {
    fn new(call: Pending) -> Arc<Self> {
        Arc::new(Self(Mutex::new((Some(call), Waker::noop().clone()))))
    }

    fn reply(self: Arc<Self>) -> impl Future<Output = Reply> + Send {
        poll_fn(move |context| {
            let (call, waker) = &mut *self.0.lock().unwrap();
            waker.clone_from(context.waker());
            let reply = match call {
                Some(call) => std::task::ready!(call.as_mut().poll(context)),
                None => Reply::Cancelled,
            };
            *call = None;
            Poll::Ready(reply)
        })
    }

    fn abort(&self) {
        let (call, waker) = &mut *self.0.lock().unwrap();
        *call = None;
        waker.wake_by_ref();
    }
}

const fn policy(step: &Step) -> Renew {
    let span = Duration::from_millis(step.span);
    match step.renew {
        Policy::UntilReleased => Renew::UntilReleased,
        Policy::Never => Renew::Never,
        Policy::AtMost => Renew::AtMost(span),
        Policy::WhileProgress => Renew::WhileProgress(span),
    }
}

fn snapshot(status: Status) -> Reply {
    let holder = |it: leasehold::Holder| Holder {
        kept: it.kind == HolderKind::Kept,
        mode: mode_name(it.mode).into(),
        token: it.token.map_or(0, leasehold::FencingToken::get),
        remaining: it.remaining.map_or(0, millis),
        value: it.note,
        owner: it.value,
    };
    Reply::Status(Snapshot {
        holders: status.holders.into_iter().map(holder).collect(),
        waiters: status.waiters.into_iter().map(|it| it.value).collect(),
    })
}

/// An error with the codes of the packages.
fn failed(error: &Error) -> Reply {
    let reason = match error.loss() {
        Some(Loss::SessionEnded) => "session_ended".into(),
        Some(loss) => format!("{loss:?}").to_lowercase(),
        None => "released".into(),
    };
    Reply::Failed {
        code: format!("{:?}", error.kind()).to_lowercase(),
        reason,
        message: error.to_string(),
    }
}

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
