//! Servers and proxies that lack a command.

use std::time::Duration;

use leasehold::{
    Error, ErrorKind,
    backend::{Backend, CallContext, health::Verdict, redis::scripts},
};
use leasehold_testkit::{
    UnlessBusy, scan_all,
    servers::{RedisServer, Twemproxy},
};

use super::{access::documented, cost::calls_of, peer::Peer};
use crate::common::{SOON, assert_error, connect, cycle, hand_off, patient};

/// Locks work without these. All other commands of the documented ACL are required.
const OPTIONAL: &str = "asking client cluster config eval hello info ping publish pubsub role scan \
    script subscribe unsubscribe wait";

fn without(commands: &[&str]) -> (RedisServer, String) {
    let mut settings = Vec::from_iter("--user locks on >S3cr3t ~* &* +@all".split(' '));
    settings.extend(commands.iter().flat_map(|&it| ["--rename-command", it, ""]));
    let server = RedisServer::start_with(&settings);
    let url = format!("redis://locks:S3cr3t@{}/3", server.address());
    (server, url)
}

#[track_caller]
fn assert_names(error: &Error, command: &str) {
    assert_error(error, ErrorKind::Unsupported, &command.to_uppercase());
    assert!(!format!("{error:?}").contains("S3cr3t"), "{error:?}");
}

async fn check_row(command: &str, protocol: &str) {
    eprintln!("without {command}{protocol}");
    let (server, url) = without(&[command]);
    let url = url + protocol;
    // HELLO carries the password in RESP3.
    let is_optional = OPTIONAL.split(' ').any(|it| it == command);
    if !is_optional && (command, protocol) != ("auth", "") {
        return assert_names(&patient().connect(&url).await.unwrap_err(), command);
    }
    let client = connect(&url).await;
    let _ = server.try_cli(&["SCRIPT", "FLUSH"]);
    hand_off(&client, &connect(&url).await).await;
    let peer = Peer::join(&url).await;
    match command {
        "publish" | "pubsub" | "subscribe" => {
            peer.take("a").await;
            let (_, queued) = peer.queue("a").await;
            assert!(queued.change_in <= Duration::from_millis(100), "{queued:?}");
            let findings = peer.redis.diagnose(CallContext::NORMAL).await.unwrap();
            let rights = findings.iter().find(|it| it.topic == "rights").unwrap();
            assert_eq!(rights.verdict, Verdict::Risk);
            assert!(rights.seen.contains(command), "{rights:?}");
        }
        "ping" => assert_names(
            &peer
                .redis
                .ping(CallContext::NORMAL)
                .await
                .unwrap_err()
                .into(),
            command,
        ),
        "scan" => assert_names(
            &scan_all(&peer.redis, "").await.unwrap_err().into(),
            command,
        ),
        "wait" if protocol.is_empty() => {
            let client = connect(&format!("{url}?replicas=require:1")).await;
            assert_names(
                &client
                    .lock("a")
                    .try_acquire()
                    .await
                    .unless_busy()
                    .unwrap_err(),
                command,
            );
        }
        "cluster" => {
            let url = url.replace("redis:", "redis-cluster:").replace("/3", "");
            assert_names(&patient().connect(&url).await.unwrap_err(), command);
        }
        _ => drop(peer.redis.diagnose(CallContext::NORMAL).await.unwrap()),
    }
}

#[tokio::test]
async fn a_missing_command_degrades_or_is_named() {
    for command in ["subscribe", "hello", "zadd"] {
        check_row(command, "").await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn each_missing_command_degrades_or_is_named() {
    let rules = documented().into_iter();
    let commands = rules.filter_map(|rule| rule.strip_prefix('+')?.split('|').next());
    let mut commands: Vec<_> = commands.chain(["auth", "config"]).collect();
    commands.dedup();
    for command in commands {
        check_row(command, "").await;
        check_row(command, "?resp=2").await;
    }
    let (_server, url) = without(&["eval", "script"]);
    assert_names(&patient().connect(&url).await.unwrap_err(), "eval");
    for command in ["hmget", "hlen", "hexists"] {
        let (_server, url) = without(&[command]);
        cycle(&connect(&url).await.lock("a")).await;
        let url = url.replace("redis:", "redlock:");
        assert_names(&patient().first_start(&url).await.unwrap_err(), command);
    }
}

#[tokio::test]
#[ignore = "needs twemproxy"]
async fn a_proxy_that_filters_commands_is_refused_and_not_waited_for() {
    let server = RedisServer::start();
    let proxy = Twemproxy::start(server.address());
    for (options, command) in [("", "HELLO"), ("?resp=2", "ROLE")] {
        let client = patient().connect_lazy(&(proxy.url() + options)).unwrap();
        let error = client.get_within(SOON).await.unwrap_err();
        assert_names(&error, command);
        assert!(error.hint().unwrap().contains("twemproxy"), "{error:?}");
    }
}

#[tokio::test]
async fn only_the_scripts_that_the_server_lacks_are_loaded() {
    let server = RedisServer::start();
    let loads = || calls_of(&server, &["script|load"]);
    super::peer::require_redis_7(&server, "to count subcommands");
    server.cli(&["CONFIG", "RESETSTAT"]);
    server.cli(&["SCRIPT", "LOAD", scripts()[1].text()]);
    // The server has one set of the three acquire scripts, and the other set is not needed.
    let all = scripts().len() as u64 - 6;
    connect(&server.url()).await;
    assert_eq!(loads(), all);
    cycle(&connect(&server.url()).await.lock("a")).await;
    assert_eq!((loads(), calls_of(&server, &["eval"])), (all, 0));
    // An ACL may forbid the check for loaded scripts.
    server.cli(&["ACL", "SETUSER", "default", "-script|exists"]);
    connect(&server.url()).await;
    assert_eq!(loads(), all);
    server.cli(&["SCRIPT", "FLUSH"]);
    connect(&server.url()).await;
    assert_eq!(loads(), all * 2);
}
