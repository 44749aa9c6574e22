//! The memory store behind a bad line: calls fail as planned, events can be repeated.

use std::{
    collections::VecDeque,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::Poll,
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::mpsc;

use crate::{
    backend::{
        Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
        EVENT_BUFFER, Event, Failure, MultiAttempt, Name, Owner, Released, Renewal, Renewed,
        Replies, Request, ScanStep, Sent, Status,
        common::{clients::activity::Activity, warnings::Acknowledged},
        memory::Memory,
    },
    error::ErrorKind,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    Acquire,
    Renew,
    Release,
    Detach,
    Downgrade,
    Inspect,
}

/// What becomes of one call.
#[derive(Clone, Copy, Debug)]
pub(super) enum InjectedFault {
    /// As without a bad line; to leave a call alone.
    Good,
    /// Refused before anything was sent.
    Unsent,
    /// Refused for good: the user may not.
    Denied,
    /// Executed, and the answer never comes.
    NoAnswer,
    /// Executed, and the line breaks before the answer.
    Cut,
    /// Never executed, and no answer comes.
    Swallowed,
    /// Executed at once, answered after this long.
    Late(Duration),
    /// A renewal that is answered so after this long, whatever the store has.
    NotOurs(Duration),
    /// As `Late`, but the first renewal of the batch times out.
    Partial(Duration),
}

/// Clones are the same store on the same line.
#[derive(Clone, Debug)]
pub(super) struct Shaky {
    pub(super) memory: Memory,
    line: Arc<Mutex<Line>>,
    /// With one, each acquire is a login.
    activity: Option<Activity>,
}

struct BoxedWork(Pin<Box<dyn Future<Output = ()> + Send>>);

impl fmt::Debug for BoxedWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("work")
    }
}

#[derive(Debug, Default)]
struct Line {
    planned: VecDeque<(Call, InjectedFault)>,
    events: Option<mpsc::Sender<Event>>,
    released: usize,
    /// Releases of names that begin so are refused unsent.
    broken: Option<&'static str>,
    /// A batch of renewals with such a name is refused as a whole.
    denied: Option<&'static str>,
    renewal_calls: usize,
    refuses_logins: bool,
    refused_logins: usize,
    /// What another thread does just before the next renewal is sent.
    between: Option<BoxedWork>,
    /// How long the store works on each lock of a call.
    cost: Duration,
    /// When it will have served all calls so far, also those whose callers are gone.
    busy_until: Option<Instant>,
}

impl Shaky {
    pub(super) fn new(memory: &Memory) -> Self {
        Self {
            memory: memory.clone(),
            line: Arc::default(),
            activity: None,
        }
    }

    pub(super) fn with_logins(mut self) -> Self {
        let clock = self.memory.clock();
        self.activity = Some(Activity::new(clock, None, Acknowledged::default(), None));
        self
    }

    /// Returns how many it has refused so far.
    pub(super) fn refuse_logins(&self, refuses: bool) -> usize {
        let mut line = self.line();
        line.refuses_logins = refuses;
        line.refused_logins
    }

    async fn log_in(&self) -> Result<(), Failure> {
        let Some(activity) = &self.activity else {
            return Ok(());
        };
        let login = activity.admit_login("server", async { None }).await?;
        let refuses = self.line().refuses_logins;
        self.line().refused_logins += usize::from(refuses);
        let refusal = refuses.then(|| Failure::new(ErrorKind::Denied, Sent::No, "wrong password"));
        login.finish("", refusal.as_ref());
        refusal.map_or(Ok(()), Err)
    }

    /// The next call of this kind that nothing is planned for ends so.
    pub(super) fn plan(&self, call: Call, fault: InjectedFault) {
        self.line().planned.push_back((call, fault));
    }

    /// Forgets what is planned.
    pub(super) fn recover(&self) {
        self.line().planned.clear();
    }

    /// From here on releases of names that begin so cannot be sent.
    pub(super) fn break_off(&self, prefix: &'static str) {
        self.line().broken = Some(prefix);
    }

    /// From here on a batch of renewals is refused if one of its names begins with `prefix`.
    pub(super) fn deny(&self, prefix: &'static str) {
        self.line().denied = Some(prefix);
    }

    pub(super) fn renewal_calls(&self) -> usize {
        self.line().renewal_calls
    }

    /// Another thread does this between the decision to renew and the request.
    pub(super) fn do_before_renewal(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.line().between = Some(BoxedWork(Box::pin(work)));
    }

    /// From here on the store serves one call at a time, and takes so long for each lock.
    pub(super) fn slow_down(&self, cost: Duration) {
        self.line().cost = cost;
    }

    async fn queue_for(&self, locks: usize) {
        let clock = self.memory.clock();
        let until = {
            let (mut line, now) = (self.line(), clock.now());
            let cost = line.cost * u32::try_from(locks).expect("a batch");
            let until = line.busy_until.unwrap_or(now).max(now).after(cost);
            *line.busy_until.insert(until)
        };
        clock.sleep_until(until).await;
    }

    pub(super) fn tell(&self, event: Event) {
        self.line().deliver(event);
    }

