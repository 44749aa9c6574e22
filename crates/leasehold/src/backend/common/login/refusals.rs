//! Backs off after refused logins.
//!
//! Servers and poolers block an account or an address after about ten refusals, and the rest of the
//! application with it. So only a holder, which has a lease to lose, retries at the rate of an outage.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::sync::OwnedMutexGuard;

use super::{fetcher::Call, password::Credentials};
use crate::{
    backend::{Failure, common::clients::activity::Activity},
    error::ErrorKind,
    sync::Mutex,
};

/// The pauses in seconds after refusals in a row. Waiters insist on a last attempt after 30 s, which
/// is then the fifth.
const PAUSES: [u64; 6] = [1, 3, 7, 25, 45, 60];

/// At most this many refusals fall into a [`WINDOW`], one more for a changed password, and one for
/// the last attempt of the waiters. The pauses alone would allow more after concurrent logins.
const LIMIT: usize = 7;
const WINDOW: Duration = Duration::from_secs(181);

/// How often even a holder tries a refused password while its source is still running. Waiting calls
/// retry meanwhile, and each of them would cost a refusal.
const OUTDATED_PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(in crate::backend::common) struct Refusals {
    /// The servers that have refused the last login, by address.
    streaks: Mutex<BTreeMap<String, Streak>>,
    fallback: Mutex<Fallback>,
}

/// The last password that was used because its source had not responded yet.
#[derive(Default)]
struct Fallback {
    /// Its [`digest`].
    password: u64,
    /// The call that may replace it.
    call: Option<Call<Credentials>>,
    /// It stays until a login succeeds. Otherwise each retry would start another call, and a slow
    /// source's wrong password would never be reported.
    was_refused: bool,
}

/// The refusals since the last successful login.
struct Streak {
    failure: Failure,
    /// How many have lengthened the pause. The attempts that new calls get do not.
    steps: usize,
    /// When the last [`LIMIT`] ones happened.
    times: VecDeque<Instant>,
    /// The [`digest`] of the last password.
    password: u64,
    /// A changed password has skipped a pause.
    has_skipped: bool,
    /// How many calls had begun before the last attempt.
    calls: u64,
    /// Attempts take turns, and share their outcome.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The permission to log in once. Dropping it records nothing.
pub(crate) struct Login<'a> {
    activity: &'a Activity,
    server: &'a str,
    calls: u64,
    skips: bool,
    turn: Option<OwnedMutexGuard<()>>,
}

impl Activity {
    /// Allows a login at `server`, or fails with its last refusal. `password` is awaited only to see
    /// whether it has changed.
    pub(crate) async fn admit_login<'a>(
        &'a self,
        server: &'a str,
        password: impl Future<Output = Option<String>> + Send,
    ) -> Result<Login<'a>, Failure> {
        self.admit_login_for(u64::MAX, server, password).await
    }

    /// The same for a login that serves only the first so many calls. Its password
    /// may be older than the later ones, so it must not use up their attempt.
    pub(crate) async fn admit_login_for<'a>(
        &'a self,
        calls: u64,
        server: &'a str,
        password: impl Future<Output = Option<String>> + Send,
    ) -> Result<Login<'a>, Failure> {
        let calls = || self.clients().calls().min(calls);
        let admit = |skips, turn| Login {
            activity: self,
            server,
            calls: calls(),
            skips,
            turn,
        };
        let last = self.streak(server, |it| (it.failure.clone(), it.password, it.times[0]));
        if let Some((failure, refused, at)) = last
            && self.now() - at < OUTDATED_PAUSE
            && self.refusals().fallback().is_being_replaced(refused)
        {
            return Err(self.refusals().excuse(refused, failure));
        }
        let turn = self.streak(server, |it| Arc::clone(&it.turn));
        let Some(turn) = turn.filter(|_| !self.is_holding()) else {
            return Ok(admit(false, None));
        };
        let turn = Some(turn.lock_owned().await);
        let pause = || {
            let is_due = |it: &Streak| calls() > it.calls || self.now() >= it.next_attempt();
            let pause = |it: &Streak| (it.failure.clone(), it.password, it.has_skipped);
            self.streak(server, |it| (!is_due(it)).then(|| pause(it)))?
        };
        let current = match pause() {
            Some((.., false)) => Box::pin(password).await,
            _ => None,
        };
        // A call may have begun meanwhile.
        match (pause(), current) {
            (None, _) => Ok(admit(false, turn)),
            (Some((_, refused, _)), Some(current)) if digest(&current) != refused => {
                Ok(admit(true, turn))
            }
            (Some((failure, refused, _)), _) => Err(self.refusals().excuse(refused, failure)),
        }
    }

    /// Turns the refusal of an outdated `password` into an outage, so that waiting calls retry. It is
    /// outdated if it stood in for a call of its source that is still running, or has returned another.
    pub(crate) fn excuse(&self, password: &str, failure: Failure) -> Failure {
        self.refusals().excuse(digest(password), failure)
    }

    /// Notes that a login uses `password`, possibly in place of the result of a `pending` call.
    pub(super) fn note_password(&self, password: &str, pending: Option<Call<Credentials>>) {
        let mut fallback = self.refusals().fallback();
        let password = digest(password);
        match pending {
            Some(_) if fallback.was_refused => {}
            None if fallback.password != password => {}
            call => (fallback.password, fallback.call) = (password, call),
        }
    }

    fn streak<T>(&self, server: &str, read: impl FnOnce(&Streak) -> T) -> Option<T> {
        self.refusals().lock().get(server).map(read)
    }
}

