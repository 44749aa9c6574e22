//! Network conditions that must cost no lock: the same rows on every networked store.
//!
//! In each row a holder keeps its lock, and a waiter follows its release. Clients have the default
//! timeouts unless the row sets others.

#![allow(clippy::large_futures, clippy::future_not_send)]

use std::time::Duration;

use leasehold::{Client, ErrorKind, Guard, backend::health::Verdict};
use leasehold_testkit::{progress::Stopwatch, proxy::Proxy};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{sleep, timeout},
};

use self::deployment::Deployment;
use crate::common::{SOON, connect, connect_with_defaults, enqueue, logged, until};

mod deployment;

const SHORT_TTL: Duration = Duration::from_secs(9);
/// Outlasts a restart, and any wait for a hand-off, so that expiry does not hide a failed release.
const LONG_TTL: Duration = Duration::from_secs(60);
/// About a second, with a margin for a busy machine. It is well below the default timeouts.
const BRIEF: Duration = Duration::from_millis(3500);

/// Runs each row on the deployments that have a capability, by default on all networked ones.
///
/// A row that begins with `driver` tests logic that the stores share. The slow set runs it on one
/// store of each algorithm, and the soak set on the others.
macro_rules! table {
    (driver $($row:ident)+) => {$(table!(driver $row: network);)+};
    ($($row:ident)+) => {$(table!($row: network);)+};
    (driver $row:ident: $capability:ident $(, except $($except:tt)+)?) => {
        table!(@$capability [ignore = "soak"] $row $capability $($($except)+)?);
    };
    ($row:ident: $capability:ident $(, except $($except:tt)+)?) => {
        table!(@$capability [ignore = "slow"] $row $capability $($($except)+)?);
    };
    (@swap $($row:tt)+) => { table!(@tests [] $($row)+); };
    (@quorum $($row:tt)+) => { table!(@tests [] $($row)+); };
    (@tests [$($also:tt)*] [$mark:meta] $row:ident $capability:ident $($except:tt)*) => {
        leasehold_testkit::on_deployments! {
            #[$mark]
            $row: $capability => |kind| deployment::run(deployment::start(kind), $row);
            slow: etcd postgres redis redlock;
            except: $($except)*;
            $($also)*
        }
    };
    (@$with_zookeeper:ident $mark:tt $row:ident $($rest:tt)+) => {
        table!(
            @tests [also: zookeeper_plain => deployment::run(deployment::zookeeper_plain(), $row);]
            $mark $row $($rest)+
        );
    };
}

mod hand_off;
mod idle;
mod lockstep;
mod logins;
mod names;
mod progress;
mod reconnects;
mod slow_logins;

table!(silent_connection silent_host restarted_server);
table!(driver slow_replies distant_server slow_doctor);

mod registers;

/// Replies take 3 s. Renewals need no setting, and other calls work with longer timeouts.
async fn slow_replies(store: Deployment) {
    let (holder, waiter) = (connect(&store.url).await, connect(&store.url).await);
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", LONG_TTL / 2).await;
    store.each_proxy(|it| it.delay(Duration::from_millis(1500)));
    let hand_off = async {
        let queue = Queue::form(&holder, &waiter).await;
        queue.advance(LONG_TTL / 3).await;
    };
    tokio::join!(renewed(&kept), hand_off);
    kept.check().unwrap();
}

table!(driver replies_after_the_call_timeout: network, except bucket kubernetes mysql postgres
    => "a renewal can need two round trips, for which `replies_after_the_timeout` has a longer TTL");

/// Replies take 7 s. Other calls time out, and do not take the renewals' connection with them.
async fn replies_after_the_call_timeout(store: Deployment) {
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", LONG_TTL / 2).await;
    store.each_proxy(|it| it.delay(Duration::from_millis(3500)));
    for _ in 0..2 {
        client.inspect("kept").await.unwrap_err();
        renewed(&kept).await;
    }
}

table!(a_slow_reply_hides_no_loss);

