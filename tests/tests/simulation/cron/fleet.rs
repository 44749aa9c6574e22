//! Hosts with their own wall clocks, which can crash between any two requests.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold::{
    Client, ErrorKind,
    backend::{
        Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
        Failure, Name, Owner, Released, Renewal, Renewed, Replies, Request, ScanStep, Sent, Status,
        memory::Memory,
        register::{RegisterStore, Settings},
    },
    clock::Clock,
    random::Random,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::job_records::{Link, Rows};

const LATENCY: Duration = Duration::from_millis(5);

/// 2026-01-01, a Thursday, at 00:00 UTC.
pub(super) fn new_year() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_767_225_600)
}

enum Store {
    /// Expires leases by its own clock, as Redis does.
    Memory(Memory),
    /// Leaves expiry to the clients, as SQL databases, buckets and Kubernetes do.
    Register(Rows),
}

pub(super) struct Fleet {
    store: Store,
    origin: (Instant, SystemTime),
    processes: AtomicU64,
    lost_before: Mutex<Option<Duration>>,
}

/// A new process on a new machine.
pub(super) struct Process {
    pub(super) client: Client,
    faults: Arc<Faults>,
}

#[derive(Debug)]
struct Faults {
    requests_left: AtomicI64,
    /// The process lives on when no requests are left.
    is_outage: AtomicBool,
    hides_ages: AtomicBool,
    lost_before: Option<Duration>,
    /// `None` until a test asks for it.
    trace: Mutex<Option<Vec<(Instant, String)>>>,
}

impl Fleet {
    /// One of the two kinds of store, whose true time is now `start`.
    pub(super) fn new(is_register: bool, start: SystemTime) -> Self {
        let store = match is_register {
            true => Store::Register(Rows::default()),
            false => Store::Memory(Memory::new()),
        };
        Self {
            store,
            origin: (Instant::now(), start),
            processes: AtomicU64::new(0),
            lost_before: Mutex::default(),
        }
    }

    /// Processes that start from now on read that the store may have lost what was written so far.
    pub(super) fn report_loss(&self) {
        *self.lost_before.lock().unwrap() = self.now().duration_since(UNIX_EPOCH).ok();
    }

    pub(super) fn now(&self) -> SystemTime {
        self.origin.1 + self.origin.0.elapsed()
    }

    pub(super) async fn sleep_until(&self, time: SystemTime) {
        sleep_until(self.origin.0 + time.duration_since(self.origin.1).unwrap_or_default()).await;
    }

    pub(super) fn client(&self) -> Client {
        self.process(self.now()).client
    }

    /// Starts a process whose wall clock shows `wall`.
    pub(super) fn process(&self, wall: SystemTime) -> Process {
        let (seed, clock) = (self.processes.fetch_add(1, Relaxed), Clock::virtual_time());
        let shown = UNIX_EPOCH + Duration::from_micros(clock.wall_micros());
        clock.leap(wall.duration_since(shown).unwrap());
        let faults = Arc::new(Faults {
            requests_left: AtomicI64::new(i64::MAX),
            is_outage: AtomicBool::new(false),
            hides_ages: AtomicBool::new(false),
            lost_before: *self.lost_before.lock().unwrap(),
            trace: Mutex::default(),
        });
        let (builder, left) = (
            Client::builder().random(Random::seeded(seed)),
            Arc::clone(&faults),
        );
        let client = match &self.store {
            Store::Memory(memory) => builder.build(Mortal(memory.clone(), clock, left)),
            Store::Register(rows) => {
                let settings = Settings::new()
                    .with_clock(clock.clone())
                    .with_random(Random::seeded(!seed))
                    .with_machine(&seed.to_string());
                let store = RegisterStore::new(Link::new(rows), settings);
                builder.build(Mortal(store, clock, left))
            }
        };
        Process {
            client: client.unwrap(),
            faults,
        }
    }
}

impl Process {
    /// The store executes `requests` more, and the reply to the last is lost.
    pub(super) fn crash_after(&self, requests: i64) {
        self.faults.requests_left.store(requests, Relaxed);
    }

