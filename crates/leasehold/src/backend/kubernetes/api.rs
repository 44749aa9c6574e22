//! Requests to the API server. One is repeated only if the server has certainly not executed it.

use std::{
    fmt,
    sync::{
        Arc, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use leasehold_core::{Instant, backoff::jittered};
use reqwest::{
    Method, RequestBuilder, Response,
    header::{ACCEPT, CONNECTION, CONTENT_TYPE, DATE, RETRY_AFTER},
};
use serde_json::Value;
use tokio::sync::Notify;

use super::{
    config::Config,
    failure, health,
    session::{RELOAD_PAUSE, Session},
};
use crate::{
    backend::{
        CallContext, Failure, Finding, Priority, Sent, common::warnings, register::http::Dials,
    },
    sync::Mutex,
    task::spawn,
};

/// Each request in flight has a connection of its own.
pub(super) const IN_FLIGHT: usize = 32;

/// How often a throttled request is repeated, a second apart at most.
const THROTTLE_RETRIES: u32 = 3;

/// The API server asks for up to 32 s. A proxy's value must not stop a waiter for much longer.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// For how long a new client takes a 403 from an unready server for an outage.
const STARTUP_GRACE: Duration = Duration::from_secs(10);

pub(super) struct Api {
    pub(super) config: Config,
    pub(super) namespace: String,
    /// A request got no reply, so other connections may be dead too.
    pub(super) stalled: Notify,
    pub(super) throttled: AtomicU64,
    session: Mutex<Arc<Session>>,
    reloading: Arc<tokio::sync::Mutex<()>>,
    this: Weak<Self>,
    opened: Instant,
    /// The Role has allowed an update.
    has_written: AtomicBool,
    dials: Dials,
}

pub(super) struct Request<'a> {
    /// As a Role names it.
    pub(super) verb: &'static str,
    pub(super) path: String,
    pub(super) body: Option<&'a Value>,
    /// Error statuses that are replies and not failures.
    pub(super) expected: &'static [u16],
}

pub(super) struct Reply {
    pub(super) status: u16,
    /// The server's clock, in seconds since 1970.
    pub(super) date: Option<u64>,
    /// JSON, or else a string.
    pub(super) body: Value,
    /// In place of the body of a watch.
    pub(super) stream: Option<Response>,
    retry_after: Option<u64>,
    /// A 429 that closes its connection: the server is shutting down, and sends its client elsewhere.
    is_leaving: bool,
}

impl Request<'_> {
    fn method(&self) -> Method {
        match self.verb {
            "create" => Method::POST,
            "update" => Method::PUT,
            "delete" => Method::DELETE,
            _ => Method::GET,
        }
    }

    /// Whether it can have had an effect once it was sent.
    pub(super) const fn effect(&self) -> Sent {
        match self.body {
            Some(_) => Sent::Maybe,
            None => Sent::No,
        }
    }
}

impl Api {
    pub(super) async fn open(config: Config) -> Result<Arc<Self>, Failure> {
        let session = Session::load(&config, None).await?;
        Ok(Arc::new_cyclic(|this| Self {
            namespace: session.access.namespace.clone(),
            this: Weak::clone(this),
            opened: config.clock.now(),
            has_written: AtomicBool::new(false),
            dials: Dials::new(&config.clock, IN_FLIGHT, config.connect_timeout),
            config,
            stalled: Notify::new(),
            throttled: AtomicU64::new(0),
            session: Mutex::new(Arc::new(session)),
            reloading: Arc::default(),
        }))
    }

    /// The path of the namespace's Leases, followed by `rest`.
    pub(super) fn leases(&self, rest: &str) -> String {
        let namespace = &self.namespace;
        format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases{rest}")
    }

    pub(super) fn server(&self) -> String {
        format!(
            "the API server {}",
            self.session().access.server.authority()
        )
    }

    pub(super) fn session(&self) -> Arc<Session> {
        Arc::clone(&self.lock())
    }

    pub(super) async fn pause(&self, span: Duration) {
        let clock = &self.config.clock;
        clock.sleep_until(clock.now().after(span)).await;
    }

    /// Sends a request without a body.
    pub(super) async fn get(
        &self,
        cx: &CallContext,
        verb: &'static str,
        path: String,
        expected: &'static [u16],
    ) -> Result<Reply, Failure> {
        let request = Request {
            verb,
            path,
            body: None,
            expected,
        };
        self.send(cx, request).await
    }