/// The holder's replies are late, so a repeat of its release on a new connection passes them.
async fn a_slow_reply_hides_no_loss(store: Deployment) {
    let holder = connect_with_defaults(&store.url).await;
    let guard = hold(&holder, "job", LONG_TTL).await;
    let owner = holder.inspect("job").await.unwrap().holders.remove(0).value;
    store.each_proxy(|it| it.lag_replies(Duration::from_millis(1400)));
    let operator = connect(&store.url).await;
    assert!(operator.force_release("job", &owner).await.unwrap());
    let (released, warns) = release_logged(guard).await;
    // A session has one connection, so moving it discards the pending replies.
    let loses_reply = store.url.starts_with("zookeeper");
    match released {
        Ok(()) => assert!(warns && loses_reply, "warned: {warns}"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::Lost),
    }
}

table!(slow_replies_confirm_releases: network, except zookeeper zookeeper_plain
    => "a session has one connection, so moving it discards the pending replies");

/// There are enough releases for a store to batch them.
async fn slow_replies_confirm_releases(store: Deployment) {
    let (holder, mut guards) = (connect_with_defaults(&store.url).await, Vec::new());
    for name in 0..8 {
        guards.push(hold(&holder, &name.to_string(), LONG_TTL).await);
    }
    store.each_proxy(|it| it.lag_replies(Duration::from_millis(1400)));
    let releases = JoinSet::from_iter(guards.into_iter().map(release_logged));
    let outcomes = releases.join_all().await;
    let is_confirmed = |it: &_| matches!(it, (Ok(()), false));
    assert!(outcomes.iter().all(is_confirmed), "{outcomes:?}");
}

/// Also says whether the release warned of an unknown outcome.
async fn release_logged(guard: Guard) -> (leasehold::Result<()>, bool) {
    let (released, log) = logged(guard.release()).await;
    (released, log.contains("outcome is unknown"))
}

/// Open connections go silent, as when a firewall forgets them. New ones work.
async fn silent_connection(store: Deployment) {
    let holder = connect_with_defaults(&store.url).await;
    let kept = hold(&holder, "kept", SHORT_TTL).await;
    store.each_proxy(Proxy::lose_server);
    within(SHORT_TTL / 3 + BRIEF, "the renewal", renewed(&kept)).await;

    // The release must pass a pending renewal.
    renewed(&kept).await;
    store.each_proxy(Proxy::lose_server);
    sleep(SHORT_TTL / 3 + Duration::from_millis(300)).await;
    within(BRIEF, "the release", kept.release()).await.unwrap();

    let waiter = connect_with_defaults(&store.url).await;
    assert!(waiter.inspect("kept").await.unwrap().is_free());
    Queue::form(&holder, &waiter).await.advance(BRIEF).await;
}

/// Each host of the URL is silent in turn. A single host stands for a load balancer that sends one
/// new connection to a silent server.
async fn silent_host(store: Deployment) {
    let holder = connect_with_defaults(&store.url).await;
    let kept = hold(&holder, "kept", SHORT_TTL).await;
    let is_balanced = store.hosts.len() == 1;
    for host in &store.hosts {
        if is_balanced {
            host.silence_next();
            host.cut();
        } else {
            host.black_hole();
        }
        within(SHORT_TTL / 3 + BRIEF, "the renewal", renewed(&kept)).await;
        // Some clients choose a host at random.
        let mut waiters = Vec::new();
        for _ in 0..4 {
            if is_balanced {
                host.silence_next();
            }
            let waiter = within(BRIEF, "connecting", Client::connect(&store.url)).await;
            waiters.push(waiter.unwrap());
        }
        Queue::form(&holder, &waiters[3]).await.advance(BRIEF).await;
        host.recover();
        // Redlock copies the lease to a node that missed it.
        renewed(&kept).await;
    }
}

/// A round trip takes 300 ms, also during the TLS handshake and the login.
async fn distant_server(store: Deployment) {
    store.each_proxy(|it| it.distance(Duration::from_millis(300)));
    let connect = || Client::builder().connect_timeout(SOON).connect(&store.url);
    let (holder, waiter) = (connect().await.unwrap(), connect().await.unwrap());
    let kept = hold(&holder, "kept", SHORT_TTL * 2).await;
    Queue::form(&holder, &waiter).await.advance(BRIEF).await;
    store.each_proxy(Proxy::cut);
    renewed(&kept).await;
}

