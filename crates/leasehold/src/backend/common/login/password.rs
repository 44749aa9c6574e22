//! The source of a store's password, which is asked for each connection.

use std::{
    error::Error, fmt, panic::AssertUnwindSafe, path::PathBuf, pin::Pin, sync::Arc, time::Duration,
};

use tokio::runtime::Handle;

use super::{
    fetcher::{Fetcher, share_of},
    files,
};
use crate::{
    backend::{
        Failure, Sent,
        common::{clients::activity::Activity, connection::net, text::one_line},
    },
    clock::Clock,
    error::ErrorKind,
    sync::Mutex,
    task::run_on,
};

static CLOCK: Clock = Clock::system();

/// How long a connection waits for the source before it uses the last password. Fixed, because it
/// fails nothing, and a holder has only its lease to reconnect.
const BRIEF_WAIT: Duration = Duration::from_millis(500);

/// A fixed password, a file or a callback. Clones share their calls and the last password.
#[derive(Clone)]
pub(crate) struct Password {
    kind: Kind,
    /// The application's runtime, if the store has another.
    caller: Option<Handle>,
}

#[derive(Clone)]
enum Kind {
    Fixed(String),
    Dynamic(Arc<AssertUnwindSafe<Source>>),
}

/// A password, and the user that it belongs to if that changes with it.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl From<String> for Credentials {
    fn from(password: String) -> Self {
        (None, password).into()
    }
}

impl From<(Option<String>, String)> for Credentials {
    fn from((user, password): (Option<String>, String)) -> Self {
        Self { user, password }
    }
}

type Outcome = Result<Credentials, Failure>;
type Fetch = dyn Fn() -> Pin<Box<dyn Future<Output = Outcome> + Send>> + Send + Sync;

enum Origin {
    File(PathBuf),
    Callback,
}

struct Source {
    origin: Origin,
    fetch: Arc<Fetch>,
    fetcher: Fetcher<Credentials>,
}

impl Password {
    pub(crate) fn fixed(password: impl Into<String>) -> Self {
        Self {
            kind: Kind::Fixed(password.into()),
            caller: None,
        }
    }

    /// The first line of a file.
    pub(crate) fn file(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        // The program may change its working directory before it reconnects.
        let path = std::path::absolute(&path).unwrap_or(path);
        let origin = Origin::File(path.clone());
        let file = Arc::new((path, Mutex::new(None)));
        Self::dynamic(
            origin,
            Arc::new(move || {
                let file = Arc::clone(&file);
                Box::pin(net::off_runtime(move || {
                    let (path, piped) = &*file;
                    let mut piped = piped.lock();
                    let password = piped.clone().map_or_else(|| files::read_secret(path), Ok)?;
                    // A pipe can be read only once.
                    if path.metadata().is_ok_and(|it| !it.is_file()) {
                        *piped = Some(password.clone());
                    }
                    Ok(password.into())
                }))
            }),
        )
    }

    pub(crate) fn callback<F, T, E>(callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Into<Credentials>,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        Self::dynamic(
            Origin::Callback,
            Arc::new(move || {
                let answer = callback();
                Box::pin(async move {
                    match answer.await.map(T::into) {
                        Ok(it) if it.password.is_empty() => Err(failed("the password is empty")),
                        Ok(it) => Ok(it),
                        Err(error) => Err(failed(&error.into().to_string())),
                    }
                })
            }),
        )
    }

    /// Runs a callback on `runtime` while that lives. It is the application's code, which may rely
    /// on that runtime, and must not delay the renewals on the store's.
    pub(crate) fn called_on(mut self, runtime: Handle) -> Self {
        if matches!(&self.kind, Kind::Dynamic(it) if matches!(it.origin, Origin::Callback)) {
            self.caller = Some(runtime);
        }
        self
    }

    pub(crate) fn as_fixed(&self) -> Option<&str> {
        match &self.kind {
            Kind::Fixed(password) => Some(password),
            Kind::Dynamic(_) => None,
        }
    }

    /// The cause of a failed attempt that has spent most of its `timeout` waiting for the source.
    /// A store with several servers may know only that none was ready.
    pub(crate) fn overdue(&self, timeout: Duration) -> Option<Failure> {
        match &self.kind {
            Kind::Fixed(_) => None,
            Kind::Dynamic(source) => source.fetcher.overdue(timeout / 2),
        }
    }

    fn dynamic(origin: Origin, fetch: Arc<Fetch>) -> Self {
        let name = match &origin {
            Origin::File(path) => format!("the file {path:?}"),
            Origin::Callback => "the password callback or command".into(),
        };
        let fetcher = Fetcher::new(name, CLOCK.clone());
        let source = AssertUnwindSafe(Source {
            origin,
            fetch,
            fetcher,
        });
        Self {
            kind: Kind::Dynamic(Arc::new(source)),
            caller: None,
        }
    }

    /// The current password, within nine tenths of the connect `timeout`. If the source fails or is
    /// slow, the last one that it gave; a slow call goes on, for the next connection.
    ///
    /// # Cancel safety
    ///
    /// Safe: the call runs in a task.
    pub(crate) async fn get(&self, timeout: Duration) -> Result<String, Failure> {
        Ok(self.fetch(timeout, None).await?.password)
    }