    /// How many releases the store has executed.
    pub(super) fn released(&self) -> usize {
        self.line().released
    }

    async fn pass<T>(
        &self,
        call: Call,
        execute: impl Future<Output = T> + Send,
    ) -> Result<T, Failure> {
        self.queue_for(1).await;
        let fault = self.line().next(call);
        self.pass_as(fault, execute).await
    }

    async fn pass_as<T>(
        &self,
        fault: InjectedFault,
        execute: impl Future<Output = T> + Send,
    ) -> Result<T, Failure> {
        match fault {
            InjectedFault::Good => Ok(execute.await),
            InjectedFault::Unsent => Err(Failure::unavailable("unsent")),
            InjectedFault::Denied => Err(Failure::new(ErrorKind::Denied, Sent::No, "denied")),
            InjectedFault::NoAnswer => {
                execute.await;
                std::future::pending().await
            }
            InjectedFault::Cut => {
                execute.await;
                Err(Failure::no_answer("cut"))
            }
            InjectedFault::Swallowed => std::future::pending().await,
            InjectedFault::Late(span)
            | InjectedFault::NotOurs(span)
            | InjectedFault::Partial(span) => {
                let answer = execute.await;
                tokio::time::sleep(span).await;
                Ok(answer)
            }
        }
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        self.line.lock().expect("no panic")
    }
}

impl Line {
    fn next(&mut self, call: Call) -> InjectedFault {
        let at = self.planned.iter().position(|(of, _)| *of == call);
        at.and_then(|at| self.planned.remove(at))
            .map_or(InjectedFault::Good, |(_, fault)| fault)
    }

    fn deliver(&mut self, event: Event) {
        if let Some(events) = &self.events {
            let _ = events.try_send(event);
        }
    }
}

impl Backend for Shaky {
    fn capabilities(&self) -> Capabilities {
        self.memory.capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let mut from = self.memory.attach(client.clone()).events;
        let (sender, events) = mpsc::channel(EVENT_BUFFER);
        self.line().events = Some(sender);
        let shaky = self.clone();
        tokio::spawn(async move {
            while let Some(event) = from.recv().await {
                shaky.tell(event);
            }
        });
        match &self.activity {
            Some(activity) => activity.attach(client, events.into()),
            None => Attachment::new(events).with_clock(self.memory.clock()),
        }
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            self.log_in().await?;
            self.pass(Call::Acquire, self.memory.acquire(cx, request))
                .await?
        })
    }

    fn acquire_all<'a>(
        &'a self,
        cx: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            self.queue_for(requests.len()).await;
            self.memory.acquire_all(cx, requests).await
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            self.line().renewal_calls += 1;
            let denied = self.line().denied;
            let is_denied =
                |it: &Renewal| denied.is_some_and(|so| it.name.as_str().starts_with(so));
            if renewals.iter().any(is_denied) {
                let failure = Failure::new(ErrorKind::Denied, Sent::No, "no access to a key");
                return vec![Err(failure); renewals.len()].into();
            }
            let between = self.line().between.take();
            if let Some(BoxedWork(mut work)) = between
                && poll_fn(|context| Poll::Ready(work.as_mut().poll(context)))
                    .await
                    .is_pending()
            {
                tokio::spawn(work);
            }
            self.queue_for(renewals.len()).await;
            let fault = self.line().next(Call::Renew);
            let answers = self.pass_as(fault, self.memory.renew(cx, renewals));
            match answers.await {
                Ok(replies) if matches!(fault, InjectedFault::NotOurs(_)) => {
                    replies.map(|_, _| Ok(Renewed::NotOurs))
                }
                Ok(mut replies) if matches!(fault, InjectedFault::Partial(_)) => {
                    replies.answers[0] = Err(Failure::no_answer("timeout"));
                    replies
                }
                Ok(replies) => replies,
                Err(failure) => vec![Err(failure); renewals.len()].into(),
            }
        })
    }

    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            let broken = self.line().broken;
            if broken.is_some_and(|prefix| name.as_str().starts_with(prefix)) {
                return Err(Failure::unavailable("unsent"));
            }
            let execute = async {
                self.line().released += 1;
                self.memory.release(cx, name, owner, min_hold).await
            };
            self.pass(Call::Release, execute).await?
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let execute = self.memory.detach(cx, renewal);
            self.pass(Call::Detach, execute).await?
        })
    }

    /// Only as far as the client can tell: the memory store cannot.
    fn annotate<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.memory.annotate(cx, renewal, note)
    }

    fn downgrade<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let renewals = std::slice::from_ref(renewal);
            let execute = self.memory.renew(cx, renewals);
            let mut answers = self.pass(Call::Downgrade, execute).await?.answers;
            answers.pop().expect("one answer for each")
        })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            // No real store answers in the first poll.
            tokio::task::yield_now().await;
            let fault = self.line().next(Call::Inspect);
            self.pass_as(fault, self.memory.inspect(cx, name)).await?
        })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        self.memory.scan(cx, prefix, cursor)
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.memory.force_release(cx, name, observed)
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.memory.ping(cx)
    }
}
