//! The first program of the Rust guide prints what the guide shows.

use leasehold_testkit::servers::RedisServer;
use leasehold_tests::holder::Holder;

use super::HOLDER;
use crate::common::connect;

const GUIDE: &str = include_str!("../../../../docs/rust.md");

#[test]
fn the_guide_has_the_program_that_is_tested() {
    assert!(GUIDE.contains(include_str!("../../../src/guide/sample.rs")));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_first_program_gives_up_on_a_held_lock_and_takes_a_free_one() {
    let server = RedisServer::start();
    let url = server.url();
    let output = || Holder::start(HOLDER, &[&url, "guide"]).remaining_lines();
    let lock = connect(&url).await.lock("invoices/42");
    let guard = lock.acquire().await.unwrap();
    let refusal = output().join("\n").replace(&url, "redis://127.0.0.1:6379");
    let (start, rest) = refusal.split_once(" process ").expect(&refusal);
    assert!(GUIDE.contains(&format!("```text\n{start} ")), "{refusal}");
    assert!(rest.contains(" after "), "{refusal}");
    guard.release().await.unwrap();
    let success = output().join("\n");
    let shown = format!("```text\n{success}\n```");
    assert!(GUIDE.contains(&shown), "{success}");
}
