//! The grace period behind a proxy that fails, or that hides the script cache.

use leasehold_testkit::servers::Data;

use super::*;

/// The proxy fails once, while it moves to an emptied server.
#[tokio::test]
async fn an_unknown_error_does_not_turn_the_grace_period_off() {
    let fails: [fn(&Command) -> bool; 2] = [
        |command| command[0] == "SCRIPT",
        |command| command.iter().any(|it| it.ends_with("~fence:epoch")),
    ];
    for fails in fails {
        let (server, is_failing) = (RedisServer::start(), Arc::new(AtomicBool::new(false)));
        let switch = Arc::clone(&is_failing);
        let url = speaking(&server, move |command| {
            if fails(command) && command[0] != "GET" && switch.swap(false, SeqCst) {
                refuse(command, "ERR upstream failure");
            }
        });
        let lock = connect(&(url.await + "?grace=1m")).await.lock("a");
        cycle(&lock).await;
        server.cli(&["SCRIPT", "FLUSH"]);
        server.cli(&["FLUSHALL"]);
        is_failing.store(true, SeqCst);
        lock.try_acquire().await.unwrap_err();
        let error = lock.try_acquire().await.unwrap_err();
        assert_error(&error, ErrorKind::Unavailable, "has restarted");
    }
}

/// Envoy answers so for as long as its shards have different scripts, as after one has restarted.
#[tokio::test]
async fn a_client_gets_locks_again_although_the_script_cache_stays_hidden() {
    let (server, is_failing) = (RedisServer::start(), Arc::new(AtomicBool::new(false)));
    let switch = Arc::clone(&is_failing);
    let url = speaking(&server, move |command| {
        if command[0] == "SCRIPT" && switch.load(SeqCst) {
            refuse(command, "ERR all responses not same");
        }
    });
    let lock = connect(&url.await).await.lock("a");
    cycle(&lock).await;
    server.cli(&["SCRIPT", "FLUSH"]);
    is_failing.store(true, SeqCst);
    cycle(&lock).await;
}

#[tokio::test]
async fn a_restart_behind_a_proxy_that_then_hides_the_script_cache_begins_a_period() {
    let (mut server, is_failing) = (RedisServer::start(), Arc::new(AtomicBool::new(false)));
    let switch = Arc::clone(&is_failing);
    let url = speaking(&server, move |command| {
        if command[0] == "INFO" {
            refuse(command, "ERR command 'INFO' is not allowed");
        } else if command[0] == "SCRIPT" && switch.load(SeqCst) {
            refuse(command, "ERR all responses not same");
        }
    });
    let url = url.await + "?grace=1m";
    // The second client finds the epoch key, and so never runs its script.
    cycle(&connect(&url).await.lock("a")).await;
    let lock = connect(&url).await.lock("a");
    cycle(&lock).await;
    is_failing.store(true, SeqCst);
    server.restart(Data::Lost);
    let is_in_period = async || {
        let error = lock.try_acquire().await.unwrap_err();
        error.to_string().contains("has restarted")
    };
    tokio::time::timeout(SOON, async { while !is_in_period().await {} })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_lasting_outage_of_a_proxy_does_not_turn_the_grace_period_off() {
    let (server, is_failing) = (RedisServer::start(), Arc::new(AtomicBool::new(false)));
    let switch = Arc::clone(&is_failing);
    let url = speaking(&server, move |command| {
        let is_about_epoch = command.iter().any(|it| it.ends_with("~fence:epoch"));
        if (command[0] == "SCRIPT" || is_about_epoch) && switch.load(SeqCst) {
            refuse(command, "ERR upstream failure");
        }
    });
    let lock = connect(&(url.await + "?grace=1m")).await.lock("a");
    cycle(&lock).await;
    server.cli(&["SCRIPT", "FLUSH"]);
    server.cli(&["FLUSHALL"]);
    is_failing.store(true, SeqCst);
    for _ in 0..10 {
        lock.try_acquire().await.unwrap_err();
    }
    is_failing.store(false, SeqCst);
    let error = lock.try_acquire().await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "has restarted");
}
