//! The members of the store, one of which is in use; calls to it, and logins.

use std::{
    ops::ControlFlow,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll},
    time::Duration,
};

use http::uri::PathAndQuery;
use prost::Message;
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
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
    rpc,
    wire::{LoginRequest, LoginResponse, StatusRequest, StatusResponse},
};
use crate::{
    backend::{
        Failure, Sent,
        common::{password, tls},
    },
    error::ErrorKind,
};

/// A crowd of waiters on one name is read at once.
const LARGEST_ANSWER: usize = 64 << 20;

/// How often one call may log in again. Each change to a user or role invalidates all JWTs.
const LOGINS: u32 = 16;

/// Half of the idle timeout that is common in load balancers.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// An answer, and whether an earlier try of the same call may have been executed too.
#[derive(Debug)]
pub(super) struct Reply<T> {
    pub(super) value: T,
    pub(super) repeated: bool,
}

/// Why a call has no answer.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The lease named in it does not exist; nothing was executed.
    LeaseGone,
    /// The revision named in it can no longer be read.
    Compacted,
    /// All else.
    Failed(Failure),
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Failed(failure) => failure,
            Trouble::LeaseGone => Self::unavailable("the lease has expired"),
            Trouble::Compacted => Self::unavailable("the revision was compacted"),
        }
    }
}

/// The members, one of which is in use.
pub(super) struct Members {
    pub(super) config: Config,
    endpoints: Vec<Endpoint>,
    in_use: Mutex<InUse>,
    moved: watch::Sender<u64>,
    /// The password of the last login.
    password: Mutex<Option<String>>,
    ticket: Mutex<Option<Ticket>>,
}

type Ticket = MetadataValue<Ascii>;

#[derive(Clone, Debug)]
struct InUse {
    route: Route,
    connection: Connection,
}

/// Where a request went.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The member's position in the URL.
    pub(super) at: usize,
    /// How often the client had switched members by then.
    pub(super) moves: u64,
}