    pub(super) async fn send(
        &self,
        cx: &CallContext,
        request: Request<'_>,
    ) -> Result<Reply, Failure> {
        Box::pin(self.send_until_accepted(cx, &request)).await
    }

    async fn send_until_accepted(
        &self,
        cx: &CallContext,
        request: &Request<'_>,
    ) -> Result<Reply, Failure> {
        self.reload_if_due().await;
        let mut retries = 0;
        let mut moves = 0;
        let mut is_rechecked = false;
        loop {
            let (session, reply) = self
                .exchange_unless_refused(cx, request, is_rechecked)
                .await?;
            let is_expected = request.expected.contains(&reply.status);
            match reply.status {
                200..300 if reply.stream.is_some() || reply.body["kind"].is_string() => {
                    self.has_written
                        .fetch_or(request.verb == "update", Ordering::Relaxed);
                    return Ok(reply);
                }
                _ if is_expected && reply.body["kind"] == "Status" => return Ok(reply),
                401 if !is_rechecked => {
                    is_rechecked = true;
                    self.replace(&session).await?;
                }
                403 if !is_rechecked => {
                    is_rechecked = true;
                    if self.is_starting(cx, &session).await? {
                        return Err(failure::starting(self, &reply));
                    }
                }
                429 if reply.is_leaving && moves < THROTTLE_RETRIES => moves += 1,
                429 if retries < THROTTLE_RETRIES => {
                    retries += 1;
                    self.throttled.fetch_add(1, Ordering::Relaxed);
                    self.warn(&health::throttling());
                    let asked = Duration::from_secs(reply.retry_after.unwrap_or(1));
                    if asked > Duration::from_secs(1) && cx.priority() == Priority::NewAcquire {
                        // The driver waits, because it knows how much time the caller has.
                        let failure = failure::rejected(self, request, &reply);
                        return Err(failure.with_retry_after(asked.min(MAX_RETRY_AFTER)));
                    }
                    let pause = asked.clamp(Duration::from_millis(200), Duration::from_secs(1));
                    self.pause(jittered(pause, self.config.random.bits())).await;
                }
                401 => {
                    let refusal = failure::rejected(self, request, &reply);
                    return Err(self.config.activity.excuse(&session.secret(), refusal));
                }
                _ => return Err(failure::rejected(self, request, &reply)),
            }
        }
    }

    /// Each request is a login, so requests back off after a 401. A retry reloads the credentials
    /// first, unless this request `has_reloaded` them.
    async fn exchange_unless_refused(
        &self,
        cx: &CallContext,
        request: &Request<'_>,
        has_reloaded: bool,
    ) -> Result<(Arc<Session>, Reply), Failure> {
        let before = self.session();
        let reload = || async {
            match has_reloaded {
                true => Ok(()),
                false => self.replace(&before).await,
            }
        };
        let current = async {
            reload().await.ok()?;
            Some(self.session().secret())
        };
        let attempt = self.config.activity.admit_login("api", current).await?;
        if attempt.is_retry() {
            reload().await?;
        }
        let session = self.session();
        let reply = self.exchange(cx, &session, request).await?;
        match reply.status {
            401 => attempt.finish(
                &session.secret(),
                Some(&failure::rejected(self, request, &reply)),
            ),
            _ => attempt.finish("", None),
        }
        Ok((session, reply))
    }

    /// Logs `finding` once, unless it is acknowledged.
    pub(super) fn warn(&self, finding: &Finding) {
        if !self.config.acknowledged.covers(finding) {
            warnings::log_once(finding.to_string());
        }
    }

    /// A server that has not loaded its RBAC rules yet forbids everything, even what every
    /// authenticated user may read.
    async fn is_starting(&self, cx: &CallContext, session: &Arc<Session>) -> Result<bool, Failure> {
        let is_new = self.config.clock.now() - self.opened < STARTUP_GRACE;
        if !is_new && !self.has_written.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let request = Request {
            verb: "get",
            path: "/readyz".into(),
            body: None,
            expected: &[],
        };
        let Reply { status, body, .. } = self.exchange(cx, session, &request).await?;
        let is_rbac = |it: &str| it.contains("cannot get path") && !it.contains("system:anonymous");
        Ok(status >= 500 || body["message"].as_str().is_some_and(is_rbac))
    }

