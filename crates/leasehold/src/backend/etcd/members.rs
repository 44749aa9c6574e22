//! Calls to the store's members, with their retries and logins.

use std::{
    ops::ControlFlow,
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use prost::Message;
use tokio::{sync::watch, time::timeout};
use tonic::{Request, Streaming, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

pub(super) use self::router::{AuthToken, Route};
use self::{
    login::Logins,
    router::{Router, with_headers},
};
use super::{
    config::Config,
    failure::{self, Remedy},
    late::LateReply,
    retry::{CallError, Outcome, Reply, Tries},
    rpc,
    stream::{HalfClose, Outgoing, read},
    wire::{StatusRequest, StatusResponse},
};
use crate::{
    backend::{CallContext, Failure, common::clients::activity::Activity},
    clock::Clock,
    sync::Mutex,
    task::spawn,
};

mod login;
mod probe;
mod router;

/// Half of the idle timeout that is common in load balancers.
const HEARTBEAT: Duration = Duration::from_secs(30);

/// The members, one of which is in use.
pub(super) struct Members {
    router: Arc<Router>,
    pub(super) logins: Logins,
}

impl Members {
    /// Connects to nobody yet. `first` chooses whom to try first.
    pub(super) fn new(config: &Config, first: u64) -> Result<Arc<Self>, Failure> {
        config.check()?;
        let router = Arc::new(Router::new(config, first)?);
        let members = Arc::new(Self {
            logins: Logins::new(Arc::clone(&router)),
            router,
        });
        let weak = Arc::downgrade(&members);
        let mut moves = members.moves();
        let heartbeat = heartbeat(weak, members.moves(), config.activity.clone());
        spawn(async move {
            let dropped = async { while moves.changed().await.is_ok() {} };
            tokio::select! { biased; () = dropped => {} () = heartbeat => {} }
        });
        Ok(members)
    }

    pub(super) fn config(&self) -> &Config {
        &self.router.config
    }

    /// A client of the member `at` alone, with half the timeout.
    pub(super) fn only(&self, at: usize) -> Result<Arc<Self>, Failure> {
        let config = Config {
            members: vec![self.config().members[at].clone()],
            call_timeout: self.config().call_timeout / 2,
            ..self.config().clone()
        };
        let member = Self::new(&config, 0)?;
        member.logins.take_password_from(&self.logins);
        Ok(member)
    }

    /// A client of the same members that does not log in.
    pub(super) fn anonymous(&self) -> Result<Arc<Self>, Failure> {
        let config = Config {
            username: None,
            ..self.config().clone()
        };
        Self::new(&config, 0)
    }

    /// Told whenever another member is taken into use.
    pub(super) fn moves(&self) -> watch::Receiver<u64> {
        self.router.moved.subscribe()
    }

    /// Takes the next member into use, unless that has happened since `moves`.
    pub(super) fn move_on(&self, moves: u64) {
        self.router.move_on(moves);
    }

    /// Logs in if there is a user. It first asks the password's source, which may need longer than
    /// a call may take.
    pub(super) async fn first_login(&self, cx: &CallContext) -> Result<(), Failure> {
        self.logins.fetch_password().await?;
        let once = |limit| async move {
            self.logins.auth_token(limit).await?;
            Ok(Ok(((), self.router.route())))
        };
        self.retrying(cx, once).await?;
        Ok(())
    }

    /// One request and its answer; tried at several members within the time limit. To be used for
    /// what may be executed twice only.
    pub(super) async fn call<Q, A>(
        &self,
        cx: &CallContext,
        path: &'static str,
        request: &Q,
    ) -> Result<Reply<A>, CallError>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        Ok(self.routed(cx, path, request).await?.0)
    }

    /// As [`call`](Self::call), with the member that answered.
    pub(super) async fn routed<Q, A>(
        &self,
        cx: &CallContext,
        path: &'static str,
        request: &Q,
    ) -> Result<(Reply<A>, Route), CallError>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        // Less than the call timeout, so that a release can still find the lock gone and succeed.
        let clock = Clock::system();
        let end = clock.now().after(self.config().call_timeout / 5 * 4);
        let tries = &AtomicU32::new(0);
        let overtaken = &Mutex::new(None);
        let once = |limit| {
            self.authorized(request.clone(), limit, move |request| {
                tries.fetch_add(1, Relaxed);
                let keep = |pending| *overtaken.lock() = Some(pending);
                self.router.unary(cx, path, request, limit, keep)
            })
        };
        let (mut reply, route) = self.retrying(cx, once).await?;
        let first = overtaken.lock().take().filter(|_| tries.load(Relaxed) == 2);
        reply.first = first.map(|it| LateReply::within(end - clock.now(), it));
        Ok((reply, route))
    }

    /// Sends messages on a stream of its own and reads an answer to each; else as
    /// [`call`](Self::call). `None` if the server cancels the stream, as etcd's gRPC proxy does at
    /// a half-close.
    pub(super) async fn exchange<Q, A>(
        &self,
        cx: &CallContext,
        path: &'static str,
        requests: &[Q],
        half_close: HalfClose,
    ) -> Result<Option<Vec<A>>, CallError>
    where
        Q: Message + Clone + Default + 'static,
        A: Message + Default + 'static,
    {
        let once = |limit| async move {
            let (sender, outgoing) = Outgoing::new();
            for request in requests {
                let _ = sender.send(request.clone());
            }
            let sender = (half_close == HalfClose::AfterResponses).then_some(sender);
            let all = |request: Request<Outgoing<Q>>, mut grpc: Grpc<Channel>, path| async move {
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
            let send = |request| {
                let all = move |grpc, path| all(request, grpc, path);
                self.router.send(cx, path, limit, all, drop)
            };
            let outcome = self.authorized(outgoing, limit, send).await;
            drop(sender);
            outcome
        };
        Ok(self.retrying(cx, once).await?.0.value)
    }

    /// Opens a stream. Its first message must be in `requests` already, or the call never returns.
    pub(super) async fn stream<Q, A>(
        &self,
        cx: &CallContext,
        path: &'static str,
        requests: Outgoing<Q>,
    ) -> Result<(Streaming<A>, Route), Failure>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let limit = self.config().call_timeout;
        let send = |request: Request<Outgoing<Q>>| {
            let open = |mut grpc: Grpc<Channel>, path| async move {
                let codec = ProstCodec::<Q, A>::default();
                Ok(grpc.streaming(request, path, codec).await?.into_inner())
            };
            self.router.send(cx, path, limit / 2, open, drop)
        };
        let opened = timeout(limit, self.authorized(requests, limit, send)).await;
        let opened = opened.map_err(|_| failure::no_answer())??;
        opened.map_err(|status| failure::from_status(&status).0)
    }

    /// Repeats `once`, which gets [`Tries::limit`], while another member or login may do better.
    async fn retrying<A: Send, F: Future<Output = Outcome<A>> + Send>(
        &self,
        cx: &CallContext,
        once: impl Fn(Duration) -> F + Send,
    ) -> Result<(Reply<A>, Route), CallError> {
        let mut tries = Tries::new(cx, self.config());
        let all = async move {
            loop {
                let outcome = Box::pin(once(tries.limit)).await;
                if let ControlFlow::Break(answer) = tries.take_in(outcome) {
                    return answer;
                }
            }
        };
        let answer = tokio::select! { biased;
            answer = timeout(cx.timeout(self.config().call_timeout), all) => answer,
            never = self.router.end_hold_down_if_overdue(cx) => match never {},
        };
        answer.unwrap_or_else(|_| Err(failure::no_answer().into()))
    }

    /// Makes one try with the auth token, after a login if there is none.
    async fn authorized<T: Send, A, F: Future<Output = Outcome<A>> + Send>(
        &self,
        body: T,
        limit: Duration,
        send: impl FnOnce(Request<T>) -> F + Send,
    ) -> Outcome<A> {
        let auth_token = self.logins.auth_token(limit).await?;
        let outcome = send(with_headers(body, auth_token.clone())).await;
        if matches!(&outcome, Ok(Err(it)) if failure::from_status(it).1 == Remedy::LogIn) {
            self.logins.discard(auth_token.as_ref());
        }
        outcome
    }
}

/// Without the password.
impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Members").field(self.config()).finish()
    }
}

/// Keeps the connection of an active client alive. HTTP/2 pings cannot: etcd forbids them without a
/// stream. Closes it at the idle timeout.
async fn heartbeat(members: Weak<Members>, mut moves: watch::Receiver<u64>, activity: Activity) {
    loop {
        let is_due = tokio::select! { biased;
            () = activity.until_idle() => {
                let close = async { members.upgrade().iter().for_each(|it| it.router.disconnect()) };
                activity.rest(close).await;
                false
            }
            moved = timeout(HEARTBEAT, moves.changed()) => moved.is_err(),
        };
        let Some(members) = members.upgrade() else {
            return;
        };
        if is_due {
            let _: Result<Reply<StatusResponse>, _> = members
                .call(CallContext::NORMAL, rpc::STATUS, &StatusRequest {})
                .await;
        }
    }
}
