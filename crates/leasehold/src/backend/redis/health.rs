//! Queries the servers for `doctor`.

use std::{sync::Arc, time::Duration};

use redis::{Pipeline, Value};

use super::{
    Redis,
    config::Config,
    connection::{Connection, RawConnection},
    failure,
    findings::{
        PARTITION, REPLICA_CLOCK, ROLE, SHARD, SLOTS, clock, disk, eviction, grace, memory,
        node_timeout, persistence, replica_clock, replicas, verdict, version,
    },
    reply::{array, number, string},
    sentinel::Watch,
};
use crate::{
    backend::{
        CallContext, Failure, Sent,
        health::{Finding, Verdict},
    },
    clock::Clock,
    task::spawn,
};

impl Redis {
    /// What each server says that can cost a lock.
    pub(super) async fn examine(&self, cx: &CallContext) -> Result<Vec<Finding>, Failure> {
        let (connections, missing) = self.servers.probe(cx).await;
        let is_alone = connections.len() == 1 && missing.is_none();
        let mut findings = match missing {
            Some(failure) if connections.is_empty() => return Err(failure),
            Some(it) if it.is_transient() => vec![SHARD.danger(it.message())],
            Some(it) => vec![SHARD.danger(it.message()).caused_by(it.kind(), it.hint())],
            None => Vec::new(),
        };
        let mut tasks = Vec::new();
        for connection in &connections {
            let connection = Arc::clone(connection);
            let config = self.config.clone();
            tasks.push(spawn(
                async move { examine(&connection, &config, false).await },
            ));
        }
        if let Some(sentinels) = Watch::new(&self.config, &self.router) {
            findings.extend(sentinels.diagnose().await);
            for connection in &connections {
                findings.push(
                    match connection.ask(redis::cmd("WAIT").arg(0).arg(1)).await {
                        Ok(_) => PARTITION.good("WAIT is allowed"),
                        Err(fault) => PARTITION.risk(Failure::from(fault).message()),
                    },
                );
            }
        }
        if let Some(count) = self.servers.slots_of_nobody() {
            let verdict = verdict(count > 0, Verdict::Danger);
            findings.push(SLOTS.found(verdict, format!("{count} slots without a primary")));
            if let Some(connection) = connections.first() {
                let mut question = redis::cmd("CONFIG");
                question.arg("GET").arg("cluster-node-timeout");
                let reply = connection.ask(&question).await;
                findings.push(node_timeout(&reply.unwrap_or(Value::Nil)));
            }
        }
        for (connection, task) in connections.iter().zip(tasks) {
            for finding in task.await.map_err(|_| Failure::panicked())?? {
                findings.push(if is_alone || finding.place.is_some() {
                    finding
                } else {
                    finding.at(connection.address.to_string())
                });
            }
        }
        Ok(findings)
    }
}

/// What the server behind `connection` says of itself. Where several vote, the others make up for one
/// that forgets, and compare its clock.
pub(super) async fn examine(
    connection: &Connection,
    config: &Config,
    votes: bool,
) -> Result<Vec<Finding>, Failure> {
    let mut questions = Pipeline::new();
    questions.cmd("INFO");
    questions.cmd("TIME");
    questions.cmd("CONFIG").arg("GET").arg("appendfsync");
    let replies = connection.ask_all(&questions).await?;
    let [info, time, fsync] = &replies[..] else {
        return Err(failure::garbage("too few replies"));
    };
    let info = string(info).unwrap_or_default();
    let mut findings = vec![version(info), eviction(info), memory(info), disk(info)];
    findings.push(connection.missing_commands(config).await?.finding());
    if connection.server.has_replicas.is_none() {
        findings.push(ROLE.unknown("the server tells neither ROLE nor INFO replication"));
    }
    if votes {
        return Ok(findings);
    }
    findings.push(grace(config.grace, connection.protection().await?));
    findings.extend(persistence(info, fsync));
    findings.push(replicas(info, config.replicas));
    if let Some(server) = array(time).and_then(|parts| number(parts.first()?)) {
        let here = config.clock.wall_micros() / 1000;
        findings.push(clock(here, server.unsigned_abs() * 1000));
    }
    findings.extend(replica_clocks(connection, config).await);
    Ok(findings)
}

/// Compares the clock of each replica with that of the primary behind `connection`.
async fn replica_clocks(connection: &Connection, config: &Config) -> Vec<Finding> {
    let role = connection
        .ask(&redis::cmd("ROLE"))
        .await
        .unwrap_or(Value::Nil);
    let role = redis::from_redis_value::<(String, i64, Vec<Value>)>(role);
    let primary = offset(&config.clock, async {
        Ok(connection.ask(&redis::cmd("TIME")).await?)
    })
    .await;
    let (Ok((_, _, replicas)), Ok(primary)) = (role, primary) else {
        return vec![REPLICA_CLOCK.unknown("ROLE or TIME failed on the primary")];
    };
    // Leaves time for the other checks.
    let mut tasks = Vec::new();
    let limit = config.call_timeout / 5;
    for (host, port, _) in replicas
        .into_iter()
        .flat_map(redis::from_redis_value::<(String, u16, i64)>)
    {
        let replica = config.at(connection.address.with_host(&host, port));
        tasks.push(spawn(async move {
            let finding = match replica.clock.within(limit, offset_of(&replica)).await {
                Some(Ok((least, most))) => {
                    // Only the skew that latency cannot explain.
                    let skew = (least - primary.1).max(primary.0 - most).max(0);
                    replica_clock(Duration::from_millis(skew.unsigned_abs()))
                }
                Some(Err(it)) => REPLICA_CLOCK
                    .unknown(it.message())
                    .caused_by(it.kind(), it.hint()),
                None => REPLICA_CLOCK.unknown(format!("no response within {limit:?}")),
            };
            finding.at(replica.address.to_string())
        }));
    }
    let mut findings = Vec::new();
    for task in tasks {
        findings.extend(task.await);
    }
    findings
}

async fn offset_of(server: &Config) -> Result<(i64, i64), Failure> {
    let mut connection = RawConnection::open(server).await?;
    let time = async {
        let reply = redis::cmd("TIME").query_async(&mut connection.inner).await;
        reply.map_err(|error| failure::from_error(&error, Sent::No))
    };
    offset(&server.clock, time).await
}

/// Lower and upper bound, in milliseconds, of how far the reply to `TIME` is ahead of `clock`.
async fn offset(
    clock: &Clock,
    time: impl Future<Output = Result<Value, Failure>>,
) -> Result<(i64, i64), Failure> {
    let now = || clock.now().as_millis().cast_signed();
    let sent = now();
    let reply = time.await?;
    let received = now();
    let (seconds, micros): (u32, u32) =
        redis::from_redis_value(reply).map_err(|_| failure::garbage("TIME"))?;
    let server = i64::from(seconds) * 1000 + i64::from(micros / 1000);
    Ok((server - received - 1, server - sent + 1))
}
