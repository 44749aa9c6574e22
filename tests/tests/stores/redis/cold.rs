//! The grace period of a server whose script cache shows that its process is new.

use std::time::{Duration, Instant};

use leasehold::{
    JobCall,
    backend::{
        Attempt, Backend as _, CallContext,
        redis::{Keys, Prefix, scripts},
    },
};
use leasehold_testkit::{
    UnlessBusy,
    proxy::Proxy,
    servers::{Data, RedisCluster, RedisServer},
};
use tokio::time::sleep;

use super::{
    cost::calls_of,
    crash::{EPOCH_KEY, due_a_minute_ago, follows, until_restored},
    peer::{LONG, Peer, name, require_redis_7},
};
use crate::common::{connect, connect_here, cycle, logger, patient};

/// The settings for the user `app`, who may run neither `INFO` nor `ROLE`.
pub(super) const WITHOUT_INFO: &str = "--user app on >pw ~* &* +@all -@dangerous";
pub(super) const APP: &str = "app:pw@";
/// For a test that need not see what happens in the period.
pub(super) const BRIEF: &str = "?grace=1s";

/// A server that keeps only what `SAVE` has written, and has the user `app`.
pub(super) fn volatile() -> RedisServer {
    let settings = WITHOUT_INFO.split(' ').chain(["--appendonly", "no"]);
    RedisServer::start_with(&Vec::from_iter(settings))
}

/// The same as it is before any client has used it.
pub(super) fn cold() -> RedisServer {
    let server = volatile();
    server.cli(&["SCRIPT", "FLUSH"]);
    server
}

fn url(server: &RedisServer, login: &str, options: &str) -> String {
    format!("redis://{login}{}{options}", server.address())
}

/// Whether the next acquire of `peer` is refused because of a grace period.
pub(super) async fn is_paused(peer: &Peer) -> bool {
    let request = peer.request(peer.owner().as_str().split(';').next().unwrap());
    let attempt = peer.redis.acquire(CallContext::NORMAL, &request).await;
    matches!(attempt.unwrap(), Attempt::InGrace { .. })
}

/// The runtime has one thread, so the log is complete.
#[tokio::test]
async fn a_new_server_pauses_at_its_first_lock_and_says_why() {
    let (logger, log) = logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let server = cold();
    let client = connect_here(&server.url()).await;
    client.list("").await.unwrap();
    client.inspect("a").await.unwrap();
    assert_eq!(follows(&server), None, "reads are no first use");
    let (short, plain) = (client.lock("a"), client.lock("b"));
    let short = short.with_ttl(Duration::from_secs(2));
    let began = Instant::now();
    let (short, plain) = tokio::join!(short.acquire(), plain.try_acquire());
    assert!(began.elapsed() > Duration::from_millis(2900));
    short.unwrap().check().unwrap();
    drop(plain.unwrap());
    assert_eq!(log().matches("locks pause").count(), 1, "{}", log());

    for options in ["", "?prefix=other:", "/3"] {
        for login in ["", APP] {
            let peer = Peer::join(&url(&server, login, options)).await;
            assert!(!is_paused(&peer).await, "{login}{options}");
        }
    }
}

#[tokio::test]
async fn a_suite_of_200_tests_that_flushes_between_them_pauses_once() {
    for login in ["", APP] {
        let server = cold();
        let url = url(&server, login, "");
        let shared = Peer::join(&url).await;
        let mut pauses = 0;
        for test in 0..200 {
            let own = Peer::join(&url).await;
            let peer = if test % 2 == 0 { &own } else { &shared };
            pauses += u32::from(is_paused(peer).await);
            peer.take("a").await;
            server.cli(&["FLUSHALL"]);
        }
        assert_eq!(pauses, 1, "{login}");
    }
}

#[tokio::test]
async fn a_first_lock_on_a_warm_server_takes_no_further_request() {
    let server = cold();
    Peer::join(&server.url()).await.take("a").await;
    for login in ["", APP] {
        let peer = Peer::join(&url(&server, login, "")).await;
        server.cli(&["CONFIG", "RESETSTAT"]);
        peer.release(&peer.take("b").await.0).await.unwrap();
        let others = ["eval", "script", "script|exists", "script|load", "info"];
        assert_eq!(calls_of(&server, &others), 0, "{login}");
        assert_eq!(calls_of(&server, &["evalsha"]), 2, "{login}");
    }
}

