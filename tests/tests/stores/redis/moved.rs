//! A connection that stays open, although its server is replaced, demoted or flushed.

use std::{io, net::SocketAddr};

use leasehold::Client;
use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

use super::{
    cold::{APP, WITHOUT_INFO, cold, is_paused, volatile},
    crash::{EPOCH_KEY, follows, until_restored},
    peer::{LONG, Peer},
};
use crate::common::{connect, until};

/// A proxy that keeps its clients' connections when it moves to another server. It repeats no
/// command there, so its clients speak RESP2 and need no login.
struct Mover {
    url: String,
    target: watch::Sender<SocketAddr>,
}

impl Mover {
    async fn start(server: &RedisServer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}?resp=2&grace=1m", listener.local_addr().unwrap());
        let (target, current) = watch::channel(server.address());
        tokio::spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                links.spawn(Self::carry(client, current.clone()));
            }
        });
        Self { url, target }
    }

    fn move_to(&self, server: &RedisServer) {
        self.target.send_replace(server.address());
    }

    async fn carry(mut client: TcpStream, target: watch::Receiver<SocketAddr>) -> io::Result<()> {
        let mut address = *target.borrow();
        let mut server = TcpStream::connect(address).await?;
        let (mut request, mut reply) = (vec![0; 1 << 20], vec![0; 1 << 20]);
        loop {
            tokio::select! { biased;
                read = server.read(&mut reply) => match read? {
                    0 => return Ok(()),
                    count => client.write_all(&reply[..count]).await?,
                },
                read = client.read(&mut request) => {
                    let count @ 1.. = read? else { return Ok(()) };
                    let wanted = *target.borrow();
                    if address != wanted {
                        // The former server still answers what it has received.
                        server.shutdown().await?;
                        tokio::io::copy(&mut server, &mut client).await?;
                        address = wanted;
                        server = TcpStream::connect(address).await?;
                    }
                    server.write_all(&request[..count]).await?;
                }
            }
        }
    }
}

/// A primary, and a cold server that is to replace it. That has only the primary's epoch key.
async fn primary_and_successor(tells_run_id: bool) -> (RedisServer, RedisServer) {
    let (old, new) = (volatile(), cold());
    old.cli(&["SET", EPOCH_KEY, "0@1@1@0"]);
    for server in [&old, &new].into_iter().filter(|_| !tells_run_id) {
        server.cli(&["ACL", "SETUSER", "default", "-info"]);
    }
    Peer::join(&old.url()).await.take("earlier").await;
    new.cli(&["SET", EPOCH_KEY, &old.cli(&["GET", EPOCH_KEY])]);
    (old, new)
}

async fn observer(server: &RedisServer) -> Client {
    connect(&server.url()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_stops_a_rival_that_a_proxy_has_moved() {
    for tells_run_id in [true, false] {
        let (old, new) = primary_and_successor(tells_run_id).await;
        let proxy = Mover::start(&old).await;
        let rival = Peer::join(&proxy.url).await;
        assert!(!is_paused(&rival).await);
        proxy.move_to(&new);
        assert!(is_paused(&rival).await, "{tells_run_id}");
    }
}

/// The lock is not renewed for minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_a_proxy_has_moved_notices_the_period_of_a_rival() {
    for tells_run_id in [true, false] {
        let (old, new) = primary_and_successor(tells_run_id).await;
        let proxy = Mover::start(&old).await;
        let holder = connect(&proxy.url).await;
        let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
        proxy.move_to(&new);
        assert!(is_paused(&Peer::join(&proxy.url).await).await);
        until_restored(&observer(&new).await, &guard).await;
    }
}

/// The error of a proxy during a failover looks like a refusal on a new connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_whose_first_look_at_the_epoch_failed_notices_a_later_period() {
    let (old, new) = primary_and_successor(true).await;
    old.cli(&["DEL", EPOCH_KEY]);
    old.cli(&["LPUSH", EPOCH_KEY, "an error for the script"]);
    let proxy = Mover::start(&old).await;
    let holder = connect(&proxy.url).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.move_to(&new);
    assert!(is_paused(&Peer::join(&proxy.url).await).await);
    until_restored(&observer(&new).await, &guard).await;
}

/// The epoch key has not changed, so only the missing lock shows the failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_that_a_proxy_has_moved_restores_its_lock() {
    let (old, new) = primary_and_successor(true).await;
    let proxy = Mover::start(&old).await;
    let holder = connect(&proxy.url).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.move_to(&new);
    guard.extend(LONG).await.unwrap();
    until_restored(&observer(&new).await, &guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_a_proxy_has_moved_reports_no_loss() {
    let (old, new) = primary_and_successor(true).await;
    let proxy = Mover::start(&old).await;
    let holder = connect(&proxy.url).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.move_to(&new);
    guard.release().await.unwrap();
    assert_eq!(new.cli(&["EXISTS", "lock:a"]), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_is_emptied_in_a_period_gets_another() {
    let (old, new) = primary_and_successor(false).await;
    let proxy = Mover::start(&old).await;
    let holder = connect(&proxy.url).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    proxy.move_to(&new);
    guard.extend(LONG).await.unwrap();
    let next = cold();
    next.cli(&["ACL", "SETUSER", "default", "-info"]);
    proxy.move_to(&next);
    until_restored(&observer(&next).await, &guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_begins_no_period_and_restores_no_lock() {
    let server = RedisServer::start();
    // With RESP2, the server does not report the flush.
    let holder = connect(&(server.url() + "?resp=2")).await;
    let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
    server.cli(&["FLUSHALL"]);
    until("the holder has probed", async || follows(&server).is_some()).await;
    assert_eq!(follows(&server), Some(false));
    guard.extend(LONG).await.unwrap_err();
    assert_eq!(server.cli(&["EXISTS", "lock:a"]), "0");
}

/// The old primary keeps its connections open, and answers reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_that_only_reads_notices_that_its_server_is_demoted() {
    for login in ["", APP] {
        let cache = "--maxmemory 64mb --maxmemory-policy allkeys-lru".split(' ');
        let old = RedisServer::start_with(&Vec::from_iter(cache.chain(WITHOUT_INFO.split(' '))));
        let (new, absent) = (cold(), RedisServer::start());
        absent.pause();
        let proxy = Proxy::start(old.address()).await;
        let holder = connect(&format!("redis://{login}{}", proxy.address())).await;
        let guard = holder.lock("a").with_ttl(LONG).acquire().await.unwrap();
        proxy.redirect(new.address());
        let port = absent.address().port().to_string();
        old.cli(&["REPLICAOF", "127.0.0.1", &port]);
        until("the new server has the lock", async || {
            let _ = holder.inspect("b").await;
            new.cli(&["GET", "lock:a"])
                .starts_with(guard.owner().as_str())
        })
        .await;
    }
}
