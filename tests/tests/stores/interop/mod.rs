//! Other languages' lock libraries, the real ones, on a key of ours: each excludes us and we it.
//!
//! `cargo test --test stores interop:: -- --ignored` runs them. Libraries are installed below
//! `target/interop` by their languages' ordinary clients.

// A driver is for one test alone: its futures stay where they are.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::future_not_send
)]

mod etcd;
mod fixture;
mod foreign;
mod install;
mod queue;
mod redisson;
mod string_lock;
mod symfony;
mod zookeeper;

use fixture::{require_all, say};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_locks_of_python_exclude_us_and_we_them() {
    require_all(&["python3"]);
    string_lock::check(&install::python, &["redis-py"], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_locks_of_node_exclude_us_and_we_them() {
    let libraries = ["redlock@5", "redlock@4", "@sesamecare-oss/redlock"];
    require_all(&["node", "npm"]);
    string_lock::check(&install::node, &libraries, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_locks_of_php_exclude_us_and_we_them() {
    require_all(&["php"]);
    string_lock::check(&install::php, &["laravel"], 1).await;
    symfony::check(install::php()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_locks_of_go_exclude_us_and_we_them() {
    let libraries = ["redsync", "bsm/redislock"];
    require_all(&["go"]);
    string_lock::check(&install::go, &libraries, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_redlocks_of_python_exclude_us_on_the_same_nodes_and_we_them() {
    let libraries = ["redlock-ng", "pottery"];
    require_all(&["python3"]);
    string_lock::check(&install::python_quorum, &libraries, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_redlocks_of_node_exclude_us_on_the_same_nodes_and_we_them() {
    let libraries = ["redlock@5", "redlock@4", "@sesamecare-oss/redlock"];
    require_all(&["node", "npm"]);
    string_lock::check(&install::node, &libraries, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_redlocks_of_go_exclude_us_on_the_same_nodes_and_we_them() {
    require_all(&["go"]);
    string_lock::check(&install::go, &["redsync"], 3).await;
}

/// It keeps a hash where we keep a string, so neither can join the other, and neither harms it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_redisson_and_we_refuse_each_other_with_a_clear_word() {
    require_all(&["java", "mvn"]);
    redisson::check(&install::java).await;
    say("redisson: passed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_etcdctl_and_we_stand_in_one_queue() {
    require_all(&["etcd", "etcdctl"]);
    etcd::check_etcdctl().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_go_s_etcd_client_and_we_stand_in_one_queue() {
    require_all(&["etcd", "go"]);
    etcd::check_go(&install::go_etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_kazoo_and_we_stand_in_one_queue() {
    require_all(&["java", "python3"]);
    zookeeper::check(&install::python_zookeeper(), "lock", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other lock libraries"]
async fn b18_curator_and_we_stand_in_one_queue() {
    require_all(&["java", "mvn"]);
    let driver = install::java_zookeeper();
    zookeeper::check(&driver, "mutex", "").await;
    zookeeper::check(&driver, "write", "?layout=read-write").await;
}