    /// As [`crash_after`](Self::crash_after), but the store is back when this returns.
    pub(super) async fn disconnect_after(&self, requests: i64, outage: Duration) {
        self.faults.is_outage.store(true, Relaxed);
        self.crash_after(requests);
        sleep(outage).await;
        self.crash_after(i64::MAX);
    }

    /// As on Redis, a status does not say how old its holders are.
    pub(super) fn hide_ages(&self) {
        self.faults.hides_ages.store(true, Relaxed);
    }

    /// The requests since the last call, without renewals. `&` joins concurrent ones.
    pub(super) fn trace(&self) -> String {
        let trace = self.faults.trace.lock().unwrap().replace(Vec::new());
        let mut trace = trace.unwrap_or_default();
        trace.sort();
        let steps = trace.chunk_by(|a, b| a.0 == b.0);
        let steps = steps.map(|step| Vec::from_iter(step.iter().map(|it| &*it.1)).join(" & "));
        Vec::from_iter(steps).join(", ")
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.faults.requests_left.load(Relaxed) <= 0
    }

    pub(super) fn requests(&self) -> i64 {
        i64::MAX - self.faults.requests_left.load(Relaxed)
    }
}

#[derive(Debug)]
struct Mortal<B>(B, Clock, Arc<Faults>);

impl<B: Backend> Mortal<B> {
    fn trace(&self, operation: char, name: &Name, owner: &str, hold: Option<Duration>) {
        let Some(trace) = &mut *self.2.trace.lock().unwrap() else {
            return;
        };
        let label = Owner::parse(owner).map(|it| it.label()).unwrap_or_default();
        let subject = label.split(',').nth(1).unwrap_or(match name.as_str() {
            "leasehold-run.job" => "markers",
            "leasehold-job.job" => "record",
            _ => "lock",
        });
        let hold = hold.map_or_else(String::new, |it| format!("({})", it.as_secs()));
        trace.push((Instant::now(), format!("{operation}{subject}{hold}")));
    }

    async fn send<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>> + Send,
    ) -> Result<T, Failure> {
        // Not transient, so that the tasks of a dead process end.
        let dead = || match self.2.is_outage.load(Relaxed) {
            true => Failure::no_answer("the store is unreachable"),
            false => Failure::new(ErrorKind::Protocol, Sent::Maybe, "the process has crashed"),
        };
        sleep(LATENCY).await;
        match self.2.requests_left.fetch_sub(1, Relaxed) {
            ..=0 => Err(dead()),
            1 => request.await.and(Err(dead())),
            _ => request.await,
        }
    }
}

impl<B: Backend> Backend for Mortal<B> {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        self.0.attach(client).with_clock(self.1.clone())
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            self.trace('+', &request.name, request.owner.as_str(), request.min_hold);
            self.send(self.0.acquire(cx, request)).await
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        cx: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move {
            let renewed = self
                .send(async { Ok(self.0.renew(cx, renewals).await) })
                .await;
            renewed.unwrap_or_else(|failure| vec![Err(failure); renewals.len()].into())
        })
    }

    fn release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            self.trace('-', name, owner.as_str(), hold);
            self.send(self.0.release(cx, name, owner, hold)).await
        })
    }

    fn detach<'a>(
        &'a self,
        cx: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move { self.send(self.0.detach(cx, renewal)).await })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            self.trace('?', name, "", None);
            let mut status = self.send(self.0.inspect(cx, name)).await?;
            if self.2.hides_ages.load(Relaxed) {
                for holder in &mut status.holders {
                    holder.held_for = None;
                }
            }
            Ok(status.with_lost_before(self.2.lost_before))
        })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        Box::pin(async move { self.send(self.0.scan(cx, prefix, cursor)).await })
    }

    fn force_release<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            self.trace('!', name, observed, None);
            self.send(self.0.force_release(cx, name, observed)).await
        })
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.send(self.0.ping(cx)).await })
    }
}