/// When the client ends its side of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HalfClose {
    AfterRequests,
    AfterResponses,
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
            }),
            endpoints,
            moved: watch::Sender::new(0),
            password: Mutex::new(None),
            ticket: Mutex::new(None),
        });
        tokio::spawn(heartbeat(Arc::downgrade(&members), members.moves()));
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
        self.retrying(|limit| async move {
            let request = self.request(request.clone(), limit).await?;
            self.unary(path, request, limit).await
        })
        .await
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
            let outcome = self.send(path, limit, all).await;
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
        let request = self.request(requests, limit).await?;
        let open = |mut grpc: Grpc<Channel>, path| async move {
            let codec = ProstCodec::<Q, A>::default();
            Ok(grpc.streaming(request, path, codec).await?.into_inner())
        };
        let opened = self.send(path, limit, open).await?;
        opened.map_err(|status| failure::from_status(&status).0)
    }

    /// Repeats `once`, which gets its timeout, while another member or login may do better.
    async fn retrying<A: Send, F: Future<Output = Outcome<A>> + Send>(
        &self,
        once: impl Fn(Duration) -> F + Send,
    ) -> Result<(Reply<A>, Route), Trouble> {
        let mut tries = self.tries();
        let all = async move {
            loop {
                let outcome = Box::pin(once(tries.limit)).await;
                if let ControlFlow::Break(answer) = tries.take_in(outcome) {
                    return answer;
                }
            }
        };
        let answer = timeout(self.config.call_timeout, all).await;
        answer.unwrap_or_else(|_| Err(failure::no_answer().into()))
    }

    async fn unary<Q, A>(
        &self,
        path: &'static str,
        mut request: Request<Q>,
        limit: Duration,
    ) -> Outcome<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        request.set_timeout(limit);
        let call = |mut grpc: Grpc<Channel>, path| async move {
            let codec = ProstCodec::<Q, A>::default();
            Ok(grpc.unary(request, path, codec).await?.into_inner())
        };
        self.send(path, limit, call).await
    }

    /// One try at the member in use, which is replaced if it fails.
    async fn send<A, F: Future<Output = Result<A, Status>> + Send>(
        &self,
        path: &'static str,
        limit: Duration,
        call: impl FnOnce(Grpc<Channel>, PathAndQuery) -> F + Send,
    ) -> Outcome<A> {
        let InUse { route, connection } = lock(&self.in_use).clone();
        let grpc = Grpc::new(connection.channel.clone());
        let mut grpc = grpc.max_decoding_message_size(LARGEST_ANSWER);
        let call = async move {
            let ready = grpc.ready().await;
            ready.map_err(|error| Status::from_error(error.into()))?;
            call(grpc, PathAndQuery::from_static(path)).await
        };
        match timeout(limit, call).await {
            Ok(Ok(value)) => Ok(Ok((value, route))),
            Ok(Err(status)) => {
                let status = failure::naming(connection.explain(status), path);
                self.judge(&status, route.moves);
                Ok(Err(status))
            }
            Err(_) => {
                self.move_on(route.moves);
                Err(failure::no_answer())
            }
        }
    }

    fn tries(&self) -> Tries {
        let members = u32::try_from(self.endpoints.len()).unwrap_or(1);
        let has_login = self.config.username.is_some();
        Tries {
            left: members.max(2),
            logins: if has_login { LOGINS } else { 0 },
            // A single member has the whole limit, for there is nobody else to ask.
            limit: self.config.call_timeout / members.clamp(1, 3),
            repeated: false,
        }
    }

    /// Logs in anew before the next call.
    pub(super) fn log_out(&self) {
        *lock(&self.ticket) = None;
    }

    /// Takes the next member into use, unless that has happened since `moves`.
    pub(super) fn move_on(&self, moves: u64) {
        let mut in_use = lock(&self.in_use);
        if in_use.route.moves == moves {
            let (at, moves) = ((in_use.route.at + 1) % self.endpoints.len(), moves + 1);
            in_use.route = Route { at, moves };
            in_use.connection = Connection::new(&self.endpoints[at], &self.config);
            self.moved.send_replace(moves);
        }
    }

    /// What a failed call says about the member and the login.
    fn judge(&self, status: &Status, moves: u64) {
        match failure::from_status(status).1 {
            Remedy::AnotherMember => self.move_on(moves),
            Remedy::LogIn => self.log_out(),
            Remedy::None => {}
        }
    }

    /// `body` with what every call carries: a member without a leader must say so rather than wait.
    async fn request<T>(&self, body: T, limit: Duration) -> Result<Request<T>, Failure> {
        let mut request = Request::new(body);
        let headers = request.metadata_mut();
        headers.insert("hasleader", MetadataValue::from_static("true"));
        if let Some(user) = &self.config.username {
            let held = lock(&self.ticket).clone();
            let ticket = match held {
                Some(ticket) => ticket,
                None => Box::pin(self.log_in(user, limit)).await?,
            };
            // Before 3.5.10, etcd rejects an empty token even with authentication disabled.
            if !ticket.is_empty() {
                headers.insert("token", ticket);
            }
        }
        Ok(request)
    }

    /// Asks the password's source, which may take up to the connect timeout.
    pub(super) async fn fetch_password(&self) -> Result<String, Failure> {
        let source = self.config.password.as_ref();
        let password = password::current(source, self.config.connect_timeout).await?;
        lock(&self.password).clone_from(&password);
        Ok(password.unwrap_or_default())
    }

    /// Tokens expire while the connection lives. So that a slow source costs no lock then, it is
    /// asked only once the last password is refused.
    async fn log_in(&self, user: &str, limit: Duration) -> Result<Ticket, Failure> {
        let last = lock(&self.password).clone();
        let mut refused = None;
        if let Some(last) = last {
            match self.authenticate(user, &last, limit).await {
                Err(it) if it.kind() == ErrorKind::Denied => refused = Some((last, it)),
                done => return done,
            }
        }
        let password = self.fetch_password().await?;
        match refused {
            Some((last, failure)) if last == password => Err(failure),
            _ => self.authenticate(user, &password, limit).await,
        }
    }

    async fn authenticate(
        &self,
        user: &str,
        password: &str,
        limit: Duration,
    ) -> Result<Ticket, Failure> {
        let request = Request::new(LoginRequest {
            name: user.into(),
            password: password.into(),
        });
        let outcome: Outcome<LoginResponse> = self.unary(rpc::AUTHENTICATE, request, limit).await;
        let answer = match outcome.map_err(|_| Failure::unavailable("the login timed out"))? {
            Ok((answer, _)) => answer.ticket,
            // The store has no users: all may do everything.
            Err(status) if status.message().contains("authentication is not enabled") => {
                String::new()
            }
            // Whatever became of it, the request proper was not sent.
            Err(status) => return Err(failure::unsent(&failure::from_status(&status).0)),
        };
        let mut ticket: Ticket = answer
            .parse()
            .map_err(|_| failure::garbage("a malformed auth token"))?;
        ticket.set_sensitive(true);
        *lock(&self.ticket) = Some(ticket.clone());
        Ok(ticket)
    }
}