    /// [`get`](Self::get), which waits for a slow source if the `activity` holds no lock: the last
    /// password may be a token that has expired.
    async fn fetch(&self, timeout: Duration, activity: Option<&Activity>) -> Outcome {
        let source = match &self.kind {
            Kind::Fixed(password) => return Ok(password.clone().into()),
            Kind::Dynamic(source) => source,
        };
        let (last, limit) = (source.fetcher.last(), share_of(timeout));
        // A result that came too late for one attempt serves all connections of the next.
        if let Some(last) = &last
            && last.latency >= limit
            && CLOCK.now() - last.at < timeout
        {
            return Ok(last.value.clone());
        }
        let fetch = Arc::clone(&source.fetch);
        let caller = self.caller.clone();
        let call = source
            .fetcher
            .call(timeout, move || call(Arc::clone(&fetch), caller.clone()));
        let is_recent = last
            .as_ref()
            .is_some_and(|it| CLOCK.now() - it.at < timeout);
        let is_urgent = activity.is_none_or(Activity::is_holding);
        let may_fall_back = || is_urgent || is_recent || source.fetcher.has_failed();
        let limit = match last.is_some() && may_fall_back() {
            true => call.started.after(BRIEF_WAIT.min(timeout / 2)) - CLOCK.now(),
            false => limit,
        };
        let (credentials, pending) = match call.clone().wait(limit).await {
            Ok(current) => (current, None),
            Err(failure) => {
                let last = source.fetcher.last().filter(|_| may_fall_back());
                (last.ok_or(failure)?.value, Some(call))
            }
        };
        if let Some(activity) = activity {
            activity.note_password(&credentials.password, pending);
        }
        Ok(credentials)
    }
}

/// Calls the source on the runtime `caller`, or here if there is none any more.
async fn call(fetch: Arc<Fetch>, caller: Option<Handle>) -> Outcome {
    if let Some(caller) = caller {
        let fetch = Arc::clone(&fetch);
        if let Some(outcome) = run_on(&caller, async move { fetch().await }).await {
            return outcome;
        }
    }
    fetch().await
}

/// The password for a login, if there is one. Only a holder cannot wait for a slow source.
pub(crate) async fn current(
    password: Option<&Password>,
    timeout: Duration,
    activity: &Activity,
) -> Result<Option<String>, Failure> {
    let credentials = current_credentials(password, timeout, activity).await?;
    Ok(credentials.map(|it| it.password))
}

/// [`current`] for a store whose user can change.
pub(crate) async fn current_credentials(
    password: Option<&Password>,
    timeout: Duration,
    activity: &Activity,
) -> Result<Option<Credentials>, Failure> {
    match password {
        Some(password) => password.fetch(timeout, Some(activity)).await.map(Some),
        None => Ok(None),
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

fn failed(cause: &str) -> Failure {
    let message = format!("cannot get the password: {}", one_line(cause));
    Failure::new(ErrorKind::Denied, Sent::No, message)
        .with_hint("check the password callback or command")
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        future::pending,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use tokio::sync::Semaphore;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// A callback that does the next of `steps` in each call.
    fn scripted(steps: &'static [&'static str]) -> Password {
        let calls = AtomicUsize::new(0);
        Password::callback(move || {
            let step = steps[calls.fetch_add(1, Ordering::SeqCst)];
            async move {
                match step {
                    "hang" => pending().await,
                    "fail" => Err("the vault is sealed"),
                    "panic" => panic!("a bug in the callback"),
                    password => Ok(password.to_owned()),
                }
            }
        })
    }

    #[tokio::test]
    async fn a_file_is_read_again_and_its_last_password_outlives_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let password = Password::file(&path);
        for bad in [&b""[..], b"\nS3cr3t", b"S3cr3t\xff", &[b'x'; 70_000]] {
            fs::write(&path, bad).unwrap();
            let failure = password.get(LONG).await.unwrap_err();
            assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
            assert!(!failure.message().contains("S3cr3t"), "{failure}");
        }
        for (text, expected) in [("a\n", "a"), ("\u{feff}b \r\nc", "b "), ("", "b ")] {
            fs::write(&path, text).unwrap();
            // A busy machine may need longer for the read than `get` waits.
            let read = async { while password.get(LONG).await.unwrap() != expected {} };
            CLOCK.within(LONG, read).await.expect(expected);
        }
    }

    #[tokio::test]
    async fn without_a_last_password_a_failure_is_a_refusal_and_a_timeout_an_outage() {
        let password = scripted(&["fail", "panic", "", "hang", "late"]);
        for cause in ["the vault is sealed", "panicked", "empty"] {
            let failure = password.get(LONG).await.unwrap_err();
            assert_eq!(failure.kind(), ErrorKind::Denied, "{failure}");
            assert!(failure.message().contains(cause), "{failure}");
        }
        let failure = password.get(Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(failure.kind(), ErrorKind::Unavailable, "{failure}");
        // This joins the call that hangs, unless that has been cancelled already.
        let late = match password.get(LONG).await {
            Err(_) => password.get(LONG).await,
            late => late,
        };
        assert_eq!(late.unwrap(), "late");
    }

    #[tokio::test]
    async fn the_last_password_covers_a_source_that_fails_or_hangs() {
        let password = scripted(&["one", "fail", "panic", "hang"]);
        for _ in 0..5 {
            assert_eq!(password.get(LONG).await.unwrap(), "one");
        }
    }

    #[tokio::test]
    async fn concurrent_connections_share_a_call_that_survives_cancellation() {
        static GATE: Semaphore = Semaphore::const_new(0);
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        let password = Password::callback(|| async {
            let call = CALLS.fetch_add(1, Ordering::SeqCst);
            GATE.acquire().await.map(|_| call.to_string())
        });
        let cancelled = CLOCK.within(Duration::from_millis(10), password.get(LONG));
        assert!(cancelled.await.is_none());
        let (clone, open) = (password.clone(), async { GATE.add_permits(1) });
        let (first, second, ()) = tokio::join!(biased; password.get(LONG), clone.get(LONG), open);
        assert_eq!([first.unwrap(), second.unwrap()], ["0", "0"]);
    }
}
