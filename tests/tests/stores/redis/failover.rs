//! Primaries that are replaced while locks are in use.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread::sleep,
    time::Duration,
};

use leasehold::{
    Client, Guard, Loss,
    backend::redis::{Config, Redis},
};
use leasehold_testkit::{servers::RedisServer, sim::dice::Dice};
use leasehold_tests::{
    chaos::{Actors, now},
    holder::Holder,
};
use tempfile::NamedTempFile;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    runtime::Runtime,
    time::timeout,
};

use super::{
    peer::{LONG, SOON, dial, until},
    rollbacks::{EVERY_TYPE, check_history},
};
use crate::common::{ACTOR, connect_with_defaults, rounds};

const HOLDER: &str = env!("CARGO_BIN_EXE_holder");

/// Servers of which one takes another's place.
pub(super) trait Replaceable {
    fn url(&self) -> String;

    /// Waits until every replica follows its primary.
    fn wait_until_whole(&self);

    /// The primary that has this key.
    fn primary(&self, key: &str) -> &RedisServer;

    /// Has a replica take the place of the primary that has this key, and waits for it.
    fn fail_over(&self, key: &str);

    /// The same by killing the primary, which comes back later.
    fn kill_primary(&mut self, key: &str);
}

/// Waits until all replicas have what their primary has.
pub(super) async fn until_copied(primary: &RedisServer) {
    let copied = |info: &String| {
        let offsets = |field| {
            info.split(field)
                .skip(1)
                .map(|it| it.split([',', '\r']).next())
        };
        let all = offsets("master_repl_offset:").next();
        offsets(",offset=").count() > 0 && offsets(",offset=").all(|it| Some(it) == all)
    };
    until(async || primary.cli(&["INFO", "replication"]), copied).await;
}

/// As with managed servers: a replica at another address gets the name of its primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b20_a_lock_follows_the_name_of_its_server() {
    let names = NamedTempFile::new().unwrap();
    let leads_to = |address| fs::write(names.path(), format!("{address} locks.test\n")).unwrap();
    let start = |words: &[&str]| {
        let mut command = leasehold_testkit::platform::unshare("--mount");
        command.args(["sh", "-c"]);
        command.arg("mount --bind \"$0\" /etc/hosts && exec \"$@\"");
        command.arg(names.path()).args(words);
        command
    };
    let at_once = ["--repl-diskless-sync-delay", "0"];
    let (mut old, new) = (RedisServer::start_with(&at_once), RedisServer::start());
    let (port, elsewhere) = (old.address().port(), new.address());
    let other = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = other.accept().await {
            tokio::spawn(async move {
                let mut server = TcpStream::connect(elsewhere).await?;
                copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    new.cli(&["REPLICAOF", "127.0.0.1", &port.to_string()]);
    leads_to("127.0.0.1");
    let url = format!("redis://locks.test:{port}");
    let mut holder = Holder::spawn(&mut start(&[HOLDER, &url, "hold", "a", "60000"]));
    holder.expect("held");
    until_copied(&old).await;
    old.kill();
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    leads_to("127.0.0.2");
    assert_eq!(new.cli(&["EXISTS", "lock:a"]), "1");
    holder.tell("release");
    holder.expect("ok");
    assert_eq!(new.cli(&["EXISTS", "lock:a"]), "0");
}

#[tokio::test]
async fn a_panic_while_reconnecting_fails_the_waiters() {
    let server = RedisServer::start();
    let (address, has_dialed) = (server.address(), AtomicBool::new(false));
    let config = Config::from_url(&server.url())
        .unwrap()
        .with_dialer(move || {
            assert!(!has_dialed.swap(true, Ordering::Relaxed), "on purpose");
            dial(address)
        });
    let client = Client::new(Redis::connect(config).await.unwrap()).unwrap();
    server.cli(&["CLIENT", "KILL", "USER", "default"]);
    let waited = timeout(SOON, client.lock("a").acquire()).await;
    let error = waited.expect("it does not hang").unwrap_err();
    assert!(error.to_string().contains("panicked"), "{error}");
}

/// Processes use locks while primaries are replaced, by command and by kill, twenty times in the
/// soak set. Locks may be forgotten with a primary; all else that is promised holds, and in the end
/// nothing is left.
pub(super) fn locks_are_in_use_through_repeated_failovers(mut servers: impl Replaceable) {
    let dice = Dice::new(now());
    let actors = Actors::start(ACTOR, &servers.url(), 3, dice).at_a_store_that_forgets();
    for round in 0..rounds(4, 20) {
        let key = if round % 4 < 2 { "lock:a" } else { "lock:b" };
        servers.wait_until_whole();
        if round % 2 == 0 {
            servers.fail_over(key);
        } else {
            servers.kill_primary(key);
        }
        sleep(Duration::from_millis(500));
    }
    let runtime = Runtime::new().unwrap();
    actors.check(&runtime, now(), Path::new(env!("CARGO_TARGET_TMPDIR")));
}

/// Again and again, a replica that lacks the last writes replaces its primary.
pub(super) fn lagging_replicas_admit_no_second_holder(servers: &impl Replaceable) {
    let mut actors = Actors::start_with(ACTOR, &servers.url(), EVERY_TYPE, Dice::new(now()));
    for name in EVERY_TYPE.names.iter().cycle().take(rounds(4, 20)) {
        let key = format!("lock:{name}");
        servers.wait_until_whole();
        let (primary, grants) = (servers.primary(&key), actors.grants());
        actors.wait_for_grants(grants + 10);
        primary.cli(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        primary.cli(&["CLIENT", "KILL", "TYPE", "replica"]);
        actors.wait_for_grants(grants + 20);
        servers.fail_over(&key);
        primary.cli(&["ACL", "SETUSER", "default", "+psync", "+sync"]);
    }
    check_history(actors);
}

/// Locks that would not be renewed for minutes are checked at once when another server is the
/// primary. Those that it does not have are restored, or lost without a grace period.
pub(super) async fn what_the_new_primary_lacks_is_restored_at_once(servers: impl Replaceable) {
    let client = connect_with_defaults(&(servers.url() + "?grace=0")).await;
    let protected = connect_with_defaults(&servers.url()).await;
    let take = async |name: &str| client.lock(name).with_ttl(LONG).acquire().await.unwrap();
    let old: Guard = take("{x}/old").await;
    let primary = servers.primary("lock:{x}/old");
    until_copied(primary).await;
    // It goes on without its replicas.
    primary.cli(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
    primary.cli(&["CLIENT", "KILL", "TYPE", "replica"]);
    let new = take("{x}/new").await;
    let restored = protected.lock("{x}/restored").with_ttl(LONG);
    let restored = restored.acquire().await.unwrap();
    servers.fail_over("lock:{x}/old");
    let successor = servers.primary("lock:{x}/old");
    let has_it = async || successor.try_cli(&["EXISTS", "lock:{x}/restored"]).ok();
    until(has_it, |it| it.as_deref() == Some("1")).await;
    restored.release().await.unwrap();
    let loss = timeout(SOON, new.lost())
        .await
        .expect("told long before it is renewed");
    assert_eq!(loss, Loss::Missing);
    old.check().unwrap();
    let next = take("{x}/new").await;
    assert!(next.fencing_token() > new.fencing_token());
    next.release().await.unwrap();
    old.release().await.unwrap();
}
