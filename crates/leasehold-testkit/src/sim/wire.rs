//! The way between one client and the store: a [`Backend`] that hands everything on, faultily.
//!
//! What it keeps is what the trait demands: requests of one owner are executed in the order in
//! which they were sent, also those whose future was dropped; no acquire is executed twice.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    backend::{
        self, Attachment, Attempt, Backend, BoxFuture, CallContext, ClientHandle, DropGuard,
        EVENT_BUFFER, Event, Events, Failure, MultiAttempt, Name, Owner, Released, Renewal,
        Renewed, Replies, Request, memory::Memory,
    },
    clock::Clock,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until},
};

use super::{
    call::{Acquire, AcquireAll, Annotate, AsyncCall, Detach, Downgrade, Release, Renew},
    dice::Dice,
    stage::{Lives, Setting},
    weather::Weather,
};

/// One client's way to the store.
#[derive(Clone, Debug)]
pub(crate) struct Wire {
    client: usize,
    store: Memory,
    clock: Clock,
    weather: Arc<Weather>,
    lives: Arc<Lives>,
    dice: Dice,
    /// When the last request of each owner is executed.
    order: Arc<Mutex<BTreeMap<Owner, Instant>>>,
}

/// What becomes of one request.
struct InjectedFault {
    refused: bool,
    request_lost: bool,
    reply_lost: bool,
    /// Nothing tells that the answer will not come.
    silent: bool,
    there: Duration,
    back: Duration,
    repeated: Option<Duration>,
}

impl Wire {
    /// The way of client number `client`.
    pub(super) fn new(client: usize, store: &Memory, setting: &Setting) -> Self {
        Self {
            client,
            store: store.clone(),
            clock: setting.clocks[client].clone(),
            weather: Arc::clone(&setting.weather),
            lives: Arc::clone(&setting.lives),
            dice: Dice::new(setting.plan.seed.rotate_left(17) ^ client as u64),
            order: Arc::default(),
        }
    }

    fn fault(&self) -> InjectedFault {
        let (weather, dice) = (&self.weather, &self.dice);
        let faults = weather.faults();
        let cut_off = weather.is_cut_off(self.client);
        let roll = |odds| dice.chance(weather.odds(odds));
        let silent = dice.chance(500);
        let latency = || {
            let late = if roll(faults.late.0) {
                faults.late.1
            } else {
                0
            };
            dice.millis(faults.latency) + dice.millis(late)
        };
        InjectedFault {
            refused: roll(faults.refused) || (cut_off && !silent),
            request_lost: roll(faults.request_lost) || cut_off,
            reply_lost: roll(faults.reply_lost),
            silent,
            there: latency(),
            back: latency(),
            repeated: roll(faults.repeated).then(|| dice.millis(1000)),
        }
    }

    /// When a request that takes `there` is executed: not before earlier ones of the same owners.
    fn due(&self, owners: &[&Owner], there: Duration) -> Instant {
        let mut order = self.order.lock().unwrap();
        let step = Duration::from_millis(1); // what tokio's timers can tell apart
        let earlier = owners
            .iter()
            .filter_map(|owner| order.get(*owner).copied())
            .max();
        let now = Instant::now();
        let soonest = earlier
            .filter(|last| *last >= now)
            .map_or(now, |last| last + step);
        let due = soonest.max(now + there);
        for owner in owners {
            order.insert((*owner).clone(), due);
        }
        due
    }

