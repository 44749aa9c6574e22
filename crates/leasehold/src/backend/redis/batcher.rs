//! Free locks are taken and given up together: one command for all that is asked at one moment.
//!
//! A command costs the server and the client more than a lock does. So where many tasks of a client
//! take locks, their calls are gathered; where few do, each goes at once.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use leasehold_core::{Name, Owner};
use redis::Value;
use tokio::{
    sync::{
        mpsc,
        oneshot::{self, error::TryRecvError},
    },
    time::timeout,
};

use super::{
    config::Config,
    connection::{Fault, Timeouts},
    failure,
    keys::{self, Companion},
    reply,
    script::{Acquires, Call, DROP_FREE},
    servers::Servers,
};
use crate::{
    backend::{CallContext, Failure},
    sync::Mutex,
    task::{JoinSet, spawn},
};

/// How many calls are under way before more are gathered.
const FEW: usize = 4;

/// How many locks one command is about at most: a third of a millisecond of the server's time.
const MOST: usize = 64;

/// A batch grows until the locks in flight are at most this many times as many. So a steady stream
/// of callers makes few commands.
const SHARE: usize = 4;

/// The longest that a batch grows: a slow command delays no other by more.
const LINGER: Duration = Duration::from_millis(1);

/// The room that a command reserves for one lock's keys and owner. Longer ones make it grow.
const BYTES_PER_LOCK: usize = 256;

/// Takes and gives up free locks that nobody waits for.
#[derive(Debug)]
pub(super) struct Batcher {
    servers: Arc<Servers>,
    config: Arc<Config>,
    asks: mpsc::UnboundedSender<(Ask, Caller)>,
    underway: AtomicUsize,
    /// What nobody waits for any more, and may not have been sent yet.
    astray: Mutex<HashMap<Owner, Answer>>,
}

/// What is to be done with a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchedOp {
    /// Take it for so many milliseconds.
    Take(u64),
    Drop,
}

/// What is asked about one lock.
#[derive(Debug)]
struct Ask {
    op: BatchedOp,
    name: Name,
    owner: Owner,
}

type Caller = oneshot::Sender<Result<u64, Fault>>;
type Answer = oneshot::Receiver<Result<u64, Fault>>;

impl Batcher {
    pub(super) fn new(servers: &Arc<Servers>, config: &Config) -> Self {
        let config = Arc::new(config.clone());
        let (asks, asked) = mpsc::unbounded_channel();
        spawn(gather(Arc::clone(servers), Arc::clone(&config), asked));
        Self {
            servers: Arc::clone(servers),
            config,
            asks,
            underway: AtomicUsize::new(0),
            astray: Mutex::default(),
        }
    }

    /// The fencing token of a lock that was taken, or 1 for one that was given up. 0 if nothing
    /// was done: the lock is not free, or not this owner's, or somebody waits for it.
    pub(super) async fn run(
        &self,
        cx: &CallContext,
        op: BatchedOp,
        name: &Name,
        owner: &Owner,
    ) -> Result<u64, Fault> {
        let ask = Ask {
            op,
            name: name.clone(),
            owner: owner.clone(),
        };
        let _underway = Underway(&self.underway);
        // In a cluster the keys of a call must be in one slot.
        if self.underway.fetch_add(1, Ordering::Relaxed) < FEW || self.servers.are_apart() {
            // On the heap: among many it is not needed.
            let call = call(&self.config, &[ask]);
            return alone(&Box::pin(self.servers.run_once(cx, &call)).await?);
        }
        let (caller, answer) = oneshot::channel();
        // If nobody receives it, the answer says so.
        let _ = self.asks.send((ask, caller));
        self.attend(owner, answer).await
    }

    /// Waits until nothing that was asked for `owner` can still reach the server, though its caller
    /// is gone: what is sent next must be executed after it.
    pub(super) async fn settle(&self, owner: &Owner) {
        // Usually it is empty, and hashing the owner can be spared.
        let answer = match &mut *self.astray() {
            astray if astray.is_empty() => None,
            astray => astray.remove(owner),
        };
        if let Some(answer) = answer {
            let _ = self.attend(owner, answer).await;
        }
    }

    /// The answer. Who drops this before leaves a note that one is to come.
    fn attend<'a>(&'a self, owner: &'a Owner, answer: Answer) -> Attended<'a> {
        Attended {
            batcher: self,
            owner,
            answer: Some(answer),
        }
    }

    fn astray(&self) -> MutexGuard<'_, HashMap<Owner, Answer>> {
        self.astray.lock()
    }
}

struct Underway<'a>(&'a AtomicUsize);

impl Drop for Underway<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Attended<'a> {
    batcher: &'a Batcher,
    owner: &'a Owner,
    answer: Option<Answer>,
}

impl Future for Attended<'_> {
    type Output = Result<u64, Fault>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(answer) = &mut self.answer else {
            return Poll::Pending;
        };
        let reply = ready!(Pin::new(answer).poll(cx));
        self.answer = None;
        Poll::Ready(reply.unwrap_or_else(|_| {
            let failure = Failure::no_answer("the task that sent the request has ended");
            Err(Fault::Disconnected(failure))
        }))
    }
}