/// The rival has never seen the former process, and is the first to reach the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_lets_the_holders_restore_their_locks() {
    for (login, data) in [("", Data::Lost), (APP, Data::Lost), (APP, Data::Kept)] {
        let mut server = volatile();
        // Its own period ended long ago.
        server.cli(&["SET", EPOCH_KEY, "0@1@1@0"]);
        server.cli(&["SAVE"]);
        let proxy = Proxy::start(server.address()).await;
        let holder = connect(&format!("redis://{login}{}?grace=1m", proxy.address())).await;
        let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
        proxy.refuse();
        server.restart(data);
        let url = url(&server, login, "?grace=1m");
        assert!(is_paused(&Peer::join(&url).await).await, "{login} {data:?}");
        proxy.recover();
        until_restored(&connect(&url).await, &guard).await;
    }
}

/// The snapshot has the key of that period, and no run id tells that it is another process's.
#[tokio::test]
async fn a_crash_right_after_a_period_begins_another() {
    let mut server = cold();
    let url = url(&server, APP, BRIEF);
    Peer::join(&url).await.take("a").await;
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    assert!(is_paused(&Peer::join(&url).await).await);
}

#[tokio::test]
async fn a_restart_in_a_period_begins_another() {
    let mut server = cold();
    let url = url(&server, APP, "?grace=1m");
    assert!(is_paused(&Peer::join(&url).await).await);
    let first = server.cli(&["GET", EPOCH_KEY]);
    server.cli(&["SAVE"]);
    server.kill();
    // A period that is younger than a second may be a rival's on the same process.
    sleep(Duration::from_millis(1100)).await;
    server.start_again(Data::Kept);
    assert!(is_paused(&Peer::join(&url).await).await);
    assert_ne!(server.cli(&["GET", EPOCH_KEY]), first);
}

#[tokio::test]
async fn a_server_that_refuses_to_load_scripts_pauses_once() {
    let server = cold();
    require_redis_7(&server, "to deny a subcommand");
    server.cli(&["ACL", "SETUSER", "app", "-script|load"]);
    let url = url(&server, APP, "");
    assert!(is_paused(&Peer::join(&url).await).await);
    drop(connect(&url).await.lock("a").try_acquire().await.unwrap());
    assert!(!is_paused(&Peer::join(&url).await).await);
}

#[tokio::test]
async fn clients_without_a_grace_period_leave_the_server_cold() {
    let server = cold();
    let brief = connect(&url(&server, "", "?prefix=brief:&grace=100ms")).await;
    cycle(&brief.lock("a")).await;
    let impatient = connect(&url(&server, "", "?grace=0")).await;
    cycle(&impatient.lock("a")).await;
    drop(impatient.rw_lock("b").read().await.unwrap());
    drop(impatient.lock_all(["c", "d"]).acquire().await.unwrap());
    let redlock = server.url().replace("redis:", "redlock:");
    patient().first_start(&redlock).await.unwrap();
    cycle(&connect(&redlock).await.lock("e")).await;
    assert!(is_paused(&Peer::join(&server.url()).await).await);
}

#[tokio::test]
async fn a_flush_of_the_scripts_costs_a_period_only_without_a_run_id() {
    for login in ["", APP] {
        let server = cold();
        let peer = Peer::join(&url(&server, login, BRIEF)).await;
        peer.take("a").await;
        server.cli(&["SCRIPT", "FLUSH"]);
        assert_eq!(is_paused(&peer).await, login == APP);
    }
}

/// As with calls from cron that do not wait, and a `grace` that is too long for them.
#[tokio::test]
async fn a_period_whose_end_nobody_has_waited_for_is_not_repeated() {
    let server = cold();
    let url = url(&server, APP, BRIEF);
    assert!(is_paused(&Peer::join(&url).await).await);
    // Nothing but time ends a period.
    sleep(Duration::from_millis(1200)).await;
    assert!(!is_paused(&Peer::join(&url).await).await);
}

