//! Random sequences of every call against the reference model, on every real store.

use leasehold_testkit::spec::seeds;
use leasehold_tests::{sequences::suite, topology};

macro_rules! on {
    ($($(#[$tier:meta])? $test:ident: $store:literal, $topology:ident;)+) => {$(
        $(#[$tier])?
        #[test]
        fn $test() {
            suite($store, seeds(4, 60)).run::<topology::$topology>();
        }
    )+};
}

on! {
    bucket_follows_the_model: "s3", S3;
    etcd_follows_the_model: "etcd", Etcd;
    file_follows_the_model: "file", File;
    kubernetes_follows_the_model: "kubernetes", Kubernetes;
    mysql_follows_the_model: "mysql", Mysql;
    postgres_follows_the_model: "postgres", Postgres;
    redis_follows_the_model: "redis", Redis;
    redlock_follows_the_model: "redlock", Redlock;
    zookeeper_follows_the_model: "zookeeper", ZooKeeper;
    #[ignore = "deep: the servers are those of Redis"]
    redis_cluster_follows_the_model: "redis", Cluster;
    #[ignore = "deep: the servers are those of Redis"]
    redis_sentinel_follows_the_model: "redis", Sentinel;
}
