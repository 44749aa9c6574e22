//! Finds the primary among the hosts of a URL, and checks that they are one store.

use std::{collections::BTreeSet, time::Duration};

use leasehold_core::Instant;

use super::{Connection, last};
use crate::{
    backend::{
        Cause, Failure, Finding,
        common::sql::skew,
        health::Check,
        hedge,
        postgres::{config::Config, failure, sequence::NOW},
    },
    error::ErrorKind,
    task::JoinSet,
};

const HOSTS: Check = Check::new(
    "hosts",
    "clients that use different servers do not exclude each other",
    "list one primary and its standbys",
);

/// Once a writable server has answered, the others get as long again, within these bounds. They fail
/// no connection, and only limit the search for a second primary.
const SHORTEST_GRACE: Duration = Duration::from_millis(250);
const LONGEST_GRACE: Duration = Duration::from_secs(1);

const PROBE: &str = "SELECT NOT current_setting('transaction_read_only')::bool, \
    pg_is_in_recovery(), date_part('epoch', pg_postmaster_start_time()) || current_database()";

/// A host that has answered.
struct Host {
    connection: Connection,
    is_writable: bool,
    is_standby: bool,
    /// The same for two poolers in front of one database.
    instance: String,
    /// The same for a primary and its standbys. Empty if this user may not read it.
    cluster: String,
}

/// The answer of each host, in the URL's order.
type Survey = Vec<Result<Host, Failure>>;

/// Connects to the first writable host that answers in time, and returns its index.
pub(crate) async fn dial(config: &Config, id: u64) -> Result<(usize, Connection), Failure> {
    if config.servers.len() == 1 {
        return Ok((0, Connection::open(config, 0, id, Duration::ZERO).await?));
    }
    let survey = survey(config, id, Instant::MAX, SHORTEST_GRACE).await;
    check(config, &survey)?;
    let mut reasons = Vec::new();
    for (index, host) in survey.into_iter().enumerate() {
        match host {
            Ok(host) if host.is_writable => return Ok((index, host.connection)),
            Ok(_) => reasons.push(failure::read_only()),
            Err(failure) => reasons.push(failure),
        }
    }
    // That one is unavailable says less than that another refuses.
    let is_outage = |it: &Failure| it.kind() == ErrorKind::Unavailable;
    let reason =
        (reasons.into_iter()).min_by_key(|it| (is_outage(it), !it.is_caused_by(Cause::ReadOnly)));
    Err(reason.unwrap_or_else(|| Failure::invalid("the URL names no server")))
}

/// What `doctor` reports about several hosts. It waits longer for each than a client does.
pub(crate) async fn diagnose(config: &Config) -> Vec<Finding> {
    if config.servers.len() < 2 {
        return Vec::new();
    }
    let (clock, limit) = (&config.clock, config.call_timeout / 2);
    let survey = survey(config, 0, clock.now().after(limit), limit).await;
    let mut findings = vec![judge(config, &survey)];
    for (server, host) in config.servers.iter().zip(survey) {
        if let Some(mut standby) = host.ok().filter(|it| !it.is_writable) {
            let sql = format!("SELECT {NOW}");
            let now = async { last(&standby.connection.query(&sql).await?)?.number(0) };
            let finding = clock.within(limit / 2, skew::examine(clock, now)).await;
            findings.extend(finding.and_then(|it| Some(it.ok()?.at(server.to_string()))));
        }
    }
    findings
}

fn judge(config: &Config, survey: &Survey) -> Finding {
    if let Err(failure) = check(config, survey) {
        let fix = failure.hint().unwrap_or_default().to_owned();
        return HOSTS.danger(failure.message()).with_fix(fix);
    }
    let mut hosts = config.servers.iter().zip(survey);
    match hosts.find_map(|(server, host)| Some((server, host.as_ref().err()?))) {
        Some((server, failure)) => HOSTS
            .unknown(format!("{server} could not be checked: {failure}"))
            .with_fix("check that it is a standby, or remove it from the URL"),
        None => HOSTS.good(format!("{} hosts, with one primary", survey.len())),
    }
}

/// Probes all hosts at once, until `end` or until the grace period is over.
async fn survey(config: &Config, id: u64, mut end: Instant, grace: Duration) -> Survey {
    let (clock, mut probes, mut survey) = (&config.clock, JoinSet::new(), Survey::new());
    let begun = clock.now();
    let probe = |index, pause| {
        let config = config.clone();
        async move {
            config
                .clock
                .sleep_until(config.clock.now().after(pause))
                .await;
            (index, probe(&config, index, id).await)
        }
    };
    for index in 0..config.servers.len() {
        probes.spawn(probe(index, Duration::ZERO));
        survey.push(Err(Failure::unavailable("timed out")));
    }
    let mut silent = BTreeSet::from_iter(0..survey.len());
    while !silent.is_empty()
        && let Some(Some(joined)) = clock.within(end - clock.now(), probes.join_next()).await
    {
        let Ok((index, host)) = joined else { continue };
        silent.remove(&index);
        if host.as_ref().is_ok_and(|it| it.is_writable) {
            let now = clock.now();
            end = end.min(now.after((now - begun).min(LONGEST_GRACE).max(grace)));
        } else if end == Instant::MAX && host.as_ref().err().is_none_or(Failure::is_transient) {
            // It may restart or be promoted long before a silent host times out.
            probes.spawn(probe(index, hedge::DELAY));
        }
        survey[index] = host;
    }
    survey
}

async fn probe(config: &Config, index: usize, id: u64) -> Result<Host, Failure> {
    let mut connection = Connection::open(config, index, id, Duration::ZERO).await?;
    let with_cluster = format!("{PROBE}, system_identifier FROM pg_control_system()");
    let rows = match connection.query(&with_cluster).await {
        Err(error) if error.is_unsupported() => connection.query(PROBE).await?,
        rows => rows?,
    };
    let row = last(&rows)?;
    Ok(Host {
        connection,
        is_writable: row.is(0),
        is_standby: row.is(1),
        instance: row.text(2).into(),
        cluster: row.text(3).into(),
    })
}

/// Refuses a second writable server, and a standby of another cluster.
fn check(config: &Config, survey: &Survey) -> Result<(), Failure> {
    let hosts = config.servers.iter().zip(survey);
    let hosts = hosts.filter_map(|(server, host)| Some((server, host.as_ref().ok()?)));
    let Some((first, primary)) = hosts.clone().find(|it| it.1.is_writable) else {
        return Ok(());
    };
    for (other, host) in hosts {
        let are_known = !host.cluster.is_empty() && !primary.cluster.is_empty();
        if are_known && host.cluster != primary.cluster && (host.is_writable || host.is_standby) {
            let message = format!("{first} and {other} belong to different PostgreSQL clusters");
            return Err(Failure::invalid(message).with_hint("list one primary and its standbys"));
        }
        // This ends when an operator stops the former primary, so clients retry.
        if host.is_writable && host.instance != primary.instance {
            let message = format!("both {first} and {other} are writable");
            return Err(Failure::unavailable(message)
                .with_hint("stop the former primary, or remove it from the URL"));
        }
    }
    Ok(())
}
