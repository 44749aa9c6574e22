//! One client's connection to the simulated store, with random and scripted faults.

use std::{
    fmt,
    future::pending,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use leasehold::{
    backend::{Event, Failure},
    clock::Clock,
};
use leasehold_testkit::sim::{Faults, Lives, Weather, dice::Dice};
use tokio::{sync::oneshot, time};
use tokio_util::sync::CancellationToken;

use super::{
    ledger::Call,
    server::{Change, Server, State},
};

/// The kinds of request. A batch of etcd transactions is of the kind of its first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, missing_docs)] // tests name them
pub enum Rpc {
    Grant,
    KeepAlive,
    Revoke,
    Read,
    Create,
    Write,
    Delete,
    Check,
    Watch,
}

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)] // tests name them
pub enum Fault {
    /// It fails without being sent.
    Refused,
    /// A full store refuses it. As on etcd, the error does not rule out that it was executed.
    NoSpace,
    /// It never arrives.
    RequestLost,
    /// It is executed, and its caller times out.
    ReplyLost,
    /// It arrives this late, even if its caller has timed out.
    Delayed(Duration),
    /// It is executed at once, and its reply arrives this late.
    ReplyDelayed(Duration),
    /// etcd's client sends a transaction or a keepalive twice, and sees only the second reply.
    Repeated,
    /// It arrives when the explorer says so, if ever.
    Parked,
}

/// What all links of a store share.
#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) weather: Arc<Weather>,
    pub(super) lives: Arc<Lives>,
    pub(super) seed: u64,
    pub(super) timeout: Duration,
}

type Script = Box<dyn FnMut(Rpc) -> Option<Fault> + Send>;
type Notifier = Box<dyn Fn(Event) + Send + Sync>;

/// One client's connection.
pub struct Link {
    pub(super) client: usize,
    pub(super) clock: Clock,
    pub(super) server: Arc<Server>,
    /// Kills the client.
    pub(super) crash: CancellationToken,
    network: Network,
    dice: Dice,
    script: Mutex<Option<Script>>,
    loses_event: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// Closes when the last ordered request has been executed or lost.
    last: Mutex<Option<oneshot::Receiver<()>>>,
    handle: OnceLock<(CancellationToken, Notifier)>,
}

