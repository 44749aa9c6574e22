//! Random sequences of every call against the reference model, on every real store.

use leasehold_testkit::{deployments::Kind, on_deployments, spec::seeds};
use leasehold_tests::{sequences::suite, topology};

on_deployments! {
    #[ignore = "slow"]
    follows_the_model: any => check;
    short: bucket etcd file kubernetes mysql postgres redis redlock zookeeper;
}

fn check(kind: Kind) {
    let on = |store| suite(store, seeds(4, 60));
    match kind {
        Kind::Bucket => on("s3").run::<topology::S3>(),
        Kind::Etcd => on("etcd").run::<topology::Etcd>(),
        Kind::File => on("file").run::<topology::File>(),
        Kind::Kubernetes => on("kubernetes").run::<topology::Kubernetes>(),
        Kind::Mysql => on("mysql").run::<topology::Mysql>(),
        Kind::Postgres => on("postgres").run::<topology::Postgres>(),
        Kind::Redis => on("redis").run::<topology::Redis>(),
        Kind::RedisCluster => on("redis").run::<topology::Cluster>(),
        Kind::RedisSentinel => on("redis").run::<topology::Sentinel>(),
        Kind::Redlock => on("redlock").run::<topology::Redlock>(),
        Kind::ZooKeeper => on("zookeeper").run::<topology::ZooKeeper>(),
    }
}
