//! Real servers that are made to behave as the documentation of a managed service describes, and
//! what happens while a client is idle.

use leasehold::{
    Client,
    backend::{Finding, health::Verdict},
};

mod gaps;
mod mysql;
mod postgres;
mod redis;

/// What `doctor` says about `topic`. Its trial must pass.
async fn finding(client: &Client, topic: &str) -> Finding {
    let findings = client.diagnose().await;
    let has_passed = |it: &Finding| it.topic == "release" && it.verdict == Verdict::Good;
    assert!(findings.iter().any(has_passed), "{findings:#?}");
    let found = findings.iter().find(|it| it.topic == topic).cloned();
    found.unwrap_or_else(|| panic!("no {topic} in {findings:#?}"))
}