impl Link {
    /// Lets `script` decide the fault of every request from now on.
    pub fn script(&self, script: impl FnMut(Rpc) -> Option<Fault> + Send + 'static) {
        *self.script.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(script));
    }

    /// Applies `fault` to the next request of this kind.
    pub fn fail_next(&self, rpc: Rpc, fault: Fault) {
        let mut fault = Some(fault);
        self.script(move |it| fault.take_if(|_| it == rpc));
    }

    /// Asks `is_lost` about every watch event.
    pub(super) fn lose_events_if(&self, is_lost: impl Fn() -> bool + Send + Sync + 'static) {
        self.loses_event.get_or_init(|| Box::new(is_lost));
    }

    pub(super) fn begin_call(&self) -> Call {
        Call {
            client: self.client,
            clock: self.clock.clone(),
            sent: self.clock.now(),
            revision: self.server.with(|it| it.revision),
        }
    }

    pub(super) fn new(
        client: usize,
        clock: Clock,
        server: Arc<Server>,
        mut network: Network,
    ) -> Self {
        if client == 0 {
            network.weather = Arc::new(Weather::new(Faults::default()));
        }
        Self {
            client,
            clock,
            server,
            dice: Dice::new(network.seed.rotate_left(17) ^ client as u64),
            network,
            script: Mutex::default(),
            loses_event: OnceLock::new(),
            crash: CancellationToken::new(),
            last: Mutex::default(),
            handle: OnceLock::new(),
        }
    }

    pub(super) fn attach(
        &self,
        stop: CancellationToken,
        notify: impl Fn(Event) + Send + Sync + 'static,
    ) {
        self.handle.get_or_init(|| (stop, Box::new(notify)));
    }

    pub(super) fn notify(&self, event: Event) {
        (self.handle.get().unwrap().1)(event);
    }

    /// Waits until the handle is dropped.
    pub(super) async fn closed(&self) {
        self.handle.get().unwrap().0.cancelled().await;
    }

    /// Sends a request, which later ones may overtake.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        rpc: Rpc,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.send(self.fault(rpc, false), false, request).await
    }

    /// Sends a request at once, which is executed after all earlier ordered ones.
    pub(super) fn call_in_order<T: Send + 'static>(
        &self,
        rpc: Rpc,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        self.send(self.fault(rpc, true), true, request)
    }

    /// As [`call`](Self::call), sometimes after a first try whose connection broke; whether so.
    pub(super) async fn call_with_retry<T: Send + 'static>(
        &self,
        rpc: Rpc,
        request: impl FnOnce(&mut State) -> T + Clone + Send + 'static,
    ) -> Result<(T, bool), Failure> {
        let is_repeated = self.roll(self.network.weather.faults().repeated);
        let patience = is_repeated.then(|| self.latency());
        let fault = self.fault(rpc, false);
        if !is_repeated && fault != Some(Fault::Repeated) {
            return Ok((self.send(fault, false, request).await?, false));
        }
        let first = self.send(fault, false, request.clone());
        let _ = time::timeout(patience.unwrap_or_default(), first).await;
        let second = self.call(rpc, request).await;
        Ok((second.map_err(Failure::maybe_sent)?, true))
    }

    /// Waits for the event of a change after `revision`. `false` if the connection broke instead,
    /// and is back.
    pub(super) async fn event(
        &self,
        name: &str,
        revision: i64,
        matches: impl Fn(&Change) -> bool + Send + Sync,
    ) -> bool {
        self.server.change(name, revision, matches).await;
        let faults = self.network.weather.faults();
        time::sleep(self.latency() + self.lateness(faults.event_late)).await;
        self.freeze_if_killed().await;
        let is_lost = self.roll(faults.event_lost)
            || self.network.weather.is_cut_off(self.client)
            || self.loses_event.get().is_some_and(|it| it());
        if is_lost {
            self.reconnect().await;
        }
        !is_lost
    }

    /// Waits until a broken connection is back, and tells the client.
    pub(super) async fn reconnect(&self) {
        time::sleep(Duration::from_millis(100)).await;
        while let Some(end) = self.network.weather.outage_end(self.client) {
            // The outage may be cleared early.
            tokio::select! { biased;
                () = time::sleep_until(end) => {}
                () = time::sleep(Duration::from_secs(1)) => {}
            }
        }
        self.freeze_if_killed().await;
        self.notify(Event::Reconnected);
    }

    fn send<T: Send + 'static>(
        &self,
        fault: Option<Fault>,
        is_ordered: bool,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        let reply = self.transmit(fault, is_ordered, request);
        let timeout = time::sleep(self.network.timeout);
        async move {
            let result = match reply {
                Err(refusal) => Err(refusal),
                Ok(reply) => tokio::select! { biased;
                    Ok(result) = reply => Ok(result),
                    () = timeout => Err(Failure::no_answer("lost by the simulation")),
                },
            };
            self.freeze_if_killed().await;
            result
        }
    }

    /// Fails if the request is refused.
    fn transmit<T: Send + 'static>(
        &self,
        fault: Option<Fault>,
        is_ordered: bool,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, Failure> {
        let (there, back) = match fault {
            Some(Fault::Refused) => return Err(Failure::unavailable("refused by the simulation")),
            Some(Fault::NoSpace) => return Err(Failure::no_answer("the store is full")),
            Some(Fault::Delayed(delay)) => (self.latency() + delay, self.latency()),
            Some(Fault::ReplyDelayed(delay)) => (self.latency(), self.latency() + delay),
            _ => (self.latency(), self.latency()),
        };
        let (done, next) = oneshot::channel();
        let previous = is_ordered.then(|| self.last.lock().unwrap().replace(next));
        let (sender, reply) = oneshot::channel();
        let (server, weather) = (Arc::clone(&self.server), Arc::clone(&self.network.weather));
        let client = self.client;
        tokio::spawn(async move {
            pause(there).await;
            if let Some(previous) = previous.flatten() {
                let _ = previous.await;
            }
            if fault == Some(Fault::RequestLost) {
                return;
            }
            if fault == Some(Fault::Parked) {
                server.parked.acquire().await.unwrap().forget();
            }
            let result = server.serve(request).await;
            // Ordered requests do not overtake a delayed reply.
            let _done = matches!(fault, Some(Fault::ReplyDelayed(_))).then_some(done);
            pause(back).await;
            if fault != Some(Fault::ReplyLost) && !weather.is_cut_off(client) {
                let _ = sender.send(result);
            }
        });
        Ok(reply)
    }

    fn fault(&self, rpc: Rpc, is_ordered: bool) -> Option<Fault> {
        if self.is_killed() {
            return Some(Fault::Refused);
        }
        if let Some(script) = &mut *self.script.lock().unwrap_or_else(PoisonError::into_inner) {
            return script(rpc);
        }
        let faults = self.network.weather.faults();
        // A write can find a lease that was granted before the store was full.
        let needs_space = || {
            matches!(rpc, Rpc::Create | Rpc::Write) || rpc == Rpc::Grant && self.dice.chance(500)
        };
        if self.network.weather.is_full() && needs_space() {
            Some(Fault::NoSpace)
        } else if self.roll(faults.refused) {
            Some(Fault::Refused)
        } else if self.network.weather.is_cut_off(self.client) {
            Some(Fault::RequestLost)
        } else if self.roll(faults.request_lost) {
            // Half of them only seem lost, and arrive after their caller has timed out.
            let delayed = Fault::Delayed(self.network.timeout + self.dice.millis(1000));
            let is_delayed = !is_ordered && self.dice.chance(500);
            Some(if is_delayed {
                delayed
            } else {
                Fault::RequestLost
            })
        } else if self.roll(faults.reply_lost) {
            Some(Fault::ReplyLost)
        } else {
            Some(Fault::Delayed(self.lateness(faults.late)))
        }
    }

    fn is_killed(&self) -> bool {
        self.crash.is_cancelled() || self.network.lives.is_killed(self.client)
    }

    async fn freeze_if_killed(&self) {
        if self.is_killed() {
            pending::<()>().await;
        }
    }

    fn roll(&self, odds: u32) -> bool {
        self.dice.chance(self.network.weather.odds(odds))
    }

    fn latency(&self) -> Duration {
        let weather = &self.network.weather;
        weather.transit(&self.dice) + weather.distance(self.client)
    }

    fn lateness(&self, (odds, most): (u32, u64)) -> Duration {
        self.dice.millis(if self.roll(odds) { most } else { 0 })
    }
}

/// A sleep of zero could still wait for the timer's next millisecond.
async fn pause(span: Duration) {
    if !span.is_zero() {
        time::sleep(span).await;
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Link").field(&self.client).finish()
    }
}
