//! Writes whose answers are lost on the way, at real servers.

use std::time::Duration;

use leasehold::{
    FencingToken,
    fence::{Claim, Fence, redis::Redis, versioned::Versioned},
};
use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use leasehold_tests::{fence, topology::shared};
use redis::{
    Cmd, Pipeline, RedisFuture, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};
use tokio::time::{sleep, timeout};

use super::fixture::run;

/// A write arrives and its answer does not. Before anybody looks, the next holder has claimed and
/// written.
async fn is_recognised(behind_proxy: impl Versioned, store: impl Versioned, proxy: &Proxy) {
    let [old, new] = [33, 34].map(|number| FencingToken::new(number).unwrap());
    let mut claim = behind_proxy.claim("lost", old).await.unwrap();
    proxy.swallow_replies();
    let next = async {
        while store.read("lost").await.unwrap().content != b"33" {
            sleep(Duration::from_millis(5)).await;
        }
        let mut claim = store.claim("lost", new).await.unwrap();
        claim.write(b"34").await.unwrap();
        proxy.recover();
    };
    let both = async { tokio::join!(claim.write(b"33"), next).0 };
    let told = timeout(Duration::from_secs(60), both).await.unwrap();
    told.expect("it was written, and so it is not stale");
    assert!(claim.write(b"33 again").await.unwrap_err().is_stale());
    assert_eq!(store.read("lost").await.unwrap().content, b"34");
}

#[test]
fn a_write_to_etcd_whose_answer_is_lost_is_recognised() {
    let server = shared::etcd().0;
    run(async {
        let proxy = Proxy::start(server.address(0)).await;
        let behind = fence::keys(&format!("etcd://{}", proxy.address())).await;
        is_recognised(behind, fence::keys(&server.url()).await, &proxy).await;
    });
}

#[test]
fn a_write_to_zookeeper_whose_answer_is_lost_is_recognised() {
    let server = shared::zookeeper().0;
    run(async {
        let proxy = Proxy::start(server.address(0)).await;
        let behind = fence::nodes(&proxy.address().to_string()).await;
        let store = fence::nodes(&server.connect_string()).await;
        is_recognised(behind, store, &proxy).await;
    });
}

/// Sends each call twice, as a client does after a lost reply.
#[derive(Clone)]
struct Resending(MultiplexedConnection);

impl ConnectionLike for Resending {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        Box::pin(async {
            let _lost = self.0.req_packed_command(command).await;
            self.0.req_packed_command(command).await
        })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        commands: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.0.req_packed_commands(commands, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.0.get_db()
    }
}

#[test]
fn a_write_to_redis_that_is_resent_runs_once() {
    let server = RedisServer::start();
    run(async {
        let client = redis::Client::open(server.url()).unwrap();
        let connection = client.get_multiplexed_async_connection().await.unwrap();
        let data = Redis::new(Resending(connection));
        let mut claim = data.claim("a", FencingToken::MAX).await.unwrap();
        for expected in [10, 20] {
            let replies: (u32,) = claim.run(redis::pipe().incr("a", 10)).await.unwrap();
            assert_eq!(replies, (expected,));
        }
    });
}
