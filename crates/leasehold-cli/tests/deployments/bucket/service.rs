//! A stand-in for S3 and its credential service, with faults that no local server has.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::{Duration, Instant, SystemTime},
};

pub(crate) struct Service {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// A write within this time of the last one to the same object gets 429.
    pub(super) write_interval: Duration,
    pub(super) throttled: usize,
    pub(super) credentials_are_down: bool,
    /// Reads return an object's first version, unless they forbid caching.
    pub(super) caches: bool,
    /// Writes need a checksum.
    pub(super) object_lock: bool,
    /// The status and error code of all writes.
    pub(super) rejection: Option<(u16, &'static str)>,
    /// What the scope of each signature must contain.
    pub(crate) region: &'static str,
    pub(super) forbids_listing: bool,
    pub(super) writes: usize,
    /// Writes are confirmed and not stored.
    pub(super) drops_writes: bool,
    /// The `Authorization` header and the body of each request.
    pub(super) requests: Vec<String>,
    /// All versions of each object. The ETag is the index.
    objects: HashMap<String, Vec<(Instant, String)>>,
}

type Headers = HashMap<String, String>;
/// Status, ETag and body.
type Response = (u16, usize, String);

impl Service {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = Self {
            address: listener.local_addr().unwrap(),
            state: Arc::default(),
        };
        let state = Arc::clone(&service.state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(&stream, &state));
            }
        });
        service
    }

    pub(super) fn url(&self) -> String {
        let at = self.origin();
        format!("s3://locks/app?endpoint={at}&metadata_endpoint={at}&look_every=200ms")
    }

    pub(crate) fn origin(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let request = lines.next().unwrap_or_default();
    let header = |line: String| {
        line.split_once(": ")
            .map(|(name, value)| (name.into(), value.into()))
    };
    let headers: Headers = lines.map_while(header).collect();
    let mut body = vec![
        0;
        headers
            .get("content-length")
            .map_or(0, |it| it.parse().unwrap())
    ];
    reader.read_exact(&mut body)?;
    let mut state = state.lock().unwrap();
    let authorization = headers.get("authorization").map_or("", String::as_str);
    let shown = format!("{authorization}|{}|", String::from_utf8_lossy(&body));
    state.requests.push(shown.clone());
    let (status, etag, body) = match request.split(' ').collect::<Vec<_>>()[..] {
        [_, path, _] if path.starts_with("/latest/") => state.credentials(path),
        _ if !authorization.contains(state.region) => error(400, "AuthorizationHeaderMalformed"),
        ["POST", ..] => (401, 0, shown),
        ["GET", path, _] if state.forbids_listing && path.contains("list-type") => {
            error(403, "AccessDenied")
        }
        ["GET", path, _] => state.get(path, &headers),
        ["PUT", path, _] => state.put(path, &headers, String::from_utf8(body).unwrap()),
        _ => error(400, "BadRequest"),
    };
    drop(state);
    let response = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\netag: {etag}\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes())
}

impl State {
    /// They expire in four minutes, so clients already try to refresh them.
    fn credentials(&self, path: &str) -> Response {
        if self.credentials_are_down {
            return error(503, "ServiceUnavailable");
        }
        if !path.ends_with("/role") {
            return (200, 0, "role".into());
        }
        let expiry = humantime::format_rfc3339(SystemTime::now() + Duration::from_secs(240));
        let credentials = serde_json::json!({
            "AccessKeyId": "id",
            "SecretAccessKey": "key",
            "Token": "token",
            "Expiration": expiry.to_string(),
        });
        (200, 0, credentials.to_string())
    }

    fn get(&self, path: &str, headers: &Headers) -> Response {
        let Some(versions) = self.objects.get(path) else {
            return error(404, "NoSuchKey");
        };
        let may_cache = headers
            .get("cache-control")
            .is_none_or(|it| it != "no-cache");
        let at = if self.caches && may_cache {
            0
        } else {
            versions.len() - 1
        };
        (200, at, versions[at].1.clone())
    }

    fn put(&mut self, path: &str, headers: &Headers, body: String) -> Response {
        self.writes += 1;
        if let Some((status, code)) = self.rejection {
            return error(status, code);
        }
        if self.drops_writes {
            return (200, 0, String::new());
        }
        if self.object_lock && !headers.contains_key("x-amz-checksum-sha256") {
            return error(
                400,
                "Content-MD5 OR x-amz-checksum- HTTP header is required",
            );
        }
        let versions = self.objects.get(path).map_or(&[][..], Vec::as_slice);
        if versions
            .last()
            .is_some_and(|(at, _)| at.elapsed() < self.write_interval)
        {
            self.throttled += 1;
            return error(429, "SlowDown");
        }
        let next = versions.len();
        if headers.get("if-match").map(|it| it.parse().unwrap()) != next.checked_sub(1) {
            return error(412, "PreconditionFailed");
        }
        self.objects
            .entry(path.into())
            .or_default()
            .push((Instant::now(), body));
        (200, next, String::new())
    }
}

fn error(status: u16, code: &str) -> Response {
    (
        status,
        0,
        format!("<Error><Code>{code}</Code><Message>{code}</Message></Error>"),
    )
}
