//! What a lock costs, and which provider is refused, on objects in memory.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_core::stream::BoxStream;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory,
    path::Path,
};
use tokio::time::sleep;

use super::{Bucket, Config};
use crate::{
    Client, backend::CallContext, clock::Clock, error::ErrorKind, random::Random, terms::UnlessBusy,
};

/// A provider that counts, and may have a fault.
#[derive(Debug, Default)]
struct Provider {
    objects: InMemory,
    fault: Fault,
    reads: AtomicU64,
    writes: AtomicU64,
    /// The HTTP status of each coming request, last first, and whether a write is applied anyway.
    script: Mutex<Vec<(u16, bool)>>,
    /// For each object, a timer that runs for a second after its last write.
    written: Mutex<HashMap<Path, tokio::task::JoinHandle<()>>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fault {
    #[default]
    None,
    /// Writes whatever the condition.
    IgnoresAll,
    /// Knows `If-None-Match` alone.
    IgnoresMatch,
    /// Looks at the condition, and writes a moment later.
    Races,
    /// Never finds a condition met.
    RefusesAll,
    /// The same for the first two that come at once.
    RefusesAtFirst,
    /// Allows one write per second to an object.
    Throttles,
    /// Has no such bucket.
    Missing,
}

fn error(status: u16) -> object_store::Error {
    let (store, path) = ("S3", String::new());
    let source = format!("status code: {status}").into();
    match status {
        401 => object_store::Error::Unauthenticated { path, source },
        412 => object_store::Error::Precondition { path, source },
        _ => object_store::Error::Generic { store, source },
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a provider")
    }
}

#[async_trait]
impl ObjectStore for Provider {
    async fn put_opts(
        &self,
        at: &Path,
        body: PutPayload,
        mut options: PutOptions,
    ) -> Result<PutResult> {
        self.writes.fetch_add(1, Ordering::Relaxed);
        let is_update = matches!(options.mode, PutMode::Update(_));
        match self.fault {
            Fault::IgnoresAll => options.mode = PutMode::Overwrite,
            Fault::IgnoresMatch if is_update => options.mode = PutMode::Overwrite,
            Fault::RefusesAll if is_update => options.mode = PutMode::Create,
            Fault::RefusesAtFirst if is_update && self.writes.load(Ordering::Relaxed) <= 3 => {
                options.mode = PutMode::Create;
            }
            Fault::Throttles => {
                if self
                    .written
                    .lock()
                    .unwrap()
                    .get(at)
                    .is_some_and(|it| !it.is_finished())
                {
                    return Err(error(429));
                }
                let written = self.objects.put_opts(at, body, options).await?;
                let timer = tokio::spawn(sleep(Duration::from_secs(1)));
                self.written.lock().unwrap().insert(at.clone(), timer);
                return Ok(written);
            }
            Fault::Missing => {
                let (path, source) = (at.to_string(), "NoSuchBucket".into());
                return Err(object_store::Error::NotFound { path, source });
            }
            Fault::Races => {
                let now = self.objects.get_opts(at, GetOptions::default()).await;
                let now = now.ok().and_then(|it| it.meta.e_tag);
                let is_met = match &options.mode {
                    PutMode::Update(seen) => seen.e_tag == now,
                    _ => now.is_none(),
                };
                tokio::task::yield_now().await;
                if is_met {
                    options.mode = PutMode::Overwrite;
                }
            }
            _ => {}
        }
        let next = self.script.lock().unwrap().pop();
        if let Some((status @ 400.., is_applied)) = next {
            if is_applied {
                self.objects.put_opts(at, body, options).await?;
            }
            return Err(error(status));
        }
        self.objects.put_opts(at, body, options).await
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> Result<GetResult> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let next = self.script.lock().unwrap().pop();
        if let Some((status @ (400 | 401 | 500..), _)) = next {
            return Err(error(status));
        }
        self.objects.get_opts(at, options).await
    }

