//! What is answered to each request.

use std::{
    future::ready,
    sync::{Arc, Mutex, PoisonError},
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{RawQuery, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::{Next, from_fn_with_state, map_response},
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use leasehold::{Client, ErrorKind, JobHistoryEntry};
use serde_json::{Value, json};

use super::{access::Access, board::Board, secret::SecretFile, stream, tables};
use crate::{
    commands::{eviction, history},
    output::{Level, Reporter, lock},
};

const PAGE: &str = include_str!("page/index.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = include_str!("page/page.js");
const PANEL_SCRIPT: &str = include_str!("page/panel.js");
const JOBS_SCRIPT: &str = include_str!("page/jobs.js");
const RUNS_SCRIPT: &str = include_str!("page/runs.js");

/// Nothing from elsewhere is loaded, and nothing written into a page is run.
const POLICY: &str = "default-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'";

/// The content type of Prometheus's text format.
const METRICS: &str = "text/plain; version=0.0.4";

const JSON: &str = "application/json";

/// Marks the requests of the page's scripts, which report a refusal themselves.
const FROM_SCRIPT: &str = "x-requested-with";

const LARGEST_REQUEST: usize = 16 * 1024;

/// What every answer is made from.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) client: Client,
    pub(super) board: Arc<Board>,
    /// Only names with this prefix are on the board.
    pub(super) prefix: String,
    pub(super) secret: Option<Arc<SecretFile>>,
    pub(super) reporter: Reporter,
}

type Shared = State<Arc<Site>>;

/// Every path of `site`.
pub(super) fn router(site: Arc<Site>) -> Router {
    let file = |kind, content: &'static str| get(move || ready(text(kind, content)));
    let view = |of: fn(&Board) -> Response| get(move |site: Shared| ready(of(&site.board)));
    let lock = async |site: Shared, RawQuery(query)| site.lock(&query.unwrap_or_default());
    let runs = |show: fn(&[JobHistoryEntry]) -> Value| {
        get(async move |site: Shared, RawQuery(query)| {
            site.runs(&query.unwrap_or_default(), show).await
        })
    };
    let history = |it: &[JobHistoryEntry]| json!({ "version": 1, "history": history::array(it) });
    let job_table = async |site: Shared, RawQuery(query)| {
        let dismissed = value_in(&query.unwrap_or_default(), "dismissed");
        object(
            StatusCode::OK,
            &site.board.job_table(&dismissed.unwrap_or_default()),
        )
    };
    let events = async |State(site), headers| stream::respond(site, headers);
    let changes = async |site: Shared, RawQuery(query)| {
        let since = query.and_then(|query| query.strip_prefix("since=")?.parse().ok());
        text(JSON, site.board.changes(since).1)
    };
    // In a task of its own, or a client that disconnects would leave a holder asked but not forced.
    let end = async |site: Shared, request: Request| {
        let ended = tokio::spawn(async move { site.end(request).await }).await;
        ended.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
    };
    Router::new()
        .route("/", file("text/html", PAGE))
        .route("/page.css", file("text/css", STYLE))
        .route("/page.js", file("text/javascript", SCRIPT))
        .route("/panel.js", file("text/javascript", PANEL_SCRIPT))
        .route("/jobs.js", file("text/javascript", JOBS_SCRIPT))
        .route("/runs.js", file("text/javascript", RUNS_SCRIPT))
        .route("/metrics", view(|it| text(METRICS, it.metrics())))
        .route("/api/events", get(events))
        .route("/api/jobs", view(|it| object(StatusCode::OK, &it.jobs())))
        .route("/api/locks", view(|it| text(JSON, it.locks() + "\n")))
        .route("/api/changes", get(changes))
        .route("/api/lock", get(lock))
        .route("/api/runs", runs(history))
        .route("/api/job-table", get(job_table))
        .route("/api/run-table", runs(tables::runs))
        .route("/api/end", post(end))
        .fallback((StatusCode::NOT_FOUND, "not found\n"))
        // A layer applies only to the routes above it.
        .layer(from_fn_with_state(Arc::clone(&site), admit))
        .route("/healthz", any(health))
        .layer(map_response(with_policies))
        .with_state(site)
}

async fn admit(site: Shared, request: Request, next: Next) -> Response {
    let access = site.access().await;
    match access.may_see(request.headers()) {
        true => next.run(request).await,
        false => refuse(&access, request.headers()),
    }
}

/// Asks for a password only if there is one.
fn refuse(access: &Access, headers: &HeaderMap) -> Response {
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
    let host = host.unwrap_or_default();
    if access.has_secret() {
        let advice = "send the secret of --secret-file: as the password, as a bearer token, or \
                      in the X-Leasehold-Secret header\n";
        let reason = match access.mistake(headers, true) {
            Some(mistake) => format!("{mistake}\n{advice}"),
            None => advice.into(),
        };
        // The browser would open its login prompt at each poll, and hide the refusal from the page.
        if headers.contains_key(FROM_SCRIPT) {
            return (StatusCode::UNAUTHORIZED, reason).into_response();
        }
        let challenge = "Basic realm=\"leasehold\", charset=\"UTF-8\"";
        let ask = [(header::WWW_AUTHENTICATE, challenge)];
        return (StatusCode::UNAUTHORIZED, ask, reason).into_response();
    }
    let reason = format!(
        "host {host:?} is not allowed: have the proxy send \"Host: localhost\", or start \
         leasehold serve with --secret-file PATH\n"
    );
    (StatusCode::FORBIDDEN, reason).into_response()
}

async fn health(site: Shared, headers: HeaderMap) -> Response {
    let reason = match site.board.trouble() {
        None => return "ok\n".into_response(),
        Some(reason) if site.access().await.may_see(&headers) => reason,
        // Who may not see the locks is not told where they are either.
        Some(_) => "the store is unavailable".into(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

async fn with_policies(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

impl Site {
    /// What a request has to show now.
    pub(super) async fn access(&self) -> Access {
        Access::new(match self.secret.clone() {
            Some(file) => Some(file.current().await),
            None => None,
        })
    }

    /// The lock that `query` names.
    fn lock(&self, query: &str) -> Response {
        let Some(name) = value_in(query, "name") else {
            return wrong("the name is missing: /api/lock?name=NAME");
        };
        let found = || object(StatusCode::OK, &self.board.lock(&name));
        self.refuse_name(&name).unwrap_or_else(found)
    }

    /// The history of the job that `query` names. The board has only each job's verdict.
    async fn runs(&self, query: &str, show: fn(&[JobHistoryEntry]) -> Value) -> Response {
        let Some(name) = value_in(query, "name") else {
            return wrong("the name is missing: /api/runs?name=NAME");
        };
        if let Some(refusal) = self.refuse_name(&name) {
            return refusal;
        }
        match self.client.job_history(&name).await {
            Ok(entries) => object(StatusCode::OK, &show(&entries)),
            Err(error) if error.kind() == ErrorKind::Invalid => wrong(&error.to_string()),
            Err(error) => object(
                StatusCode::BAD_GATEWAY,
                &json!({ "error": error.to_string() }),
            ),
        }
    }

    /// The answer for a name that is not served. Every route that takes a name asks this first.
    fn refuse_name(&self, name: &str) -> Option<Response> {
        (!name.starts_with(&self.prefix)).then(|| {
            let reason = format!("only names that start with {:?} are served", self.prefix);
            object(StatusCode::NOT_FOUND, &json!({ "error": reason }))
        })
    }

    /// Ends the lease that the request names.
    async fn end(&self, request: Request) -> Response {
        let access = self.access().await;
        if !access.may_end(request.headers()) {
            let missing = "the secret of --secret-file is required, as a bearer token or in the \
                           X-Leasehold-Secret header";
            let reason = access.mistake(request.headers(), false).unwrap_or(missing);
            return object(StatusCode::FORBIDDEN, &json!({ "error": reason }));
        }
        let body = to_bytes(request.into_body(), LARGEST_REQUEST).await;
        let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
        let (Some(name), Some(owner)) = (body["name"].as_str(), body["owner"].as_str()) else {
            return wrong("the body must be {\"name\": …, \"owner\": …}");
        };
        if let Some(refusal) = self.refuse_name(name) {
            return refusal;
        }
        let said = Mutex::new(Vec::new());
        let say = |level, text: String| {
            self.reporter.say(level, &text);
            said.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push((level, text));
        };
        let ended = async {
            let holders = self.client.inspect(name).await?.holders;
            let Some(holder) = holders.iter().find(|it| it.value == owner) else {
                return Ok(false);
            };
            let ended = eviction::evict(&self.client, name, holder, &say).await?;
            if ended {
                self.board.mark_forced(name, owner);
                say(
                    Level::Note,
                    format!("{}: force-released {holder}", lock(name)),
                );
            }
            Ok::<bool, leasehold::Error>(ended)
        };
        match ended.await {
            Ok(ended) => {
                let said = said.into_inner().unwrap_or_else(PoisonError::into_inner);
                let at_least =
                    |least| Vec::from_iter(said.iter().filter(|it| it.0 >= least).map(|it| &it.1));
                let (said, warnings) = (at_least(Level::Debug), at_least(Level::Warning));
                object(
                    StatusCode::OK,
                    &json!({ "ended": ended, "said": said, "warnings": warnings }),
                )
            }
            Err(error) => {
                let reason = json!({ "error": error.to_string() });
                object(StatusCode::BAD_GATEWAY, &reason)
            }
        }
    }
}

fn value_in(query: &str, wanted: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    let (_, value) = pairs.find(|(key, value)| key == wanted && !value.is_empty())?;
    Some(value.into())
}

fn wrong(reason: &str) -> Response {
    object(StatusCode::BAD_REQUEST, &json!({ "error": reason }))
}

fn object(status: StatusCode, value: &Value) -> Response {
    (status, text(JSON, format!("{value}\n"))).into_response()
}

fn text(kind: &'static str, text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, kind)], text.into()).into_response()
}
