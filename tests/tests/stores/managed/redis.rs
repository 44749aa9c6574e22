//! Redis behind a proxy that refuses or changes commands.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
};

use leasehold::{ErrorKind, Guard, backend::health::Verdict};
use leasehold_testkit::{UnlessBusy, proxy::Proxy, servers::RedisServer};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, tcp::OwnedReadHalf},
};

use super::finding;
use crate::{
    common::{
        SOON, assert_error, connect, connect_here, cycle, hand_off, logged, patient, retry, until,
    },
    redis::{
        flush::assert_is_noticed,
        peer::{is_redis_6, require_redis_7},
    },
};

mod grace;

type Command = Vec<String>;

/// The URL of a proxy that passes each command through the connection's own copy of `dialect`. It
/// closes the connection at a command that `dialect` has emptied.
async fn speaking(
    server: &RedisServer,
    dialect: impl FnMut(&mut Command) + Clone + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let address = server.address();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let mut dialect = dialect.clone();
            tokio::spawn(async move {
                let (requests, mut to_client) = client.into_split();
                let (mut replies, mut to_server) = TcpStream::connect(address).await?.into_split();
                tokio::spawn(async move { tokio::io::copy(&mut replies, &mut to_client).await });
                let mut requests = BufReader::new(requests);
                while let Ok(mut command) = read(&mut requests).await {
                    dialect(&mut command);
                    if command.is_empty() {
                        break;
                    }
                    let words = command
                        .iter()
                        .map(|it| format!("${}\r\n{it}\r\n", it.len()));
                    let packed = format!("*{}\r\n{}", command.len(), String::from_iter(words));
                    to_server.write_all(packed.as_bytes()).await?;
                }
                io::Result::Ok(())
            });
        }
    });
    url
}

async fn read(requests: &mut BufReader<OwnedReadHalf>) -> io::Result<Command> {
    let length = async |requests: &mut BufReader<OwnedReadHalf>| {
        let mut line = String::new();
        requests.read_line(&mut line).await?;
        let digits = line.trim_matches(['*', '$', '\r', '\n']);
        digits.parse::<usize>().map_err(io::Error::other)
    };
    let mut command = Vec::new();
    for _ in 0..length(requests).await? {
        let mut word = vec![0; length(requests).await? + 2];
        requests.read_exact(&mut word).await?;
        command.push(String::from_utf8_lossy(&word[..word.len() - 2]).into());
    }
    Ok(command)
}

/// The server itself returns `error`, so replies stay in order.
fn refuse(command: &mut Command, error: &str) {
    *command = ["EVAL", "return { err = ARGV[1] }", "0", error]
        .map(Into::into)
        .into();
}

/// Whether it runs the script that looks for missing commands.
fn asks_for_rights(command: &Command) -> bool {
    command[0].starts_with("EVAL")
        && command.iter().any(|it| it.ends_with("{0}~fence"))
        && command.len() <= 6
}

#[tokio::test]
async fn optional_commands_may_be_refused_in_any_words() {
    const OPTIONAL: [&str; 6] = ["CLIENT", "CONFIG", "HELLO", "INFO", "ROLE", "SUBSCRIBE"];
    let server = RedisServer::start();
    for words in [
        "ERR Command is not available: 'NAME'.",
        "ERR command 'NAME' is not allowed",
        "RESTRICTED this plan has no NAME",
    ] {
        let url = speaking(&server, move |command| {
            if OPTIONAL.contains(&&*command[0]) || asks_for_rights(command) {
                let name = if asks_for_rights(command) {
                    ""
                } else {
                    &*command[0]
                };
                let words = if name.is_empty() {
                    "ERR not here"
                } else {
                    words
                };
                refuse(command, &words.replace("NAME", name));
            }
        });
        let client = connect(&url.await).await;
        for topic in ["role", "rights", "eviction"] {
            assert_eq!(finding(&client, topic).await.verdict, Verdict::Unknown);
        }
    }
}

#[tokio::test]
async fn replicas_are_noticed_without_the_command_role() {
    let (primary, replica) = (RedisServer::start(), RedisServer::start());
    replica.cli(&[
        "REPLICAOF",
        "127.0.0.1",
        &primary.address().port().to_string(),
    ]);
    let without_role = |command: &mut Command| {
        if command[0] == "ROLE" {
            refuse(command, "ERR Command is not available: 'ROLE'.");
        }
    };
    let url = speaking(&replica, without_role).await;
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "replica");

    let has_replica = async || primary.cli(&["INFO"]).contains("connected_slaves:1");
    until("it follows", has_replica).await;
    let url = speaking(&primary, without_role)
        .await
        .replace("redis:", "redlock:");
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Invalid, "has replicas");
}

