//! The members of the store, one of which is in use, and calls to it.

use std::{
    ops::ControlFlow,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use http::uri::PathAndQuery;
use prost::Message;
use tokio::{sync::watch, time::timeout};
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    metadata::{Ascii, MetadataValue},
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::{
    config::Config,
    connection::{self, Connection},
    failure::{self, Remedy},
    late::{LateReply, Pending},
    retry::{Outcome, Reply, Tries, Trouble},
    rpc,
    stream::{HalfClose, Outgoing, read},
    wire::{StatusRequest, StatusResponse},
};
use crate::{
    backend::{
        self, Activity, Failure,
        hedge::{Context, Latency},
    },
    clock::Clock,
    task::spawn,
};

mod login;
mod probe;

/// A crowd of waiters on one name is read at once.
const LARGEST_ANSWER: usize = 64 << 20;

/// Half of the idle timeout that is common in load balancers.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// The members, one of which is in use.
pub(super) struct Members {
    pub(super) config: Config,
    endpoints: Vec<Endpoint>,
    in_use: Mutex<InUse>,
    moved: watch::Sender<u64>,
    latency: Latency,
    /// The password of the last login.
    password: Mutex<Option<String>>,
    ticket: Mutex<Option<Ticket>>,
    login_turn: tokio::sync::Mutex<()>,
}

type Ticket = MetadataValue<Ascii>;

#[derive(Clone, Debug)]
struct InUse {
    route: Route,
    connection: Connection,
    last_probe: Arc<probe::LastProbe>,
}

/// Where a request went.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The member's position in the URL.
    pub(super) at: usize,
    /// How often the client had switched members by then.
    pub(super) moves: u64,
}

impl Members {
    /// Connects to nobody yet. `first` chooses whom to try first.
    pub(super) fn new(config: &Config, first: u64) -> Result<Arc<Self>, Failure> {
        config.check()?;
        let endpoints = config.members.iter();
        let endpoints = endpoints.map(|it| connection::endpoint(it, config));
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, _>>()?;
        let count = u64::try_from(endpoints.len()).unwrap_or(1).max(1);
        let at = usize::try_from(first % count).unwrap_or(0);
        let members = Arc::new(Self {
            config: config.clone(),
            in_use: Mutex::new(InUse {
                route: Route { at, moves: 0 },
                connection: Connection::new(&endpoints[at], config),
                last_probe: Arc::default(),
            }),
            endpoints,
            moved: watch::Sender::new(0),
            latency: Latency::default(),
            password: Mutex::new(None),
            ticket: Mutex::new(None),
            login_turn: tokio::sync::Mutex::default(),
        });
        let (weak, mut moves) = (Arc::downgrade(&members), members.moves());
        let heartbeat = heartbeat(weak, members.moves(), config.activity.clone());
        spawn(async move {
            let dropped = async { while moves.changed().await.is_ok() {} };
            tokio::select! { biased; () = dropped => {} () = heartbeat => {} }
        });
        Ok(members)
    }

    /// A client of the member `at` alone, with half the timeout.
    pub(super) fn only(&self, at: usize) -> Result<Arc<Self>, Failure> {
        let config = Config {
            members: vec![self.config.members[at].clone()],
            call_timeout: self.config.call_timeout / 2,
            ..self.config.clone()
        };
        let member = Self::new(&config, 0)?;
        lock(&member.password).clone_from(&lock(&self.password));
        Ok(member)
    }

    /// A client of the same members that does not log in.
    pub(super) fn anonymous(&self) -> Result<Arc<Self>, Failure> {
        let config = Config {
            username: None,
            ..self.config.clone()
        };
        Self::new(&config, 0)
    }

    /// Told whenever another member is taken into use.
    pub(super) fn moves(&self) -> watch::Receiver<u64> {
        self.moved.subscribe()
    }