impl Drop for Attended<'_> {
    fn drop(&mut self) {
        if let Some(answer) = self.answer.take() {
            let mut astray = self.batcher.astray();
            if astray.len() == astray.capacity() {
                astray.retain(|_, answer| matches!(answer.try_recv(), Err(TryRecvError::Empty)));
            }
            astray.insert(self.owner.clone(), answer);
        }
    }
}

/// Sends what is asked until the client is gone.
async fn gather(
    servers: Arc<Servers>,
    config: Arc<Config>,
    mut asked: mpsc::UnboundedReceiver<(Ask, Caller)>,
) {
    let mut asks = Vec::with_capacity(MOST);
    let mut batches = JoinSet::new();
    let mut in_flight = 0;
    while asked.recv_many(&mut asks, MOST).await > 0 {
        let grow = async {
            while let Some(answered) = batches.try_join_next() {
                in_flight -= answered.unwrap_or(0);
            }
            while asks.len() < MOST && asks.len() * SHARE < in_flight {
                let room = MOST - asks.len();
                tokio::select! { biased;
                    answered = batches.join_next() => match answered {
                        Some(answered) => in_flight -= answered.unwrap_or(0),
                        None => in_flight = 0,
                    },
                    count = asked.recv_many(&mut asks, room) => if count == 0 { break },
                }
            }
        };
        let _ = timeout(LINGER, grow).await;
        // Whoever can ask at this moment does so first.
        tokio::task::yield_now().await;
        while asks.len() < MOST
            && let Ok(ask) = asked.try_recv()
        {
            asks.push(ask);
        }
        in_flight += asks.len();
        let is_drop = |(ask, _): &(Ask, Caller)| ask.op == BatchedOp::Drop;
        let (drops, takes): (Vec<_>, Vec<_>) = asks.drain(..).partition(is_drop);
        for asks in [drops, takes].into_iter().filter(|it| !it.is_empty()) {
            let count = asks.len();
            let answer = answer(Arc::clone(&servers), Arc::clone(&config), asks);
            batches.spawn(async move {
                answer.await;
                count
            });
        }
    }
    batches.detach_all();
}

/// Asks the server for all of them, and tells each caller its part.
async fn answer(servers: Arc<Servers>, config: Arc<Config>, asks: Vec<(Ask, Caller)>) {
    let (asks, callers): (Vec<Ask>, Vec<Caller>) = asks.into_iter().unzip();
    let answers = match servers
        .run_once(CallContext::NORMAL, &call(&config, &asks))
        .await
    {
        // It may be the fault of one of them, so each is asked alone.
        Err(fault) if fault.did_nothing() && asks.len() > 1 => {
            let calls = asks.chunks(1).map(|ask| call(&config, ask)).collect();
            let answers = servers
                .run_all(CallContext::NORMAL, calls, Timeouts::CALL)
                .await;
            answers.into_iter().map(|it| alone(&it?)).collect()
        }
        reply => match reply.and_then(|reply| words(&reply, asks.len())) {
            Ok(words) => words.into_iter().map(Ok).collect(),
            Err(fault) => vec![Err(fault); asks.len()],
        },
    };
    for (caller, answer) in callers.into_iter().zip(answers) {
        let _ = caller.send(answer);
    }
}

/// One call for several locks with which the same is to be done.
fn call(config: &Config, asks: &[Ask]) -> Call {
    let (script, companions) = match asks[0].op {
        BatchedOp::Take(_) => (
            &Acquires::of(config).take_free,
            [Companion::Queue, Companion::Fence],
        ),
        BatchedOp::Drop => (&*DROP_FREE, [Companion::Notes, Companion::Queue]),
    };
    let mut call = Call::before_keys(script, 3 * asks.len(), BYTES_PER_LOCK * asks.len());
    let names = asks.iter().map(|ask| &ask.name);
    keys::for_each_of_batch(config.prefix(), names, companions, |key| {
        call.command.arg(key);
    });
    for ask in asks {
        call.command.arg(ask.owner.as_str());
    }
    // Each argument costs the server time, so a TTL that all locks share is sent once.
    let is_uniform = asks.iter().all(|ask| ask.op == asks[0].op);
    let asks = if is_uniform { &asks[..1] } else { asks };
    asks.iter().fold(call, |call, ask| match ask.op {
        BatchedOp::Take(ttl) => call.number(ttl),
        BatchedOp::Drop => call,
    })
}

/// What the scripts answer about `count` locks. A reply of one word applies to all of them.
fn words(reply: &Value, count: usize) -> Result<Vec<u64>, Fault> {
    let read = |text: &str| text.split(' ').map(|word| word.parse().ok()).collect();
    let words: Option<Vec<u64>> = reply::string(reply).and_then(read);
    match words {
        Some(words) if words.len() == count => Ok(words),
        Some(words) if words.len() == 1 => Ok(words.repeat(count)),
        _ => Err(Fault::Disconnected(failure::garbage(&format!("{reply:?}")))),
    }
}

fn alone(reply: &Value) -> Result<u64, Fault> {
    Ok(words(reply, 1)?[0])
}