impl Login<'_> {
    /// Whether this is one of the few attempts that are allowed after a refusal.
    pub(crate) const fn is_retry(&self) -> bool {
        self.turn.is_some()
    }

    /// Records the `failure` of a login with `password`, or its success. An outage changes nothing.
    pub(crate) fn finish(self, password: &str, failure: Option<&Failure>) {
        let mut streaks = self.activity.refusals().lock();
        let Some(failure) = failure else {
            streaks.remove(self.server);
            self.activity.refusals().fallback().was_refused = false;
            return;
        };
        if failure.kind() != ErrorKind::Denied {
            return;
        }
        let streak = streaks.entry(self.server.into()).or_insert_with(|| Streak {
            failure: failure.clone(),
            steps: 0,
            times: VecDeque::new(),
            password: 0,
            has_skipped: false,
            calls: 0,
            turn: Arc::default(),
        });
        streak.times.truncate(LIMIT - 1);
        streak.times.push_front(self.activity.now());
        (streak.failure, streak.password) = (failure.clone(), digest(password));
        streak.steps += usize::from(!self.is_retry() || self.calls <= streak.calls);
        streak.has_skipped |= self.skips;
        streak.calls = streak.calls.max(self.calls);
        drop(streaks);
    }
}

impl Fallback {
    fn is_being_replaced(&self, password: u64) -> bool {
        self.password == password && self.call.as_ref().is_some_and(Call::is_running)
    }
}

impl Streak {
    fn next_attempt(&self) -> Instant {
        let pause = PAUSES[self.steps.clamp(1, PAUSES.len()) - 1];
        let next = self.times[0].after(Duration::from_secs(pause));
        let oldest = self.times.get(LIMIT - 1);
        oldest.map_or(next, |it| next.max(it.after(WINDOW)))
    }
}

impl Refusals {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Streak>> {
        self.streaks.lock()
    }

    fn fallback(&self) -> MutexGuard<'_, Fallback> {
        self.fallback.lock()
    }

    fn excuse(&self, password: u64, failure: Failure) -> Failure {
        let mut fallback = self.fallback();
        if failure.kind() != ErrorKind::Denied || fallback.password != password {
            return failure;
        }
        fallback.was_refused = true;
        let is_outdated = |call: &Call<Credentials>| {
            call.is_running()
                || call
                    .value()
                    .is_some_and(|it| digest(&it.password) != password)
        };
        if !fallback.call.as_ref().is_some_and(is_outdated) {
            return failure;
        }
        let message =
            format!("the previous password was refused before its source responded: {failure}");
        Failure::unavailable(message)
            .with_hint("retry, or give the call a wait timeout")
            .with_source(failure)
    }
}

