//! Queries the servers for `doctor`.

use redis::Pipeline;

use super::{
    Redis,
    config::Config,
    findings::{
        SENTINELS, SLOTS, clock, disk, eviction, memory, persistence, replicas, rights, verdict,
        version,
    },
    handshake,
    link::Link,
    reply::{array, number, string},
    sentinel::Watch,
};
use crate::backend::{
    Failure,
    health::{Finding, Verdict},
};

impl Redis {
    /// What each server says that can cost a lock.
    pub(super) async fn examine(&self) -> Result<Vec<Finding>, Failure> {
        let links = self.servers.links().await?;
        let mut findings = Vec::new();
        if let Some(sentinels) = Watch::new(&self.config) {
            let count = sentinels.watchers().await;
            let verdict = verdict(count < 3, Verdict::Risk);
            findings.push(SENTINELS.found(verdict, count.to_string()));
        }
        if let Some(count) = self.servers.slots_of_nobody() {
            let verdict = verdict(count > 0, Verdict::Danger);
            findings.push(SLOTS.found(verdict, format!("{count} slots without a primary")));
        }
        for link in &links {
            for finding in examine(link, &self.config, false).await? {
                findings.push(match links.len() {
                    1 => finding,
                    _ => finding.at(link.address.to_string()),
                });
            }
        }
        Ok(findings)
    }
}

/// What the server behind `link` says of itself. Where several vote, the others make up for one
/// that forgets, and compare its clock.
pub(super) async fn examine(
    link: &Link,
    config: &Config,
    votes: bool,
) -> Result<Vec<Finding>, Failure> {
    let mut questions = Pipeline::new();
    questions.cmd("INFO");
    questions.cmd("TIME");
    questions.cmd("CONFIG").arg("GET").arg("appendfsync");
    questions.add_command(handshake::rights(config).command);
    let replies = link.ask_all(&questions).await?;
    let [info, time, fsync, missing] = &replies[..] else {
        return Err(super::failure::garbage("too few replies"));
    };
    let info = string(info).unwrap_or_default();
    let mut findings = vec![version(info), eviction(info), memory(info), disk(info)];
    findings.push(rights(&handshake::missing(missing)));
    if votes {
        return Ok(findings);
    }
    findings.extend(persistence(info, fsync));
    findings.push(replicas(info, config.replicas));
    if let Some(server) = array(time).and_then(|parts| number(parts.first()?)) {
        let here = config.clock.wall_micros() / 1000;
        findings.push(clock(here, server.unsigned_abs() * 1000));
    }
    Ok(findings)
}