    /// Reloads in the background, so that a slow plugin delays no renewal. A client that holds
    /// nothing waits for that if its token may have expired during a pause.
    async fn reload_if_due(&self) {
        let session = self.session();
        let now = self.config.clock.now();
        let due = session.reload_at;
        if due <= now
            && let Ok(reloading) = Arc::clone(&self.reloading).try_lock_owned()
            && let Some(api) = self.this.upgrade()
        {
            spawn(async move {
                if let Err(failure) = api.reload(&session).await {
                    tracing::warn!(%failure, "using the previous Kubernetes credentials");
                    let next = api.config.clock.now().after(RELOAD_PAUSE);
                    Arc::make_mut(&mut api.lock()).reload_at = next;
                }
                drop(reloading);
            });
        }
        if now - due > RELOAD_PAUSE && !self.config.activity.is_holding() {
            drop(self.reloading.lock().await);
        }
    }

    /// Reloads, unless another request has replaced `session` already.
    async fn replace(&self, session: &Arc<Session>) -> Result<(), Failure> {
        let _reloading = self.reloading.lock().await;
        if Arc::ptr_eq(session, &self.session()) {
            self.reload(session).await?;
        }
        Ok(())
    }

    async fn reload(&self, last: &Session) -> Result<(), Failure> {
        let session = Session::load(&self.config, Some(last)).await?;
        *self.lock() = Arc::new(session);
        Ok(())
    }

    /// Sends the request once.
    async fn exchange(
        &self,
        cx: &CallContext,
        session: &Arc<Session>,
        request: &Request<'_>,
    ) -> Result<Reply, Failure> {
        let clock = &self.config.clock;
        let limit = cx.timeout(self.config.call_timeout);
        let permit = self.dials.gate.admit(cx);
        let Some(_permit) = clock.within(limit, permit).await else {
            return Err(failure::timed_out(self, limit, request, Sent::No));
        };
        let on_retired = || self.stalled.notify_waiters();
        let pools = match request.verb {
            "watch" => &session.watch_pools,
            _ => &session.pools,
        };
        let reply = self.dials.scope(cx, async {
            let checkout = pools.checkout(&on_retired);
            let http = session.request(&checkout.client, request.method(), &request.path);
            let reply = transmit(http, request).await;
            match &reply {
                // As after a reset, the pool's idle connections lead to the same server.
                Ok(it) if it.is_leaving => checkout.finish(&Err::<(), ()>(()), |()| true),
                _ => checkout.finish(&reply, |it| !it.is_connect() && !it.is_timeout()),
            }
            reply
        });
        let Some(reply) = clock.within(limit, reply).await else {
            return Err(failure::timed_out(self, limit, request, request.effect()));
        };
        reply.map_err(|error| failure::transport(self, request, error))
    }

    fn lock(&self) -> MutexGuard<'_, Arc<Session>> {
        self.session.lock()
    }
}

async fn transmit(mut http: RequestBuilder, request: &Request<'_>) -> reqwest::Result<Reply> {
    const JSON: &str = "application/json";
    if let Some(body) = request.body {
        http = http.header(CONTENT_TYPE, JSON).body(body.to_string());
    }
    let response = http.header(ACCEPT, JSON).send().await?;
    let header = |name| response.headers().get(name)?.to_str().ok();
    let date = header(DATE).and_then(|it| httpdate::parse_http_date(it).ok());
    let mut reply = Reply {
        status: response.status().as_u16(),
        date: date.and_then(|it| Some(it.duration_since(UNIX_EPOCH).ok()?.as_secs())),
        retry_after: header(RETRY_AFTER).and_then(|it| it.parse().ok()),
        is_leaving: response.status() == 429
            && header(CONNECTION).is_some_and(|it| it.eq_ignore_ascii_case("close")),
        body: Value::Null,
        stream: None,
    };
    if request.verb == "watch" && reply.status == 200 {
        reply.stream = Some(response);
    } else {
        let bytes = response.bytes().await?;
        let text = |_| String::from_utf8_lossy(&bytes).into();
        reply.body = serde_json::from_slice(&bytes).unwrap_or_else(text);
    }
    Ok(reply)
}

/// Without the credentials.
impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.namespace, self.server())
    }
}