table!(connecting_outlasts_the_call_timeout);

/// Each round trip is well within the call timeout, but the handshakes together are not.
async fn connecting_outlasts_the_call_timeout(store: Deployment) {
    store.each_proxy(|it| it.distance(Duration::from_millis(400)));
    let builder = Client::builder().call_timeout(Duration::from_secs(1));
    let builder = builder.connect_timeout(SOON);
    builder.connect(&store.url).await.unwrap();
}

/// A server crashes and comes back with its data.
async fn restarted_server(mut store: Deployment) {
    let holder = connect_with_defaults(&store.url).await;
    let waiter = connect_with_defaults(&store.url).await;
    let queue = Queue::form(&holder, &waiter).await;
    (store.restart)();
    renewed(&queue.holder).await;
    queue.advance(LONG_TTL / 4).await;
}

/// `doctor` reports a slow store as slow, and not as broken.
async fn slow_doctor(store: Deployment) {
    let client = connect(&store.url).await;
    store.each_proxy(|it| it.delay(Duration::from_millis(1500)));
    let findings = client.diagnose().await;
    let speed = findings.iter().find(|it| it.topic == "speed");
    assert_eq!(
        speed.map(|it| it.verdict),
        Some(Verdict::Risk),
        "{findings:?}"
    );
    let trial = ["acquire", "renew", "wrong owner", "hand over", "release"];
    for topic in trial {
        let step = findings.iter().find(|it| it.topic == topic);
        let verdict = step.map(|it| it.verdict);
        assert_eq!(verdict, Some(Verdict::Good), "{topic}: {findings:#?}");
    }
}

table!(doctor_names_a_silent_host: quorum);

/// The host may still answer within the connect timeout, but `doctor` has only the call timeout.
async fn doctor_names_a_silent_host(store: Deployment) {
    store.hosts[0].black_hole();
    let builder = Client::builder().connect_timeout(SOON * 2);
    let findings = builder.connect(&store.url).await.unwrap().diagnose().await;
    let address = store.hosts[0].address().to_string();
    let is_named = findings
        .iter()
        .any(|it| it.verdict == Verdict::Risk && it.place.iter().any(|it| it.contains(&address)));
    assert!(is_named, "{findings:?}");
}

/// A holder and the waiter behind it.
struct Queue {
    holder: Guard,
    waiter: JoinHandle<Guard>,
}

impl Queue {
    async fn form(holder: &Client, waiter: &Client) -> Self {
        let lock = waiter.lock("queue").with_ttl(LONG_TTL);
        Self {
            holder: hold(holder, "queue", LONG_TTL).await,
            waiter: enqueue(waiter, lock.with_wait(LONG_TTL * 2)).await,
        }
    }

    /// Releases the lock. The waiter must get it within `limit`, and not earlier.
    async fn advance(self, limit: Duration) {
        assert!(!self.waiter.is_finished(), "the waiter did not wait");
        let token = self.holder.fencing_token();
        self.holder.release().await.expect("the release");
        let next = within(limit, "the hand-off", self.waiter).await.unwrap();
        assert!(next.fencing_token() > token);
        next.release().await.expect("the waiter's release");
    }
}

async fn hold(client: &Client, name: &str, ttl: Duration) -> Guard {
    let lock = client.lock(name).with_ttl(ttl).with_wait(SOON);
    lock.acquire().await.expect("the acquire")
}

/// Waits for the next background renewal.
async fn renewed(guard: &Guard) {
    let deadline = guard.deadline();
    until("renewed", async || {
        guard.check().expect("the holder keeps its lock");
        guard.deadline() > deadline
    })
    .await;
}

/// The `limit` leaves out the time in which the machine stalls.
async fn within<T>(limit: Duration, what: &str, step: impl Future<Output = T>) -> T {
    let stopwatch = Stopwatch::start();
    let result = timeout(limit + SOON, step).await.ok();
    let result = result.filter(|_| stopwatch.elapsed() <= limit);
    result.unwrap_or_else(|| panic!("{what} took {:?}, and not {limit:?}", stopwatch.elapsed()))
}
