//! Kubernetes Leases against client-go's leader election, which `benches/kubernetes_election.go`
//! drives.

use std::process::Command;

use anyhow::Result;
use leasehold_testkit::servers::KubernetesServer;
use serde_json::json;

use crate::{
    etcd,
    figures::{self, LEASEHOLD, Run},
    go,
    hand_off::{self, HOLD},
    report::Report,
};

const WAITERS: usize = 8;

/// client-go's hand-offs in a round. They are few, because each waits for a poll.
const GO_GRANTS: usize = 8;

pub(crate) async fn hand_off(report: &mut Report) -> Result<()> {
    let program = go::build("kubernetes_election", "kubernetes")?;
    let server = KubernetesServer::start_with(&etcd::options());
    let kubeconfig = server.kubeconfig(&json!({}), &json!({ "token": "tester" }));
    let mut go = Command::new(program);
    go.arg(format!("-kubeconfig={}", kubeconfig.display()))
        .arg(format!("-namespace={}", server.namespace()))
        .args([format!("-waiters={WAITERS}"), format!("-hold={HOLD:?}")])
        .arg(format!("-grants={}", GO_GRANTS * report.rounds));
    let baseline = figures::printed_by(&mut go)?;

    let clients = hand_off::clients(&server.url(), WAITERS + 1).await?;
    let mut table = hand_off::table("Kubernetes", WAITERS);
    for samples in baseline.chunks(GO_GRANTS) {
        table.add("client-go `leaderelection`", Run::of(samples.to_vec()));
        table.add(LEASEHOLD, hand_off::round(&clients).await?);
    }
    report.detail(table);
    Ok(())
}
