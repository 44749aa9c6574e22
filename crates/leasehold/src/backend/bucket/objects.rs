//! The objects of a folder as a register: one for each name.
//!
//! An object is never deleted, for not every provider deletes on condition. That of a free name
//! keeps the last fencing token. A lifecycle rule of the bucket may remove it.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold_core::{Ttl, backoff::jittered};
use object_store::{
    Error, GetResult, ObjectStore, ObjectStoreExt, PutMode, PutPayload, PutResult, UpdateVersion,
    path::Path,
};

use super::{cache::Cache, config::Config, connector::AnsweredAt, failure, keys};
use crate::backend::{
    CallContext, Cursor, Failure, Sent,
    register::{
        Change, Found, Pace, Properties, Register, ScannedKeys, SweepRange, Written, http::Dials,
    },
};

/// The objects of one folder.
#[derive(Clone, Debug)]
pub struct Objects {
    pub(super) config: Config,
    pub(super) cache: Arc<Cache>,
    dials: Dials,
    was_throttled: Arc<AtomicBool>,
}

/// What an object is replaced on condition of.
#[derive(Clone, Debug)]
pub struct Version(UpdateVersion);

/// Each request under way has a connection of its own.
const AT_ONCE: usize = 64;

/// No value of ours is larger, and what others have put there is not read.
const LARGEST: u64 = 1 << 20;

/// Pauses in milliseconds between throttled writes. Their sums end just after whole seconds,
/// because Google Cloud Storage allows one write per second to an object.
const THROTTLED: [u64; 5] = [150, 350, 550, 1050, 1050];

/// Pauses in milliseconds between writes that conflict while the object is unchanged. Some
/// providers reject all of several concurrent writes. There are few, because the driver retries too.
const UNCHANGED: [u64; 4] = [30, 130, 400, 900];

/// The new version, or the error by which the provider says that the condition is not met.
type Conditional = Result<Version, Error>;

impl Objects {
    pub(super) fn new(config: Config) -> Self {
        Self {
            dials: Dials::new(&config.clock, AT_ONCE, config.connect_timeout),
            config,
            cache: Arc::default(),
            was_throttled: Arc::default(),
        }
    }

    /// The failure of connecting for too long.
    pub(super) fn timed_out(&self) -> Failure {
        match self.was_throttled.load(Ordering::Relaxed) {
            true => failure::throttled(Sent::No, "connecting timed out"),
            false => failure::too_slow(Sent::No),
        }
    }

    /// What the provider answers in time to a request that is `sent` by this.
    pub(super) async fn answer<T>(
        &self,
        cx: &CallContext,
        sent: Sent,
        request: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<Result<T, Error>, Failure> {
        let Config {
            activity,
            clock,
            call_timeout,
            ..
        } = &self.config;
        let request = async {
            let gate = &self.dials.gate;
            // First, so that a delayed repeat does not keep the turn to retry a login.
            gate.delay_repeat(cx).await;
            // Each request is a login. Only its provider sees the credentials.
            let attempt = activity.admit_login("bucket", async { None }).await?;
            let _slot = gate.slot(cx).await;
            match self.dials.scope(cx, request).await {
                Err(error) if failure::refuses_credentials(&error) => {
                    let refusal = failure::from(error, Sent::No);
                    attempt.finish("", Some(&refusal));
                    Err(refusal)
                }
                outage @ Err(Error::Generic { .. }) => Ok(outage),
                answer => {
                    attempt.finish("", None);
                    Ok(answer)
                }
            }
        };
        let limit = cx.timeout(*call_timeout);
        let answer = clock.within(limit, request).await;
        answer.unwrap_or_else(|| Err(failure::too_slow(sent)))
    }

    pub(super) async fn get(
        &self,
        cx: &CallContext,
        path: &Path,
    ) -> Result<Option<Found<Version>>, Failure> {
        let answer = async {
            let answer = self.config.store.get(path).await?;
            let answered = answer.extensions.get().map_or(0, |AnsweredAt(at)| *at);
            let version = Version::found(&answer);
            let age = age(&answer);
            let text = match answer.meta.size {
                0..=LARGEST => answer.bytes().await?,
                _ => "another's".into(),
            };
            Ok((version, age, text, answered))
        };
        match self.answer(cx, Sent::No, answer).await? {
            Ok((version, age, text, answered)) => Ok(Some(Found {
                version,
                text: String::from_utf8_lossy(&text).into_owned(),
                age,
                // An older version of the object may have been restored.
                floor: u64::try_from(answered).unwrap_or(0) * 1_000_000,
            })),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(failure::from(error, Sent::No)),
        }
    }

    pub(super) async fn pause(&self, span: Duration) {
        let clock = &self.config.clock;
        clock.sleep_until(clock.now().after(span)).await;
    }

    /// Writes an object, and retries while it is throttled. The condition makes that safe.
    pub(super) async fn put(
        &self,
        cx: &CallContext,
        path: &Path,
        seen: Option<&Version>,
        text: &str,
    ) -> Result<Conditional, Failure> {
        self.put_tracked(cx, path, seen, text, &mut false).await
    }

    /// The same, and sets `in_doubt` once a request may have been applied.
    async fn put_tracked(
        &self,
        cx: &CallContext,
        path: &Path,
        seen: Option<&Version>,
        text: &str,
        in_doubt: &mut bool,
    ) -> Result<Conditional, Failure> {
        let mut outcome = self.put_once(cx, path, seen, text).await;
        for millis in THROTTLED {
            if !outcome.as_ref().is_err_and(failure::is_throttled) {
                break;
            }
            self.pause(Duration::from_millis(millis)).await;
            *in_doubt = true;
            outcome = self.put_once(cx, path, seen, text).await;
        }
        outcome.map_err(|it| if *in_doubt { it.maybe_sent() } else { it })
    }

    pub(super) async fn put_once(
        &self,
        cx: &CallContext,
        path: &Path,
        seen: Option<&Version>,
        text: &str,
    ) -> Result<Conditional, Failure> {
        if text.len() as u64 > LARGEST {
            return Err(Failure::invalid(
                "the lock has too many holders and waiters",
            ));
        }
        let mode = seen.map_or(PutMode::Create, |Version(it)| PutMode::Update(it.clone()));
        let text = PutPayload::from(text.to_owned());
        let put = self.config.store.put_opts(path, text, mode.into());
        match self.answer(cx, Sent::Maybe, put).await? {
            Ok(PutResult { e_tag, version, .. }) => {
                Ok(Ok(Version(UpdateVersion { e_tag, version })))
            }
            Err(error @ (Error::Precondition { .. } | Error::AlreadyExists { .. })) => {
                Ok(Err(error))
            }
            Err(error) => {
                let failure = failure::from(error, Sent::Maybe);
                let is_throttled = failure::is_throttled(&failure);
                self.was_throttled.fetch_or(is_throttled, Ordering::Relaxed);
                Err(failure)
            }
        }
    }
}

impl Register for Objects {
    type Version = Version;

