//! What is answered to each request.

use std::sync::{Arc, Mutex, PoisonError};

use axum::{
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use leasehold::Client;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use super::{access::Access, board::Board, stream};
use crate::{
    commands::eviction,
    output::{Level, Reporter, lock},
};

const PAGE: &str = include_str!("page/index.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = include_str!("page/page.js");
const JOBS_SCRIPT: &str = include_str!("page/jobs.js");

/// Nothing from elsewhere is loaded, and nothing written into a page is run.
const POLICY: &str = "default-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'";

const LARGEST_REQUEST: usize = 16 * 1024;

/// What every answer is made from.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) client: Client,
    pub(super) board: Arc<Board>,
    /// Only names with this prefix are on the board.
    pub(super) prefix: String,
    pub(super) access: Access,
    pub(super) reporter: Reporter,
}

/// Answers a request.
pub(super) async fn answer(State(site): State<Arc<Site>>, request: Request) -> Response {
    let mut response = site.respond(request).await;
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
    async fn respond(&self, request: Request) -> Response {
        let board = &self.board;
        let path = request.uri().path().to_owned();
        let may_see = self.access.may_see(request.headers());
        if path == "/healthz" {
            return match board.trouble() {
                None => "ok\n".into_response(),
                Some(reason) => {
                    // Who may not see the locks is not told where they are either.
                    let reason = if may_see {
                        reason
                    } else {
                        "the store is unavailable".into()
                    };
                    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
                }
            };
        }
        if !may_see {
            return self.refuse(request.headers());
        }
        if path == "/api/end" {
            return match *request.method() {
                Method::POST => self.end(request).await,
                _ => (StatusCode::METHOD_NOT_ALLOWED, "use POST\n").into_response(),
            };
        }
        if *request.method() != Method::GET {
            return (StatusCode::METHOD_NOT_ALLOWED, "use GET\n").into_response();
        }
        match &*path {
            "/" => text("text/html", PAGE),
            "/page.css" => text("text/css", STYLE),
            "/page.js" => text("text/javascript", SCRIPT),
            "/jobs.js" => text("text/javascript", JOBS_SCRIPT),
            "/api/jobs" => object(StatusCode::OK, &board.jobs()),
            "/metrics" => text("text/plain; version=0.0.4", board.metrics()),
            "/api/events" => stream::respond(Arc::clone(board)),
            "/api/locks" => object(StatusCode::OK, &board.locks()),
            "/api/lock" => self.lock(request.uri().query().unwrap_or_default()),
            _ => (StatusCode::NOT_FOUND, "not found\n").into_response(),
        }
    }

    /// The lock that `query` names.
    fn lock(&self, query: &str) -> Response {
        let value = query.split('&').find_map(|it| it.strip_prefix("name="));
        let value = value.unwrap_or_default();
        let decode = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
        let Some(name) = decode(&value.replace('+', " ")).filter(|it| !it.is_empty()) else {
            return wrong("the name is missing: /api/lock?name=NAME");
        };
        // `+` is a space, but a name such as `c++` is found unencoded too.
        let literal = decode(value).filter(|it| self.board.has(it) && !self.board.has(&name));
        let name = literal.unwrap_or(name);
        if !name.starts_with(&self.prefix) {
            let reason = format!("only names that start with {:?} are served", self.prefix);
            return object(StatusCode::NOT_FOUND, &json!({ "error": reason }));
        }
        object(StatusCode::OK, &self.board.lock(&name))
    }

    /// Asks for a password only if there is one.
    fn refuse(&self, headers: &HeaderMap) -> Response {
        let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
        let host = host.unwrap_or_default();
        if self.access.has_secret() {
            let reason = "send the secret of --secret-file: as the password, as a bearer token, or \
                          in the X-Leasehold-Secret header\n";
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

    /// Ends the lease that the request names.
    async fn end(&self, request: Request) -> Response {
        if !self.access.may_end(request.headers()) {
            let reason = "the secret is missing or wrong (X-Leasehold-Secret, or a bearer token)";
            return object(StatusCode::FORBIDDEN, &json!({ "error": reason }));
        }
        let body = to_bytes(request.into_body(), LARGEST_REQUEST).await;
        let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
        let (Some(name), Some(owner)) = (body["name"].as_str(), body["owner"].as_str()) else {
            return wrong("the body must be {\"name\": …, \"owner\": …}");
        };
        let said = Mutex::new(Vec::new());
        let say = |level, text: String| {
            self.reporter.say(level, &text);
            said.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(text);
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
                object(StatusCode::OK, &json!({ "ended": ended, "said": said }))
            }
            Err(error) => {
                let reason = json!({ "error": error.to_string() });
                object(StatusCode::BAD_GATEWAY, &reason)
            }
        }
    }
}

fn wrong(reason: &str) -> Response {
    object(StatusCode::BAD_REQUEST, &json!({ "error": reason }))
}

fn object(status: StatusCode, value: &Value) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json")];
    (status, kind, format!("{value}\n")).into_response()
}

fn text(kind: &'static str, text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, kind)], text.into()).into_response()
}
