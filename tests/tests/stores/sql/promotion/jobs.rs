//! Cron jobs and their monitors while a standby takes over.

use std::time::UNIX_EPOCH;

use leasehold::{
    ErrorKind, JobCall, JobEnding, OncePer,
    backend::{self, ClientId, Name, Owner, Request},
};
use leasehold_core::{Label, Mode, Ttl};
use tokio::time::sleep;

use super::*;
use crate::common::{daily, minute};

#[test]
#[ignore = "slow"]
fn a_client_that_saw_the_failover_keeps_others_from_repeating_an_occurrence() {
    on_each_deployment!(lose_a_run);
}

#[test]
#[ignore = "slow"]
fn after_a_failover_that_nobody_saw_a_call_runs_but_a_late_start_does_not() {
    on_each_deployment!(fail_over_unseen);
}

#[test]
#[ignore = "slow"]
fn a_planned_failover_under_load_loses_no_job_that_falls_due_afterwards() {
    on_each_deployment!(switch_over_before_the_job);
}

fn job(client: &Client, name: &str, due: u64) -> OncePer {
    client.lock(name).cron(daily(due)).with_record(true)
}

/// Records a run on the day before the minute `due`, and leaves no client behind.
async fn add_history(url: &str, name: &str, due: u64) {
    let (start, cron) = ((due - 24 * 60) * 60_000, daily(due));
    let label =
        format!("job1,succeeded,token=1,start={start},elapsed=0,period=86400000,cron={cron}");
    let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::new(label).unwrap());
    let name = Name::new(format!("leasehold-job.{name}")).unwrap();
    let request = Request::new(name, owner, Mode::Read, Ttl::new(LONG).unwrap());
    let store = retry(url, || backend::connect(url)).await;
    store.acquire(CallContext::NORMAL, &request).await.unwrap();
}

async fn run(job: OncePer) {
    let run = job.call().await.unwrap().into_run().expect("it runs");
    run.finish(JobEnding::Succeeded).await.unwrap();
}

fn assert_unconfirmed(call: leasehold::Result<JobCall>) {
    crate::common::assert_error(&call.unwrap_err(), ErrorKind::Busy, "unconfirmed");
}

/// The jobs that a new client lists as unconfirmed.
async fn unconfirmed(url: &str) -> Vec<String> {
    let jobs = connect_with_defaults(url).await.jobs("").await.unwrap();
    let jobs = jobs.into_iter().filter(|it| it.is_unconfirmed());
    jobs.map(|it| it.name).collect()
}

/// The witness only holds a lock, and has nothing to do with the job. The second call waits through
/// the grace period.
async fn lose_a_run<S: Replicated>(mut servers: S) {
    let (url, due) = (&servers.url(), minute() - 1);
    add_history(url, "billing", due).await;
    add_history(url, "later", due + 60).await;
    let witness = client_of(&mut servers).await;
    servers.promote();
    let guard = hold(&witness, "leader").await;
    run(job(&connect_with_defaults(url).await, "billing", due)).await;
    servers.fail_over();
    let host = connect_with_defaults(url).await;
    assert_unconfirmed(job(&host, "billing", due).call().await);
    assert_eq!(unconfirmed(url).await, ["billing"]);
    guard.release().await.unwrap();
}

async fn fail_over_unseen<S: Replicated>(mut servers: S) {
    let (url, due) = (&servers.url(), minute() - 1);
    for name in ["called", "line"] {
        add_history(url, name, due).await;
    }
    servers.add_standby().await;
    servers.promote();
    run(job(&connect_with_defaults(url).await, "line", due)).await;
    servers.fail_over();
    let host = connect_with_defaults(url).await;
    run(job(&host, "called", due)).await;
    assert_eq!(unconfirmed(url).await, [""; 0]);
    assert_unconfirmed(job(&host, "line", due).with_late_start(true).call().await);
    assert_eq!(unconfirmed(url).await, ["line"]);
}

/// A holder follows the switchover. The job's only call comes seven seconds late.
async fn switch_over_before_the_job<S: Replicated>(mut servers: S) {
    let host = client_of(&mut servers).await;
    let guard = hold(&host, "leader").await;
    servers.switch_over().await;
    let due = minute() + 1;
    sleep(Duration::from_secs(due * 60 + 7).saturating_sub(UNIX_EPOCH.elapsed().unwrap())).await;
    run(job(&host, "backup", due).with_wait(AT_ONCE)).await;
    let record = host.inspect("leasehold-job.backup").await.unwrap();
    assert!(
        record.lost_before.is_some(),
        "the host has seen the failover"
    );
    guard.release().await.unwrap();
}