    fn properties(&self) -> Properties {
        Properties {
            keeps_free_values: true,
            max_value_bytes: LARGEST as usize,
            max_in_flight: AT_ONCE,
            pace: {
                let look_every = self.config.look_every;
                Pace {
                    look_every,
                    // So a heartbeat is written at one of ten looks.
                    patience: look_every * 40,
                    ttl: Ttl::clamped(TTL),
                    watch_every_ms: 10_000,
                }
            },
            ..Properties::new("bucket")
        }
    }

    async fn read(&self, cx: &CallContext, key: &str) -> Result<Option<Found<Version>>, Failure> {
        let found = self
            .get(cx, &keys::object(&self.config.folder, key)?)
            .await?;
        self.cache
            .record(key, found.as_ref(), self.config.clock.now());
        Ok(found)
    }

    async fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, Version>],
    ) -> Result<Written<Version>, Failure> {
        let [change] = changes else {
            return Err(Failure::unsupported("a bucket writes one object at a time"));
        };
        let path = keys::object(&self.config.folder, change.key)?;
        let mut pauses = UNCHANGED.into_iter().map(Duration::from_millis);
        let mut in_doubt = false;
        loop {
            let put = self.put_tracked(cx, &path, change.seen, change.text, &mut in_doubt);
            let conflict = match put.await? {
                Ok(version) => return Ok(Written::Done(vec![Some(version)])),
                Err(conflict) => conflict,
            };
            // A retry, ours or a proxy's, conflicts with its own first write. Texts are unique.
            match self.get(cx, &path).await.map_err(Failure::maybe_sent)? {
                Some(now) if now.text == change.text => {
                    return Ok(Written::Done(vec![Some(now.version)]));
                }
                now if now.as_ref().map(|it| &it.version) == change.seen => {}
                // Another write may have followed our first, so a release must not report a loss.
                _ if in_doubt => return Err(Failure::no_answer("a write may have been applied")),
                _ => return Ok(Written::Changed),
            }
            let Some(pause) = pauses.next() else {
                let it = failure::unwritable(conflict);
                return Err(if in_doubt { it.maybe_sent() } else { it });
            };
            self.pause(jittered(pause, self.config.random.bits())).await;
        }
    }

    async fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<Version>, Failure> {
        self.scan_step(cx, prefix, cursor).await
    }

    /// Objects are never removed, but the cache is cleaned up.
    async fn stale_keys(
        &self,
        _: &CallContext,
        _: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        self.cache.prune(self.config.clock.now());
        Ok((Vec::new(), None))
    }
}

/// Each renewal costs a request.
const TTL: Duration = Duration::from_secs(60);

impl Version {
    fn found(answer: &GetResult) -> Self {
        Self(UpdateVersion {
            e_tag: answer.meta.e_tag.clone(),
            version: answer.meta.version.clone(),
        })
    }

    /// Whether a listing's `e_tag` is this one's. Azure quotes only the latter.
    pub(super) fn has_tag(&self, e_tag: &str) -> bool {
        let own = self.0.e_tag.as_deref();
        own.is_some_and(|it| it.trim_matches('"') == e_tag.trim_matches('"'))
    }

    /// Reads back what [`Display`](fmt::Display) wrote.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix('\n')?.split('\n');
        let mut line = || Some(lines.next()?.to_owned()).filter(|line| !line.is_empty());
        let e_tag = line();
        let version = line();
        let is_any = e_tag.is_some() || version.is_some();
        is_any.then_some(Self(UpdateVersion { e_tag, version }))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [e_tag, version] =
            [&self.0.e_tag, &self.0.version].map(|it| it.as_deref().unwrap_or(""));
        write!(f, "\n{e_tag}\n{version}")
    }
}

/// Providers do not say the other number in each answer.
impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.0.e_tag == other.0.e_tag
    }
}

/// How long ago an object was written at least. Both times are whole seconds.
fn age(answer: &GetResult) -> Option<Duration> {
    let AnsweredAt(now) = answer.extensions.get()?;
    let age = now - answer.meta.last_modified.timestamp() - 1;
    Some(Duration::from_secs(age.try_into().unwrap_or(0)))
}
