//! What logs tell to somebody who does not know the code.

use std::{
    io::{self, Write},
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use tracing::{Dispatch, Instrument, level_filters::LevelFilter, subscriber::DefaultGuard};

use super::{
    client,
    shaky::{Call, InjectedFault, Shaky},
};
use crate::{Client, ErrorKind, Renew, backend::memory::Memory};

/// While there is a single listener, `tracing` asks about a new line in whichever thread comes by
/// it first, and remembers for all threads that nobody wants it there. With two it asks both.
static SECOND: LazyLock<Dispatch> = LazyLock::new(|| {
    let nowhere = tracing_subscriber::fmt().with_writer(io::sink);
    Dispatch::new(nowhere.finish())
});

#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// What this thread logs from here on, until the guard is dropped.
    pub(super) fn listen(level: LevelFilter) -> (Self, DefaultGuard) {
        LazyLock::force(&SECOND);
        let log = Self::default();
        let sink = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .without_time()
            .with_writer(move || sink.clone())
            .finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    /// To be called once something was logged: a line that another thread came by for the first
    /// time in the moment in which this one began to listen may count as one that nobody wants.
    fn settle() {
        tracing::callsite::rebuild_interest_cache();
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8(self.0.lock().expect("no panic").clone()).expect("text")
    }

    /// The line that says `what`.
    fn line(&self, what: &str) -> String {
        let text = self.text();
        let line = text.lines().find(|line| line.contains(what));
        line.unwrap_or_else(|| panic!("nothing says {what}:\n{text}"))
            .to_owned()
    }
}

impl Write for Log {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic").extend_from_slice(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_unconfirmed_or_of_unknown_outcome_is_logged() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let store = Shaky::new(&Memory::new());
    let client = Client::new(store.clone()).expect("a runtime is there");
    tracing::warn!("listening");
    Log::settle();
    store.plan(Call::Release, InjectedFault::Cut);
    client
        .lock("cut")
        .run(async |_| ())
        .await
        .expect("released");
    assert!(log.line("outcome is unknown").contains("name=cut"));
    store.break_off("job");
    let lock = client.lock("job").with_min_hold(Duration::from_secs(900));
    lock.run(async |_| ()).await.expect("the work is done");
    assert!(log.line("not confirmed").contains("for about 900s"));
}

#[tokio::test(start_paused = true)]
async fn a_late_lock_is_explained_in_the_caller_s_span() {
    let (log, _listens) = Log::listen(LevelFilter::DEBUG);
    let memory = Memory::new();
    let deploy = client(&memory).lock("job").with_label("deploy");
    let guard = deploy.acquire().await.expect("free");
    Log::settle();
    let request = tracing::info_span!("request", id = 7);
    let waiter = client(&memory).lock("job");
    let waiter = tokio::spawn(async move { waiter.acquire().await }.instrument(request));
    tokio::time::sleep(Duration::from_secs(25)).await;
    guard.release().await.expect("held");
    let next = waiter.await.expect("no panic").expect("its turn");
    next.release().await.expect("held");

    let waiting = log.line(r#"request{id=7}:lock{name=job}: leasehold: waiting holder=process"#);
    assert!(
        waiting.contains("(deploy) ahead=0 waited_ms=0"),
        "{waiting}"
    );
    let warning = log.line("still waiting");
    assert!(
        warning.starts_with(" WARN") && warning.contains("(deploy)"),
        "{warning}"
    );
    assert_eq!(log.text().matches("still waiting").count(), 1);
    let acquired = log.line("request{id=7}:lock{name=job fencing_token=");
    assert!(acquired.contains("acquired waited_ms=25"), "{acquired}");
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_itself_is_told_so() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let lock = client(&Memory::new()).lock("job");
    let _guard = lock.acquire().await.expect("free");
    Log::settle();
    let again = lock.with_wait(Duration::from_secs(20)).acquire().await;
    let error = again.expect_err("held by the same task");
    assert_eq!(error.kind(), ErrorKind::Busy);
    let me = format!("process {}", std::process::id());
    assert!(error.to_string().contains(&me), "{error}");
    let hint = error.hint().expect("a hint");
    assert!(hint.contains("locks are not reentrant"), "{hint}");
    let warning = log.line("a nested acquire");
    assert!(
        warning.contains("lock{name=job}") && warning.contains(&me),
        "{warning}"
    );
    assert!(warning.contains("thread pool"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn a_moving_queue_is_logged_once_per_name_and_not_as_a_deadlock() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let client = client(&Memory::new());
    let mut tasks = tokio::task::JoinSet::new();
    for name in ["a", "b"].repeat(40) {
        let lock = client.lock(name).with_wait(Duration::from_secs(30));
        tasks.spawn(async move {
            let guard = lock.acquire().await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            guard.release().await
        });
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    Log::settle();
    let error = tasks.join_all().await.into_iter().find_map(Result::err);
    let error = error.expect("the last ones time out");
    assert!(error.hint().expect("a hint").starts_with("wait longer"));
    log.line("lock{name=a}: leasehold: still waiting holder=");
    log.line("lock{name=b}: leasehold: still waiting holder=");
    assert_eq!(log.text().matches("still waiting").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_an_unavailable_store_is_explained() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let memory = Memory::new();
    memory.unavailable(true);
    let lock = client(&memory)
        .lock("job")
        .with_wait(Duration::from_secs(150));
    let waiter = tokio::spawn(async move { tokio::join!(lock.acquire(), lock.acquire()).0 });
    tokio::time::sleep(Duration::from_secs(5)).await;
    Log::settle();
    waiter.await.expect("no panic").expect_err("unavailable");
    log.line("still waiting error=");
    assert_eq!(log.text().matches("still waiting").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_an_expiry_that_was_not_asked_for_is_an_error() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let client = client(&Memory::new());
    let capped = Renew::AtMost(Duration::from_secs(5));
    for (name, renew) in [("capped", capped), ("unrenewed", Renew::Never)] {
        let lock = client.lock(name).with_renew(renew);
        let guard = lock.acquire().await.expect("free");
        Log::settle();
        guard.lost_signal().cancelled().await;
    }
    assert!(log.line("lost").contains("capped"));
    log.line("reason=its maximum hold is over");
    assert!(!log.text().contains("unrenewed"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn the_watchdog_does_not_look_at_unrenewed_leases_before_they_expire() {
    let client = client(&Memory::new());
    let mut guards = Vec::new();
    for name in ["first", "second"] {
        let lock = client.lock(name).with_renew(Renew::Never);
        guards.push(lock.acquire().await.expect("free"));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let due = client.driver().shared.schedule.due(guards[0].deadline());
    assert_eq!(due.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_fails_is_logged_in_the_span_of_its_lock() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let _other = client.lock("other").acquire().await.expect("free");
    let guard = client.lock("job").acquire().await.expect("free");
    Log::settle();
    shaky.memory.unavailable(true);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let span = format!("lock{{name=job fencing_token={}}}", guard.fencing_token());
    let line = log.line(&span);
    assert!(line.contains("renewal failing error="), "{line}");
}

/// A store that hangs between the work and the release: the work is done, and says so soon.
#[tokio::test(start_paused = true)]
async fn finished_work_does_not_wait_for_a_store_that_hangs() {
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let clock = client.clock();
    let begun = clock.now();
    shaky.plan(Call::Release, InjectedFault::Swallowed);
    let work = client.lock("job").run(async |_| 7).await;
    assert_eq!(work.expect("done"), 7);
    assert!(clock.now() - begun <= Duration::from_secs(1));
    // The release goes on by itself.
    client.driver().shared.pending.idle().await;
    assert!(client.inspect("job").await.expect("answered").is_free());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_came_too_late_is_told() {
    let (log, _listens) = Log::listen(LevelFilter::WARN);
    let shaky = Shaky::new(&Memory::new());
    let client = Client::new(shaky.clone()).expect("a runtime is there");
    let lock = client.lock("job").with_ttl(Duration::from_millis(100));
    for _ in 0..2 {
        shaky.plan(
            Call::Acquire,
            InjectedFault::Late(Duration::from_millis(150)),
        );
        let guard = lock.acquire().await.expect("at the second try");
        guard.release().await.expect("held");
        Log::settle();
    }
    log.line("granted too late");
}

/// The warning about this schedule is logged just before the guard is delivered.
#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn a_cron_run_does_not_start_after_a_logger_has_blocked_beyond_its_lease() {
    LazyLock::force(&SECOND);
    let client = client(&Memory::new());
    let clock = client.clock().clone();
    let blocked = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(move || {
            clock.leap(Duration::from_secs(60));
            io::sink()
        });
    let _listening = tracing::subscriber::set_default(blocked.finish());
    let leap_day = crate::Cron::new("7 7 29 2 *", "UTC").unwrap();
    let job = client.lock("job").cron(leap_day).with_record(true);
    assert_eq!(job.call_now().await.unwrap_err().kind(), ErrorKind::Lost);
}
