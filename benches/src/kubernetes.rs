//! Kubernetes Leases against client-go's leader election, which `benches/kubernetes_election.go`
//! drives.

use std::{env, process::Command};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::servers::KubernetesServer;
use serde_json::json;

use crate::{
    etcd,
    figures::{self, LEASEHOLD, Run},
    hand_off::{self, HOLD},
    report::Report,
    root,
};

const WAITERS: usize = 8;

/// client-go's hand-offs in a round. They are few, because each waits for a poll.
const GO_GRANTS: usize = 8;

pub(crate) async fn hand_off(report: &mut Report) -> Result<()> {
    let program = env::current_exe()?.with_file_name("kubernetes-election");
    let status = Command::new("go")
        .current_dir(root().join("tests/interop/kubernetes"))
        .args(["build", "-o"])
        .args([&program, &root().join("benches/kubernetes_election.go")])
        .status()
        .context("the Kubernetes baseline needs Go: install it, or select other parts")?;
    ensure!(status.success(), "go build: {status}");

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