#[tokio::test]
async fn a_client_that_cannot_see_a_period_goes_on_and_leaves_the_server_cold() {
    // The second user has the keys of the lock `a`, but not the epoch key.
    let keys = Keys::new(&Prefix::default(), &name("a"))
        .all()
        .map(|it| format!("~{it}"));
    for rules in [
        "-script".into(),
        format!("resetkeys ~lock:{{0}}~fence {}", keys.join(" ")),
    ] {
        let server = cold();
        server.cli(&Vec::from_iter(
            "ACL SETUSER app".split(' ').chain(rules.split(' ')),
        ));
        let peer = Peer::join(&url(&server, APP, "")).await;
        let lease = peer.request("a");
        peer.try_ask(&lease).await.unwrap();
        peer.release(&lease).await.unwrap();
        server.cli(&["CONFIG", "RESETSTAT"]);
        peer.take("a").await;
        assert_eq!(calls_of(&server, &["eval", "evalsha"]), 1, "{rules}");
        server.cli(&["DEL", "lock:a"]);
        Peer::join(&url(&server, APP, "")).await.take("a").await;
        assert_eq!(calls_of(&server, &["eval"]), 0, "a new connection, {rules}");
        let other = Peer::join(&url(&server, "", "?prefix=other:")).await;
        assert!(is_paused(&other).await, "{rules}");
    }
}

/// So it is when a proxy moves a connection to a new server that has other permissions.
#[tokio::test]
async fn a_client_that_can_no_longer_see_a_period_leaves_the_server_cold() {
    let server = volatile();
    let peer = Peer::join(&url(&server, APP, "")).await;
    peer.take("a").await;
    server.cli(&["ACL", "SETUSER", "app", "-script"]);
    server.cli(&["SCRIPT", "FLUSH"]);
    peer.take("b").await;
    let other = Peer::join(&url(&server, "", "?prefix=other:")).await;
    assert!(is_paused(&other).await);
}

/// From Redis 7.4 on, a server keeps only the last 500 scripts that `EVAL` has sent.
#[tokio::test]
async fn the_scripts_of_other_programs_do_not_make_a_server_cold() {
    let server = cold();
    Peer::join(&server.url()).await.take("a").await;
    for number in 0..600 {
        server.cli(&["EVAL", &format!("return {number}"), "0"]);
    }
    for script in scripts().into_iter().filter(|it| it.warms()) {
        assert_eq!(server.cli(&["SCRIPT", "EXISTS", script.sha()]), "1");
    }
}

#[tokio::test]
async fn a_run_id_of_zero_counts_as_none() {
    let server = cold();
    let script = scripts().into_iter().find(|it| it.name() == "epoch");
    let text = (script.unwrap().text()).replace("field('server', 'run_id')", "'0'");
    server.cli(&["SET", EPOCH_KEY, "0@1@1@0"]);
    let reply = server.cli(&[
        "EVAL", &text, "1", EPOCH_KEY, "write", "1", "3000000", "", "0",
    ]);
    let [epoch, now, run] = reply.split('\n').collect::<Vec<_>>()[..] else {
        panic!("{reply}");
    };
    assert_eq!((epoch, run), (&*format!("0@{now}@1@0"), ""));
}

/// Each call meets the periods of several shards, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_without_a_wait_succeed_on_a_new_cluster() {
    let cluster = RedisCluster::of(3, 0);
    let renew = || {
        for index in 0..3 {
            cluster.server(index).cli(&["SCRIPT", "FLUSH"]);
            cluster.server(index).cli(&["FLUSHALL"]);
        }
    };
    renew();
    let client = connect(&cluster.url()).await;
    let job = client.lock("invoices").cron(due_a_minute_ago());
    std::assert_matches!(job.call().await, Ok(JobCall::Run(_)));
    client.shutdown(LONG).await.unwrap();
    renew();
    let all = connect(&cluster.url()).await.lock_all(["a", "b", "c", "d"]);
    assert!(!all.try_acquire().await.was_busy());
}