/// Without the password.
impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Members").field(&self.config).finish()
    }
}

/// Reads `count` messages, and the final status of a stream that was half-closed.
async fn read<A>(
    mut answers: Streaming<A>,
    count: usize,
    half_close: HalfClose,
) -> Result<Vec<A>, Status> {
    let mut all = Vec::with_capacity(count);
    while all.len() < count {
        let answer = answers.message().await?;
        all.push(answer.ok_or_else(|| Status::unavailable("the stream ended"))?);
    }
    if half_close == HalfClose::AfterRequests {
        answers.message().await?;
    }
    Ok(all)
}

/// Keeps the connection in use alive. HTTP/2 pings cannot: etcd forbids them without a stream.
async fn heartbeat(members: Weak<Members>, mut moves: watch::Receiver<u64>) {
    loop {
        let is_due = timeout(HEARTBEAT, moves.changed()).await.is_err();
        let Some(members) = members.upgrade() else {
            return;
        };
        if is_due {
            let _: Result<Reply<StatusResponse>, _> =
                members.call(rpc::STATUS, &StatusRequest {}).await;
        }
    }
}

/// What came of one try.
type Outcome<A> = Result<Result<(A, Route), Status>, Failure>;

/// The tries of one call.
struct Tries {
    left: u32,
    logins: u32,
    limit: Duration,
    repeated: bool,
}

impl Tries {
    fn take_in<A>(
        &mut self,
        outcome: Outcome<A>,
    ) -> ControlFlow<Result<(Reply<A>, Route), Trouble>> {
        let repeated = self.repeated;
        let (failure, again) = match outcome {
            Ok(Ok((value, route))) => {
                return ControlFlow::Break(Ok((Reply { value, repeated }, route)));
            }
            Ok(Err(status)) if failure::is_lease_gone(&status) => {
                // An earlier try may have been executed before the lease ended.
                let trouble = if repeated {
                    failure::no_answer().into()
                } else {
                    Trouble::LeaseGone
                };
                return ControlFlow::Break(Err(trouble));
            }
            Ok(Err(status)) if failure::is_compacted(&status) => {
                return ControlFlow::Break(Err(Trouble::Compacted));
            }
            Ok(Err(status)) => {
                let (failure, remedy) = failure::from_status(&status);
                if remedy == Remedy::LogIn && self.logins > 0 {
                    self.logins -= 1;
                    return ControlFlow::Continue(());
                }
                (failure, remedy == Remedy::AnotherMember)
            }
            Err(failure) => {
                let again = failure.is_passing() || tls::refusal_in(failure.message()).is_some();
                (failure, again)
            }
        };
        self.repeated |= failure.sent() == Sent::Maybe;
        self.left -= 1;
        if again && self.left > 0 {
            return ControlFlow::Continue(());
        }
        // An earlier try may have been executed although the last one was not.
        let failure = if self.repeated {
            failure.maybe_sent()
        } else {
            failure
        };
        ControlFlow::Break(Err(failure.into()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The requests of a stream, which is half-closed when their sender is dropped.
pub(super) struct Outgoing<T>(mpsc::UnboundedReceiver<T>);

impl<T> Outgoing<T> {
    pub(super) fn new() -> (mpsc::UnboundedSender<T>, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (sender, Self(receiver))
    }
}

impl<T> futures_core::Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(context)
    }
}