    /// One request and its answer; tried at several members within the time limit. To be used for
    /// what may be executed twice only.
    pub(super) async fn call<Q, A>(
        &self,
        path: &'static str,
        request: &Q,
    ) -> Result<Reply<A>, Trouble>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        Ok(self.routed(path, request).await?.0)
    }

    /// As [`call`](Self::call), with the member that answered.
    pub(super) async fn routed<Q, A>(
        &self,
        path: &'static str,
        request: &Q,
    ) -> Result<(Reply<A>, Route), Trouble>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        // Less than the call timeout, so that a release can still find the lock gone and succeed.
        let clock = Clock::system();
        let end = clock.now().after(self.config.call_timeout / 5 * 4);
        let (tries, overtaken) = (&AtomicU32::new(0), &Mutex::new(None));
        let once = |limit| async move {
            let request = self.request(request.clone(), limit).await?;
            tries.fetch_add(1, Relaxed);
            let keep = |pending| *lock(overtaken) = Some(pending);
            self.unary(path, request, limit, keep).await
        };
        let (mut reply, route) = self.retrying(once).await?;
        let first = lock(overtaken).take().filter(|_| tries.load(Relaxed) == 2);
        reply.first = first.map(|it| LateReply::within(end - clock.now(), it));
        Ok((reply, route))
    }

    /// Sends messages on a stream of its own and reads an answer to each; else as
    /// [`call`](Self::call). `None` if the server cancels the stream, as etcd's gRPC proxy does at
    /// a half-close.
    pub(super) async fn exchange<Q, A>(
        &self,
        path: &'static str,
        requests: &[Q],
        half_close: HalfClose,
    ) -> Result<Option<Vec<A>>, Trouble>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        let once = |limit| async move {
            let (sender, outgoing) = Outgoing::new();
            for request in requests {
                let _ = sender.send(request.clone());
            }
            let sender = Some(sender).filter(|_| half_close == HalfClose::AfterResponses);
            let request = self.request(outgoing, limit).await?;
            let all = |mut grpc: Grpc<Channel>, path| async move {
                let codec = ProstCodec::<Q, A>::default();
                let answers = async {
                    let answers = grpc.streaming(request, path, codec).await?.into_inner();
                    read(answers, requests.len(), half_close).await
                };
                match answers.await {
                    Err(status) if status.message() == "context canceled" => Ok(None),
                    answers => answers.map(Some),
                }
            };
            let outcome = self.send(path, limit, all, drop).await;
            drop(sender);
            outcome
        };
        Ok(self.retrying(once).await?.0.value)
    }

    /// Opens a stream. Its first message must be in `requests` already, or the call never returns.
    pub(super) async fn stream<Q, A>(
        &self,
        path: &'static str,
        requests: Outgoing<Q>,
    ) -> Result<(Streaming<A>, Route), Failure>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let limit = self.config.call_timeout;
        let request = timeout(limit, self.request(requests, limit)).await;
        let request = request.map_err(|_| failure::no_answer())??;
        let open = |mut grpc: Grpc<Channel>, path| async move {
            let codec = ProstCodec::<Q, A>::default();
            Ok(grpc.streaming(request, path, codec).await?.into_inner())
        };
        let opened = timeout(limit, self.send(path, limit / 2, open, drop)).await;
        let opened = opened.map_err(|_| failure::no_answer())??;
        opened.map_err(|status| failure::from_status(&status).0)
    }

    /// Repeats `once`, which gets [`Tries::limit`], while another member or login may do better.
    async fn retrying<A: Send, F: Future<Output = Outcome<A>> + Send>(
        &self,
        once: impl Fn(Duration) -> F + Send,
    ) -> Result<(Reply<A>, Route), Trouble> {
        let mut tries = Tries::new(&self.config);
        let all = async move {
            loop {
                let outcome = Box::pin(once(tries.limit)).await;
                if let ControlFlow::Break(answer) = tries.take_in(outcome) {
                    return answer;
                }
            }
        };
        let answer = timeout(self.timeout(), all).await;
        answer.unwrap_or_else(|_| Err(failure::no_answer().into()))
    }

    /// How long a call may take, with all its tries.
    pub(super) fn timeout(&self) -> Duration {
        Context::current().timeout(self.config.call_timeout)
    }

    async fn unary<Q, A>(
        &self,
        path: &'static str,
        request: Request<Q>,
        limit: Duration,
        on_overtaken: impl FnOnce(Pending<A>) + Send,
    ) -> Outcome<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let call = |mut grpc: Grpc<Channel>, path| async move {
            let codec = ProstCodec::<Q, A>::default();
            Ok(grpc.unary(request, path, codec).await?.into_inner())
        };
        self.send(path, limit, call, on_overtaken).await
    }

    /// One try at the member in use, which is replaced if it fails. `on_overtaken` gets a try that
    /// is given up while it is pending.
    async fn send<'a, A, F: Future<Output = Result<A, Status>> + Send + 'a>(
        &self,
        path: &'static str,
        limit: Duration,
        call: impl FnOnce(Grpc<Channel>, PathAndQuery) -> F + Send + 'a,
        on_overtaken: impl FnOnce(backend::Reply<'a, Result<A, Status>>) + Send,
    ) -> Outcome<A> {
        let used = lock(&self.in_use).clone();
        let (route, connection) = (used.route, &used.connection);
        let grpc = Grpc::new(connection.channel.clone());
        let mut grpc = grpc.max_decoding_message_size(LARGEST_ANSWER);
        let mut call = Box::pin(async move {
            let ready = grpc.ready().await;
            ready.map_err(|error| Status::from_error(error.into()))?;
            call(grpc, PathAndQuery::from_static(path)).await
        });
        let clock = Clock::system();
        let response = tokio::select! { biased;
            response = self.latency.measure(&clock, &mut call) => Some(response),
            () = self.request_lost(&used, limit) => None,
        };
        match response {
            Some(Ok(value)) => Ok(Ok((value, route))),
            Some(Err(status)) => {
                let status = failure::naming(connection.explain(status), path);
                self.judge(&status, route.moves);
                Ok(Err(status))
            }
            None => {
                self.move_on(route.moves);
                on_overtaken(call);
                Err(failure::no_answer())
            }
        }
    }

    /// Takes the next member into use, unless that has happened since `moves`.
    pub(super) fn move_on(&self, moves: u64) {
        self.switch(moves, |at| {
            let at = (at + 1) % self.endpoints.len();
            (at, Connection::new(&self.endpoints[at], &self.config))
        });
    }

    /// The same with the member and connection that `next` chooses, given the current member.
    fn switch(&self, moves: u64, next: impl FnOnce(usize) -> (usize, Connection)) {
        let mut in_use = lock(&self.in_use);
        if in_use.route.moves == moves {
            let ((at, connection), moves) = (next(in_use.route.at), moves + 1);
            *in_use = InUse {
                route: Route { at, moves },
                connection,
                last_probe: Arc::default(),
            };
            self.moved.send_replace(moves);
        }
    }

    /// Closes the connection once its requests have ended. The next one reconnects.
    fn disconnect(&self) {
        let moves = lock(&self.in_use).route.moves;
        self.switch(moves, |at| {
            (at, Connection::new(&self.endpoints[at], &self.config))
        });
    }

    /// What a failed call says about the member and the login.
    fn judge(&self, status: &Status, moves: u64) {
        match failure::from_status(status).1 {
            Remedy::AnotherMember => self.move_on(moves),
            Remedy::LogIn => self.log_out(),
            Remedy::None => {}
        }
    }

    /// `body` with what every call carries. Logs in if necessary.
    async fn request<T>(&self, body: T, limit: Duration) -> Result<Request<T>, Failure> {
        let Some(user) = &self.config.username else {
            return Ok(with_headers(body, None));
        };
        let held = lock(&self.ticket).clone();
        let ticket = match held {
            Some(ticket) => ticket,
            None => Box::pin(self.log_in(user, limit)).await?,
        };
        Ok(with_headers(body, Some(ticket)))
    }
}

