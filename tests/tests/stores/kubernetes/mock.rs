//! An API server that keeps Leases, and whose clock and throttling a test controls.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};

use axum::{
    Router,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

pub(super) struct Mock {
    state: Arc<Mutex<State>>,
    kubeconfig: NamedTempFile,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) leases: BTreeMap<String, Value>,
    /// What a listing shows, which is a snapshot from its beginning.
    pub(super) listed: Vec<Value>,
    version: u64,
    /// Its clock stands still at this second of a minute long ago.
    pub(super) second: u8,
    /// The next updates get 429, each with one of these values of `Retry-After`.
    pub(super) throttles: Vec<u64>,
    /// Each 429 closes its connection, as that of a server that is shutting down.
    pub(super) is_leaving: bool,
    /// When each update has arrived.
    pub(super) updates: Vec<Instant>,
    pub(super) requests: usize,
}

impl Mock {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let config = json!({
            "current-context": "c",
            "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
            "users": [{ "name": "c", "user": {} }],
            "clusters": [{ "name": "c", "cluster": { "server": server } }],
        });
        let kubeconfig = NamedTempFile::new().unwrap();
        serde_json::to_writer(&kubeconfig, &config).unwrap();
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        let handle = move |method: Method, uri: Uri, body: String| async move {
            if uri.query().is_some_and(|it| it.contains("watch=")) {
                return std::future::pending().await;
            }
            shared.lock().unwrap().answer(&method, uri.path(), &body)
        };
        tokio::spawn(async { axum::serve(listener, Router::new().fallback(handle)).await });
        Self { state, kubeconfig }
    }

    pub(super) fn url(&self) -> String {
        let path = self.kubeconfig.path().display();
        format!("kubernetes://default?kubeconfig={path}")
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl State {
    fn answer(&mut self, method: &Method, path: &str, body: &str) -> Response {
        let name = path.split_once("/leases/").map(|it| it.1);
        let mut retry_after = None;
        self.requests += 1;
        if method == Method::PUT {
            self.updates.push(Instant::now());
            retry_after = self.throttles.pop();
        }
        let found = match name {
            _ if retry_after.is_some() => Err(StatusCode::TOO_MANY_REQUESTS),
            _ if method != Method::GET => self.put(serde_json::from_str(body).unwrap()),
            Some(name) => self.leases.get(name).cloned().ok_or(StatusCode::NOT_FOUND),
            None => Ok(
                json!({ "kind": "LeaseList", "items": self.listed, "metadata": { "resourceVersion": "1" } }),
            ),
        };
        let (status, body) = match found {
            Ok(body) => (StatusCode::OK, body),
            Err(status) => (status, json!({ "kind": "Status" })),
        };
        let connection = match self.is_leaving && retry_after.is_some() {
            true => "close",
            false => "keep-alive",
        };
        let headers = [
            (
                "date",
                format!("Mon, 01 Jan 2024 00:00:{:02} GMT", self.second),
            ),
            ("retry-after", retry_after.unwrap_or(0).to_string()),
            ("connection", connection.into()),
        ];
        (status, headers, body.to_string()).into_response()
    }

    fn put(&mut self, mut lease: Value) -> Result<Value, StatusCode> {
        let name = lease["metadata"]["name"].as_str().unwrap().to_owned();
        let version = |it: &Value| it["metadata"].get("resourceVersion").cloned();
        if self.leases.get(&name).and_then(version) != version(&lease) {
            return Err(StatusCode::CONFLICT);
        }
        if version(&lease).is_none() {
            let created = format!("2024-01-01T00:00:{:02}Z", self.second);
            lease["metadata"]["creationTimestamp"] = created.into();
            lease["metadata"]["uid"] = name.clone().into();
        }
        self.version += 1;
        lease["metadata"]["resourceVersion"] = self.version.to_string().into();
        lease["kind"] = "Lease".into();
        self.leases.insert(name, lease.clone());
        Ok(lease)
    }
}
