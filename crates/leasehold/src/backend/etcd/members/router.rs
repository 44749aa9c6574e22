//! Sends one try of a call to the member in use, and replaces a member that fails.

use std::{sync::Arc, time::Duration};

use http::uri::PathAndQuery;
use leasehold_core::Instant;
use prost::Message;
use tokio::sync::watch;
use tonic::{
    Request, Status,
    client::Grpc,
    metadata::{Ascii, MetadataValue},
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::probe;
use crate::{
    backend::{
        BoxFuture, CallContext, Failure,
        etcd::{
            config::Config,
            connection::{self, Connection},
            failure::{self, Remedy},
            late::Pending,
            retry::Outcome,
            rpc,
        },
        latency::Latency,
    },
    clock::Clock,
    sync::Mutex,
};

/// A crowd of waiters on one name is read at once.
const LARGEST_ANSWER: usize = 64 << 20;

/// An auth token.
pub(in crate::backend::etcd) type AuthToken = MetadataValue<Ascii>;

/// The connection to the member in use.
pub(super) struct Router {
    pub(super) config: Config,
    pub(super) endpoints: Vec<Endpoint>,
    in_use: Mutex<InUse>,
    pub(super) moved: watch::Sender<u64>,
    pub(super) latency: Latency,
    /// When probes have replaced connections that still delivered replies.
    pub(super) left_busy_at: Mutex<Vec<Instant>>,
    /// The token of the last login, until a member refuses it.
    pub(super) auth_token: Mutex<Option<AuthToken>>,
    /// When the first of the requests that need a quorum was sent, if none has had a response since.
    pub(super) silent_since: Mutex<Option<Instant>>,
}

#[derive(Clone, Debug)]
pub(super) struct InUse {
    pub(super) route: Route,
    pub(super) connection: Connection,
    pub(super) last_probe: Arc<probe::LastProbe>,
    /// When it last delivered a reply that needs a quorum.
    pub(super) last_reply: Arc<Mutex<Option<Instant>>>,
}

impl InUse {
    fn new(route: Route, connection: Connection) -> Self {
        Self {
            route,
            connection,
            last_probe: Arc::default(),
            last_reply: Arc::default(),
        }
    }
}

/// Where a request went.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend::etcd) struct Route {
    /// The member's position in the URL.
    pub(in crate::backend::etcd) at: usize,
    /// How often the client had switched members by then.
    pub(in crate::backend::etcd) moves: u64,
}

impl Router {
    /// Connects to nobody yet. `first` chooses whom to try first.
    pub(super) fn new(config: &Config, first: u64) -> Result<Self, Failure> {
        let endpoints = config.members.iter();
        let endpoints = endpoints.map(|it| connection::endpoint(it, config));
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, _>>()?;
        let count = u64::try_from(endpoints.len()).unwrap_or(1).max(1);
        let at = usize::try_from(first % count).unwrap_or(0);
        let connection = Connection::new(&endpoints[at], config);
        Ok(Self {
            config: config.clone(),
            in_use: Mutex::new(InUse::new(Route { at, moves: 0 }, connection)),
            endpoints,
            moved: watch::Sender::new(0),
            latency: Latency::default(),
            left_busy_at: Mutex::default(),
            auth_token: Mutex::new(None),
            silent_since: Mutex::default(),
        })
    }

    pub(super) fn route(&self) -> Route {
        self.in_use.lock().route
    }

    pub(super) async fn unary<Q, A>(
        &self,
        cx: &CallContext,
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
        self.send(cx, path, limit, call, on_overtaken).await
    }

    /// One try at the member in use, which is replaced if it fails. `on_overtaken` gets a try that
    /// is given up while it is pending.
    pub(super) async fn send<'a, A, F: Future<Output = Result<A, Status>> + Send + 'a>(
        &self,
        cx: &CallContext,
        path: &'static str,
        limit: Duration,
        call: impl FnOnce(Grpc<Channel>, PathAndQuery) -> F + Send + 'a,
        on_overtaken: impl FnOnce(BoxFuture<'a, Result<A, Status>>) + Send,
    ) -> Outcome<A> {
        let used = self.in_use.lock().clone();
        let route = used.route;
        let connection = &used.connection;
        let grpc = Grpc::new(connection.channel.clone());
        let mut grpc = grpc.max_decoding_message_size(LARGEST_ANSWER);
        let mut call = Box::pin(async move {
            let ready = grpc.ready().await;
            ready.map_err(|error| Status::from_error(error.into()))?;
            call(grpc, PathAndQuery::from_static(path)).await
        });
        let clock = Clock::system();
        // A member can answer the other RPCs although it cannot serve locks.
        let needs_quorum = matches!(path, rpc::TXN | rpc::RANGE | rpc::GRANT | rpc::REVOKE);
        if needs_quorum {
            self.silent_since.lock().get_or_insert_with(|| clock.now());
        }
        let response = tokio::select! { biased;
            response = self.latency.measure(&clock, &mut call) => Some(response),
            () = self.request_lost(cx, &used, limit) => None,
        };
        if needs_quorum && response.is_some() {
            *self.silent_since.lock() = None;
        }
        match response {
            Some(Ok(value)) => {
                if needs_quorum {
                    *used.last_reply.lock() = Some(clock.now());
                }
                Ok(Ok((value, route)))
            }
            Some(Err(status)) => {
                let status = failure::naming(connection.explain(status), path);
                if failure::from_status(&status).1 == Remedy::AnotherMember {
                    self.move_on(route.moves);
                }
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
    pub(super) fn switch(&self, moves: u64, next: impl FnOnce(usize) -> (usize, Connection)) {
        let mut in_use = self.in_use.lock();
        if in_use.route.moves == moves {
            let ((at, connection), moves) = (next(in_use.route.at), moves + 1);
            *in_use = InUse::new(Route { at, moves }, connection);
            self.moved.send_replace(moves);
        }
    }

    /// Closes the connection once its requests have ended. The next one reconnects.
    pub(super) fn disconnect(&self) {
        let moves = self.in_use.lock().route.moves;
        self.switch(moves, |at| {
            (at, Connection::new(&self.endpoints[at], &self.config))
        });
    }
}

/// A member without a leader must say so rather than wait.
pub(super) fn with_headers<T>(body: T, auth_token: Option<AuthToken>) -> Request<T> {
    let mut request = Request::new(body);
    let headers = request.metadata_mut();
    headers.insert("hasleader", MetadataValue::from_static("true"));
    // Before 3.5.10, etcd rejects an empty token even with authentication disabled.
    if let Some(auth_token) = auth_token.filter(|it| !it.is_empty()) {
        headers.insert("token", auth_token);
    }
    request
}