    async fn put_multipart_opts(
        &self,
        at: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(at, options).await
    }

    fn delete_stream(
        &self,
        objects: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(objects)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    /// As at S3 for marks of folders, which come again behind themselves.
    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (text, last) = offset.as_ref().split_at(offset.as_ref().len() - 1);
        let before = char::from(last.as_bytes()[0] - 1);
        let before = Path::parse(format!("{text}{before}zzz")).unwrap();
        self.objects.list_with_offset(prefix, &before)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}

impl Provider {
    fn with(fault: Fault) -> Arc<Self> {
        Arc::new(Self {
            fault,
            ..Self::default()
        })
    }

    /// How many reads and writes there were since this was asked last.
    fn counted(&self) -> (u64, u64) {
        let count = |number: &AtomicU64| number.swap(0, Ordering::Relaxed);
        (count(&self.reads), count(&self.writes))
    }
}

/// A client with the default settings, as another process would be.
async fn client(provider: &Arc<Provider>, clock: &Clock, seed: u64) -> Client {
    let config = Config::from_store(Arc::clone(provider) as _, "locks").unwrap();
    let config = config
        .with_clock(clock.clone())
        .with_random(Random::seeded(seed))
        .with_machine(&format!("machine-{seed}"));
    let store = Bucket::connect(config).await.unwrap();
    let random = Random::seeded(seed);
    Client::builder().random(random).build(store).unwrap()
}

/// The numbers on the page of the bucket store.
#[tokio::test(start_paused = true)]
async fn an_hour_of_holding_and_of_waiting_costs_so_many_requests() {
    let (provider, clock) = (Provider::with(Fault::None), Clock::virtual_time());
    let holder = client(&provider, &clock, 1).await;
    assert_eq!(provider.counted(), (2, 6), "the first client of a folder");
    let waiter = client(&provider, &clock, 2).await;
    assert_eq!(provider.counted(), (1, 2), "each later one");

    let lock = holder.lock("a");
    let guard = lock.acquire().await.unwrap();
    guard.release().await.unwrap();
    assert_eq!(provider.counted(), (1, 2), "to acquire and to release");

    let hour = Duration::from_secs(3600);
    let guard = lock.acquire().await.unwrap();
    provider.counted();
    sleep(hour).await;
    let (reads, renewals) = provider.counted();
    eprintln!("holding: {reads} reads, {renewals} writes");
    assert_eq!(reads, 0);
    assert!((170..=200).contains(&renewals), "{renewals}");

    let lock = waiter.lock("a").with_wait(Duration::MAX);
    let waits = tokio::spawn(async move { lock.acquire().await.unwrap() });
    sleep(hour).await;
    let (reads, writes) = provider.counted();
    eprintln!("with a waiter: {reads} reads, {writes} writes");
    assert!((1200..=1600).contains(&reads), "{reads}");
    assert!((100..=140).contains(&(writes - renewals)), "{writes}");
    guard.release().await.unwrap();
    waits.await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_ignores_conditions_is_refused_by_name() {
    for (fault, word) in [
        (Fault::IgnoresAll, "ignores write preconditions"),
        (Fault::IgnoresMatch, "ignores write preconditions"),
        (Fault::Races, "ignores write preconditions"),
        (Fault::RefusesAll, "rejects valid conditional writes"),
    ] {
        let provider = Provider::with(fault);
        // Also by those who come later.
        for _ in 0..2 {
            let config = Config::from_store(Arc::clone(&provider) as _, "locks").unwrap();
            let error = Bucket::connect(config).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{fault:?}");
            let said = error.to_string();
            assert!(
                said.contains("a provider/locks: cannot store locks"),
                "{said}"
            );
            assert!(said.contains(word), "{fault:?}: {said}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_provider_that_refuses_once_is_asked_again() {
    let provider = Provider::with(Fault::RefusesAtFirst);
    client(&provider, &Clock::virtual_time(), 1).await;
    assert!(provider.counted().1 > 6, "nothing was refused");
}

/// A bucket that has passed is copied to a provider that would not.
#[tokio::test(start_paused = true)]
async fn a_provider_is_looked_at_by_each_client() {
    let mut provider = Provider::default();
    let passed = Provider::with(Fault::None);
    client(&passed, &Clock::virtual_time(), 1).await;
    provider.objects = passed.objects.fork();
    provider.fault = Fault::IgnoresMatch;
    let config = Config::from_store(Arc::new(provider), "locks").unwrap();
    let error = Bucket::connect(config).await.unwrap_err();
    assert!(error.to_string().contains("ignores"), "{error}");
}

/// A listing ends, and shows the locks, whatever else is in the folder.
#[tokio::test(start_paused = true)]
async fn objects_of_others_do_not_disturb_a_listing() {
    let provider = Provider::with(Fault::None);
    let client = client(&provider, &Clock::virtual_time(), 1).await;
    let guard = client.lock("a").acquire().await.unwrap();
    // Whole pages of free names and of foreign objects come first.
    for at in 0..600 {
        drop(client.lock(format!("0-{at}")).acquire().await.unwrap());
    }
    sleep(Duration::from_secs(1)).await;
    let foreign = (0..600).map(|at| format!("locks/1-{at}"));
    for name in foreign.chain(["locks/readme.txt", "locks/z"].map(String::from)) {
        let (name, text) = (Path::from(name), PutPayload::from("nobody's lock"));
        let write = provider.put_opts(&name, text, PutOptions::default());
        write.await.unwrap();
    }
    let listed = client.list("").await.unwrap();
    let names: Vec<&str> = listed.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["a"]);
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_clients_connect_at_one_write_per_second() {
    for stagger in [0, 30, 170, 400, 900] {
        let (provider, clock) = (Provider::with(Fault::Throttles), Clock::virtual_time());
        let mut clients = tokio::task::JoinSet::new();
        for seed in 0..5 {
            let (provider, clock) = (Arc::clone(&provider), clock.clone());
            clients.spawn(async move { client(&provider, &clock, seed).await });
            sleep(Duration::from_millis(stagger)).await;
        }
        clients.join_all().await;
        sleep(Duration::from_secs(2)).await;
        provider.counted();
        let later = client(&provider, &clock, 5).await;
        assert_eq!(provider.counted(), (1, 2), "the result was recorded");
        for _ in 0..2 {
            let guard = later.lock("a").try_acquire().await.unwrap();
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn any_three_faults_in_a_row_give_no_false_answer_and_leave_nothing() {
    let mut all = vec![(200, true), (400, false), (412, false), (503, false)];
    all.extend([412, 500, 503].map(|it| (it, true)));
    let (provider, clock) = (Provider::with(Fault::None), Clock::virtual_time());
    let (own, witness) = tokio::join!(client(&provider, &clock, 1), client(&provider, &clock, 2));
    for case in 0..7 * 7 * 7 * 2 {
        let mut script = vec![all[case % 7], all[case / 7 % 7], all[case / 49 % 7]];
        script.extend((case >= 343).then_some(all[0]));
        let (name, lock) = (format!("{case}-"), own.lock(format!("{case}-")));
        let inject = || provider.script.lock().unwrap().clone_from(&script);
        let holder = async || {
            provider.script.lock().unwrap().clear();
            witness.inspect(&name).await.unwrap().holders.pop()
        };
        inject();
        let guard = lock.try_acquire().await.unless_busy().map(Option::unwrap);
        assert!(holder().await.is_some() || guard.is_err(), "{script:?}");
        drop(guard);
        sleep(Duration::from_secs(10)).await;
        let guard = lock.try_acquire().await.unless_busy().unwrap();
        let guard = guard.unwrap_or_else(|| panic!("something is left: {script:?}"));
        inject();
        let _ = guard.extend(Duration::from_secs(600)).await;
        let stored = holder().await.unwrap().remaining.unwrap();
        assert!(guard.remaining() <= stored, "{script:?}");
        inject();
        assert!(!own.list(&name).await.is_ok_and(|it| it.is_empty()));
        inject();
        match (guard.release().await, holder().await) {
            (Ok(()), holder) => assert_eq!(holder, None, "{script:?}"),
            (Err(error), _) if error.kind() == ErrorKind::Invalid => continue,
            (Err(error), _) => assert_ne!(error.kind(), ErrorKind::Lost, "{script:?}"),
        }
        sleep(Duration::from_secs(10)).await;
        assert_eq!(holder().await, None, "{script:?}");
    }
}

/// A write that was answered with 503 may still be applied.
#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_stays_unknown_through_retries() {
    use crate::backend::{
        Sent,
        register::{Change, Register},
    };
    for (statuses, sent) in [
        (&[503, 412][..], Sent::Maybe),
        (&[503, 412, 200, 400], Sent::Maybe),
        (&[503, 400], Sent::Maybe),
        (&[408], Sent::Maybe),
        (&[409], Sent::Maybe),
        (&[412], Sent::No),
        (&[412, 200, 400], Sent::No),
        (&[412, 500], Sent::Maybe),
    ] {
        let provider = Provider::with(Fault::None);
        let script = statuses.iter().chain(&[412; 12]).map(|it| (*it, false));
        provider.script.lock().unwrap().extend(script.rev());
        let config = Config::from_store(provider, "locks").unwrap();
        let objects = super::objects::Objects::new(config.with_clock(Clock::virtual_time()));
        let change = Change {
            key: "a",
            seen: None,
            text: "held",
            is_free: false,
            last_token: 1,
            notifications: &[],
        };
        let failure = objects
            .write(CallContext::NORMAL, &[change])
            .await
            .unwrap_err();
        assert_eq!(failure.sent(), sent, "{statuses:?}");
    }
}

#[cfg(feature = "fence-object-store")]
#[tokio::test]
async fn a_fence_in_a_missing_bucket_fails_at_the_first_write() {
    use crate::fence::{Fence, object_store::Objects};
    let provider = Provider::with(Fault::Missing);
    let fence = Objects::new(Arc::clone(&provider) as _);
    let error = fence
        .claim("a", crate::FencingToken::MAX)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("no such bucket"), "{error}");
    assert_eq!(provider.counted().1, 1);
}

/// The first write of the release is applied but answered with 503, and its retry conflicts.
#[tokio::test(start_paused = true)]
async fn a_release_whose_retry_meets_the_next_holder_is_no_loss() {
    let (provider, clock) = (Provider::with(Fault::None), Clock::virtual_time());
    let (own, next) = tokio::join!(client(&provider, &clock, 1), client(&provider, &clock, 2));
    let guard = own.lock("a").acquire().await.unwrap();
    provider.script.lock().unwrap().push((503, true));
    let follow = async {
        sleep(Duration::from_millis(1)).await;
        next.lock("a").try_acquire().await.unless_busy().unwrap()
    };
    let (released, next) = tokio::join!(guard.release(), follow);
    assert!(released.is_ok() && next.is_some(), "{released:?}");
}

#[tokio::test(start_paused = true)]
async fn an_observer_whose_credentials_are_refused_backs_off() {
    let (provider, clock) = (Provider::with(Fault::None), Clock::virtual_time());
    let client = client(&provider, &clock, 1).await;
    *provider.script.lock().unwrap() = vec![(401, false); 1000];
    provider.counted();
    let mut leaders = client.election("a").observe();
    let next = std::future::poll_fn(|it| {
        futures_core::Stream::poll_next(std::pin::Pin::new(&mut leaders), it)
    });
    assert!(clock.within(Duration::from_secs(180), next).await.is_none());
    let (reads, _) = provider.counted();
    assert!((5..10).contains(&reads), "{reads}");
    provider.script.lock().unwrap().clear();
    assert!(client.inspect("a").await.unwrap().is_free());
}