fn digest(password: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    password.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::time::sleep;

    use super::*;
    use crate::backend::Demand;
    use crate::{
        backend::{
            Sent,
            common::{clients::activity::tests::reporting, login::fetcher::Fetcher},
        },
        clock::Clock,
    };

    fn refusal() -> Failure {
        Failure::new(ErrorKind::Denied, Sent::No, "wrong password")
    }

    async fn admit<'a>(activity: &'a Activity, password: &str) -> Result<Login<'a>, Failure> {
        activity
            .admit_login("a", ready(Some(password.into())))
            .await
    }

    /// Whether a login with `password` reaches the server, which refuses it.
    async fn is_sent(activity: &Activity, password: &str) -> bool {
        let login = admit(activity, password).await;
        login
            .map(|it| it.finish(password, Some(&refusal())))
            .is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_is_refused_fewer_than_ten_times_in_any_three_minutes() {
        for (concurrent, changes_from) in [(1, 0), (8, 0), (1, 30), (8, 179), (3, 400), (1, 9999)] {
            let (activity, _demand, _) = reporting(Demand::Pending);
            let mut first = Vec::new();
            let mut seconds = vec![0; concurrent];
            for _ in 0..concurrent {
                first.push(admit(&activity, "0").await.unwrap());
            }
            (first.into_iter()).for_each(|it| it.finish("0", Some(&refusal())));
            for second in 1..1000_u32 {
                sleep(Duration::from_secs(1)).await;
                if is_sent(&activity, &second.saturating_sub(changes_from).to_string()).await {
                    seconds.push(second);
                }
            }
            assert!(seconds.len() > 15, "it gave up: {seconds:?}");
            let is_sparse = seconds.windows(10).all(|it| it[9] - it[0] > 180);
            assert!(is_sparse, "{seconds:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_attempt_of_the_waiters_keeps_that_bound() {
        for concurrent in 1..=LIMIT {
            for changes_at in [0, 28, 100] {
                let (activity, _demand, client) = reporting(Demand::Pending);
                let mut first = Vec::new();
                let mut refused = concurrent;
                for _ in 0..concurrent {
                    first.push(admit(&activity, "old").await.unwrap());
                }
                (first.into_iter()).for_each(|it| it.finish("old", Some(&refusal())));
                for second in 1..=180 {
                    sleep(Duration::from_secs(1)).await;
                    (second == 30).then(|| client.count_call());
                    let password = if second > changes_at { "new" } else { "old" };
                    refused += usize::from(is_sent(&activity, password).await);
                }
                assert!(refused < 10, "{refused} after {concurrent} at once");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_password_skips_one_pause_and_each_call_gets_an_attempt() {
        let (activity, demand, client) = reporting(Demand::Pending);
        assert!(is_sent(&activity, "old").await && !is_sent(&activity, "old").await);
        assert!(is_sent(&activity, "new").await && !is_sent(&activity, "newer").await);
        for _ in 0..20 {
            client.count_call();
            assert!(is_sent(&activity, "new").await && !is_sent(&activity, "new").await);
        }
        assert!(activity.admit_login("b", ready(None)).await.is_ok());

        *demand.lock().unwrap() = Demand::Holding;
        assert!(is_sent(&activity, "new").await);
        admit(&activity, "new").await.unwrap().finish("new", None);
        *demand.lock().unwrap() = Demand::Pending;
        assert!(is_sent(&activity, "new").await);
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_login_leaves_a_new_call_its_attempt() {
        let (activity, _demand, client) = reporting(Demand::Pending);
        assert!(is_sent(&activity, "same").await);
        let earlier = activity.admit_login_for(activity.clients().calls(), "a", ready(None));
        client.count_call();
        assert!(earlier.await.is_err());
        assert!(is_sent(&activity, "same").await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_holder_rarely_repeats_a_refused_password_while_its_source_is_running() {
        let (activity, _demand, _) = reporting(Demand::Holding);
        let source = Fetcher::new("the source".into(), Clock::virtual_time());
        let call = source.call(WINDOW, async || {
            sleep(Duration::from_millis(5050)).await;
            Ok(String::from("new").into())
        });
        activity.note_password("old", Some(call));
        let mut refused = 0;
        for _ in 0..51 {
            refused += usize::from(is_sent(&activity, "old").await);
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(refused, 3);
        assert!(admit(&activity, "new").await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_calls_share_a_successful_attempt() {
        let (activity, _demand, client) = reporting(Demand::Pending);
        assert!(is_sent(&activity, "same").await);
        client.count_call();
        let first = admit(&activity, "same").await.unwrap();
        let succeeds = async {
            sleep(Duration::from_millis(10)).await;
            first.finish("same", None);
        };
        assert!(tokio::join!(admit(&activity, "same"), succeeds).0.is_ok());
    }
}