/// Envoy answers with a list of its shards' replies.
#[tokio::test]
async fn an_unknown_reply_to_role_counts_as_a_refusal() {
    let (primary, replica) = (RedisServer::start(), RedisServer::start());
    let port = primary.address().port().to_string();
    replica.cli(&["REPLICAOF", "127.0.0.1", &port]);
    let wrap = |command: &mut Command| {
        if command[0] == "ROLE" {
            let script = "local it = { 'master', 0, {} } return { it, it, it }";
            *command = ["EVAL", script, "0"].map(Into::into).into();
        }
    };
    cycle(&connect(&speaking(&primary, wrap).await).await.lock("a")).await;
    let url = speaking(&replica, wrap).await;
    let error = patient().connect(&url).await.unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "replica");
}

/// Each client meets the proxy anew, as each call of the CLI does. The runtime has one thread, so
/// the log is complete.
#[tokio::test]
async fn a_proxy_may_refuse_tracking_or_close_the_connection_at_it() {
    let (logger, log) = crate::common::logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let server = RedisServer::start();
    let asks = !is_redis_6(&server);
    for (refuses, closes) in [(true, false), (false, true), (true, true)] {
        let mut is_closing = false;
        let asked = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&asked);
        let url = speaking(&server, move |command| {
            if command.get(1).is_some_and(|it| it == "TRACKING") {
                counter.fetch_add(1, SeqCst);
                is_closing = closes;
                if refuses {
                    return refuse(command, "ERR unknown subcommand 'TRACKING'");
                }
            }
            if is_closing {
                command.clear();
            }
        });
        let url = url.await;
        let [reads, takes_two, asks_holder, forces, tries] = [(); 5].map(|()| connect_here(&url));
        reads.await.inspect("a").await.unwrap();
        let both = takes_two
            .await
            .lock_all(["a", "b"])
            .try_acquire()
            .await
            .unless_busy();
        both.unwrap().unwrap().release().await.unwrap();
        let guard = connect(&server.url())
            .await
            .lock("c")
            .acquire()
            .await
            .unwrap();
        let owner = guard.owner().as_str();
        assert!(!asks_holder.await.ask_to_release("a", owner).await.unwrap());
        assert!(forces.await.force_release("c", owner).await.unwrap());
        let lock = tries.await.lock("a");
        for _ in 0..3 {
            let guard = lock.try_acquire().await.unwrap();
            guard.release().await.unwrap();
        }
        // After a disconnect, a client that is still in use asks once more.
        let once = 5 * u32::from(asks);
        let (asked, most) = (asked.load(SeqCst), once * (1 + u32::from(closes)));
        assert!((once..=most).contains(&asked), "{asked}");
        assert!(!log().contains("WARN"), "{}", log());
    }
}

/// The URL of a proxy, and how often it has seen `CLIENT TRACKING`. It closes the connection at
/// that command if `closes` says so for the number of earlier ones.
async fn closing_at_tracking(
    server: &RedisServer,
    closes: fn(u32) -> bool,
) -> (String, Arc<AtomicU32>) {
    let asked = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&asked);
    let url = speaking(server, move |command| {
        if command.get(1).is_some_and(|it| it == "TRACKING") && closes(counter.fetch_add(1, SeqCst))
        {
            command.clear();
        }
    });
    (url.await, asked)
}

#[tokio::test]
async fn a_single_reset_at_tracking_does_not_end_the_flush_notice() {
    let server = RedisServer::start();
    require_redis_7(&server, "to report a flush");
    let (url, _) = closing_at_tracking(&server, |earlier| earlier % 2 == 0).await;
    let client = connect(&url).await;
    for _ in 0..3 {
        assert_is_noticed(&client, &server, "FLUSHDB").await;
        server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    }
}

#[tokio::test]
async fn a_proxy_may_begin_to_close_the_connection_at_tracking() {
    let server = RedisServer::start();
    require_redis_7(&server, "to report a flush");
    let (url, asked) = closing_at_tracking(&server, |earlier| earlier > 0).await;
    let client = connect(&url).await;
    assert_is_noticed(&client, &server, "FLUSHDB").await;
    for _ in 0..2 {
        server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        until("it has asked twice more", async || asked.load(SeqCst) >= 3).await;
        cycle(&client.lock("b").with_wait(SOON)).await;
    }
    assert_eq!(asked.load(SeqCst), 3);
}

/// As on ElastiCache Serverless.
#[tokio::test]
async fn permissions_are_checked_where_every_script_needs_a_key() {
    let server = RedisServer::start();
    let url = speaking(&server, |command| {
        if command[0].starts_with("EVAL") && command[2] == "0" {
            refuse(
                command,
                "ERR Lua scripts without any input keys are not supported.",
            );
        }
    });
    let rights = finding(&connect(&url.await).await, "rights").await;
    assert_eq!(rights.verdict, Verdict::Good, "{rights:?}");
}