    /// Lets `call` meet its injected fault. `again` executes it once more.
    async fn carry<T, C>(&self, owners: &[&Owner], call: C, again: bool) -> Result<T, Failure>
    where
        T: Send + 'static,
        C: AsyncCall<T>,
    {
        if self.lives.is_killed(self.client) {
            return std::future::pending().await;
        }
        let fault = self.fault();
        if fault.refused {
            sleep(fault.there).await;
            return Err(Failure::unavailable("refused by the simulation"));
        }
        let (sender, answer) = oneshot::channel();
        if !fault.request_lost {
            let due = self.due(owners, fault.there);
            let (store, repeated) = (self.store.clone(), fault.repeated.filter(|_| again));
            let executed = async move {
                sleep_until(due).await;
                let answer = call.execute(&store).await;
                sleep(fault.back).await;
                if !fault.reply_lost {
                    let _ = sender.send(answer);
                }
                if let Some(pause) = repeated {
                    sleep(pause).await;
                    call.execute(&store).await;
                }
            };
            tokio::spawn(executed);
        }
        match answer.await {
            Ok(answer) => Ok(answer),
            Err(_) if fault.silent => std::future::pending().await,
            Err(_) => {
                sleep(fault.back).await;
                Err(Failure::no_answer("cut off by the simulation"))
            }
        }
    }
}

impl Backend for Wire {
    backend::forward!(to self.store, except attach, acquire, renew, release, detach, acquire_all, downgrade, annotate, keep_place);

    fn attach(&self, client: ClientHandle) -> Attachment {
        let (sender, events) = mpsc::channel(EVENT_BUFFER);
        tokio::spawn(relay(
            self.clone(),
            self.store.attach(client).events,
            sender,
        ));
        Attachment::new(events).with_clock(self.clock.clone())
    }

    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            let call = Acquire(request.clone());
            self.carry(&[&request.owner], call, false).await?
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let owners: Vec<&Owner> = renewals.iter().map(|renewal| &renewal.owner).collect();
            match self.carry(&owners, Renew(renewals.to_vec()), true).await {
                Ok(answers) => answers.into(),
                Err(failure) => vec![Err(failure); renewals.len()].into(),
            }
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            let call = Release(name.clone(), owner.clone(), min_hold);
            self.carry(&[owner], call, true).await?
        })
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            self.carry(&[&renewal.owner], Detach(renewal.clone()), false)
                .await?
        })
    }

    fn acquire_all<'a>(
        &'a self,
        _: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            let owners: Vec<&Owner> = requests.iter().map(|request| &request.owner).collect();
            self.carry(&owners, AcquireAll(requests.to_vec()), false)
                .await?
        })
    }

    fn downgrade<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let call = Downgrade(renewal.clone());
            self.carry(&[&renewal.owner], call, false).await?
        })
    }

    fn annotate<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            if self.weather.is_full() {
                return Err(Failure::unavailable("the store is full"));
            }
            let call = Annotate(renewal.clone(), note.map(Into::into));
            self.carry(&[&renewal.owner], call, true).await?
        })
    }

    fn keep_place(&self, _: &Owner) -> Option<DropGuard> {
        None
    }
}

/// Hands events on, or not, or late, or twice, until the client is gone.
async fn relay(wire: Wire, mut events: Events, client: mpsc::Sender<Event>) {
    loop {
        let event = tokio::select! {
            biased;
            () = client.closed() => return,
            () = wire.lives.noticed(wire.client) => return,
            event = events.recv() => match event {
                Some(event) => event,
                None => return,
            },
        };
        let (weather, dice) = (&wire.weather, &wire.dice);
        let faults = weather.faults();
        let cut_off = weather.is_cut_off(wire.client) || wire.lives.is_killed(wire.client);
        let roll = |odds| dice.chance(weather.odds(odds));
        if cut_off || roll(faults.event_lost) {
            continue;
        }
        let copies = if roll(faults.event_repeated) { 2 } else { 1 };
        for _ in 0..copies {
            let late = if roll(faults.event_late.0) {
                faults.event_late.1
            } else {
                0
            };
            let pause = dice.millis(faults.latency) + dice.millis(late);
            let (client, event) = (client.clone(), event.clone());
            tokio::spawn(async move {
                sleep(pause).await;
                let _ = client.try_send(event);
            });
        }
    }
}