/// Without the password.
impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Members").field(&self.config).finish()
    }
}

/// A member without a leader must say so rather than wait.
fn with_headers<T>(body: T, ticket: Option<Ticket>) -> Request<T> {
    let mut request = Request::new(body);
    let headers = request.metadata_mut();
    headers.insert("hasleader", MetadataValue::from_static("true"));
    // Before 3.5.10, etcd rejects an empty token even with authentication disabled.
    if let Some(ticket) = ticket.filter(|it| !it.is_empty()) {
        headers.insert("token", ticket);
    }
    request
}

/// Keeps the connection of an active client alive. HTTP/2 pings cannot: etcd forbids them without a
/// stream. Closes it at the idle timeout.
async fn heartbeat(members: Weak<Members>, mut moves: watch::Receiver<u64>, activity: Activity) {
    loop {
        let is_due = tokio::select! { biased;
            () = activity.until_idle() => {
                let close = async { members.upgrade().iter().for_each(|it| it.disconnect()) };
                activity.rest(close).await;
                false
            }
            moved = timeout(HEARTBEAT, moves.changed()) => moved.is_err(),
        };
        let Some(members) = members.upgrade() else {
            return;
        };
        if is_due {
            let _: Result<Reply<StatusResponse>, _> =
                members.call(rpc::STATUS, &StatusRequest {}).await;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