/// As with Azure's Enterprise cluster policy. The runtime has one thread, so the log is complete.
#[tokio::test]
async fn renewals_warn_of_nothing_where_one_endpoint_hides_shards() {
    let (logger, log) = crate::common::logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let server = RedisServer::start();
    let refusals = Arc::new(AtomicU32::new(0));
    for refusal in [
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR CROSSSLOT Keys in request don't hash to the same slot",
        "ERR CROSSSLOT Keys in request (first-key='lock:OAUTH', violating-key='lock:READONLY')",
        "ERR 'EVALSHA' command keys must in same slot",
    ] {
        let counter = Arc::clone(&refusals);
        let url = speaking(&server, move |command| {
            let has = |name| command.iter().any(|it| it == name);
            if has("lock:a") && has("lock:b") {
                counter.fetch_add(1, SeqCst);
                refuse(command, refusal);
            }
        });
        let proxy = Proxy::start(url.await["redis://".len()..].parse().unwrap()).await;
        let url = format!("redis://{}", proxy.address());
        let (client, other) = (connect_here(&url).await, connect_here(&url).await);
        other
            .lock_all(["a", "b"])
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
        let (a, b) = (client.lock("a"), client.lock("b"));
        let guards = [a.acquire().await.unwrap(), b.acquire().await.unwrap()];
        refusals.store(0, SeqCst);
        for _ in 0..2 {
            // A new connection renews all locks at once.
            let deadlines = guards.each_ref().map(Guard::deadline);
            proxy.cut();
            let are_renewed = async || {
                guards
                    .iter()
                    .zip(deadlines)
                    .all(|it| it.0.deadline() > it.1)
            };
            until("both are renewed", are_renewed).await;
        }
        assert!(!log().contains("renewal failing"), "{}", log());
        assert_eq!(refusals.load(SeqCst), 1);
        for guard in guards {
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test]
async fn upstash_s_connection_limit_is_transient() {
    let (server, is_full) = (RedisServer::start(), Arc::new(AtomicBool::new(true)));
    let switch = Arc::clone(&is_full);
    let url = speaking(&server, move |command| {
        if switch.load(SeqCst) {
            refuse(command, "ERR max concurrent connections exceeded");
        }
    });
    let lazy = patient().connect_lazy(&url.await).unwrap();
    assert_error(
        &lazy.get().await.unwrap_err(),
        ErrorKind::Unavailable,
        "too many clients",
    );
    is_full.store(false, SeqCst);
    lazy.get().await.unwrap();
}

/// The client cannot know it in advance: PUBLISH fails in scripts, or the subscriber is elsewhere.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_waiter_gets_the_lock_where_scripts_cannot_publish() {
    for is_sharded in [false, true] {
        let server = RedisServer::start();
        if !is_sharded {
            server.cli(&["ACL", "SETUSER", "default", "-publish"]);
        }
        let url = speaking(&server, move |command| {
            if asks_for_rights(command) {
                refuse(command, "ERR not here");
            } else if is_sharded && command[0] == "SUBSCRIBE" {
                command[1] += "-elsewhere";
            }
        });
        let client = connect(&url.await).await;
        assert_eq!(finding(&client, "rights").await.verdict, Verdict::Unknown);
        hand_off(&client, &client).await;
    }
}

#[tokio::test]
async fn an_acknowledged_finding_is_listed_and_not_logged() {
    let server =
        RedisServer::start_with(&["--maxmemory", "99mb", "--maxmemory-policy", "allkeys-lru"]);
    let (client, log) = logged(connect(&server.url())).await;
    assert!(log.contains("evicts"), "{log}");
    assert!(!finding(&client, "eviction").await.is_acknowledged);

    let url = server.url() + "?acknowledge=job-records,Eviction&acknowledge=typo";
    let (client, log) = logged(connect(&url)).await;
    assert!(!log.contains("evicts"), "{log}");
    let eviction = finding(&client, "eviction").await;
    assert_eq!(
        (eviction.verdict, eviction.is_acknowledged),
        (Verdict::Danger, true)
    );
    let unused = finding(&client, "acknowledge").await.seen;
    assert!(
        unused.contains("typo") && !unused.contains("job"),
        "{unused}"
    );
}

/// The runtime has one thread, so the log includes that of the task which reconnects.
#[tokio::test]
async fn the_eviction_policy_of_a_new_server_is_checked() {
    let (logger, log) = crate::common::logger();
    let _logging = tracing::dispatcher::set_default(&logger);
    let old = RedisServer::start();
    let new =
        RedisServer::start_with(&["--maxmemory", "99mb", "--maxmemory-policy", "allkeys-lru"]);
    let proxy = Proxy::start(old.address()).await;
    let client = connect_here(&format!("redis://{}", proxy.address())).await;
    proxy.redirect(new.address());
    proxy.cut();
    retry("a new connection", || client.inspect("a")).await;
    assert!(log().contains("evicts"));
}
