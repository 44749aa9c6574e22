//! Random operations on a real server: the simulated one is as good as its likeness to this.

use leasehold::backend::redis::Config;
use leasehold_testkit::servers::RedisServer;
use leasehold_tests::differential::{self, Pace};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn random_operations_are_answered_alike() {
    let server = RedisServer::start();
    for seed in 1..=20 {
        server.cli(&["FLUSHALL"]);
        let config = Config::from_url(&server.url()).unwrap();
        differential::answers(config, Pace::SLOW, seed, 150).await;
    }
}
