//! Kubernetes: a real API server, and processes that find their credentials as a pod does.

use std::{
    fs,
    path::Path,
    process::{Child, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold_testkit::{platform, servers::KubernetesServer};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Deployment, doctor, program};

pub(crate) mod kubeconfig;

const MANIFESTS: [&str; 4] = [
    include_str!("../../../../examples/kubernetes/role.yaml"),
    include_str!("../../../../examples/kubernetes/leader.yaml"),
    include_str!("../../../../examples/kubernetes/crontab.yaml"),
    include_str!("../../../../examples/kubernetes/cronjob.yaml"),
];
const FLOW_CONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";

/// A namespace to which the documented manifests were applied.
struct Cluster {
    server: KubernetesServer,
    namespace: String,
    /// What a pod has in `/var/run`.
    run: TempDir,
}

impl Cluster {
    fn start() -> Self {
        let server = KubernetesServer::start();
        let (namespace, run) = (server.namespace(), TempDir::new().unwrap());
        let manifests = run.path().join("manifests.yaml");
        // The documented job must be due.
        let now = humantime::format_rfc3339(std::time::SystemTime::now()).to_string();
        let schedule = format!("{} {} * * *", &now[14..16], &now[11..13]);
        let text = MANIFESTS.join("---\n").replace("0 6 * * 1-5", &schedule);
        fs::write(&manifests, text).unwrap();
        // A workload that this level would refuse gets a warning.
        let level = "pod-security.kubernetes.io/warn=restricted";
        let labelled = server
            .kubectl()
            .args(["label", "namespace", &namespace, level])
            .output();
        assert!(labelled.unwrap().status.success());
        let mut kubectl = server.kubectl();
        kubectl.args(["apply", "--validate=strict", "-n", &namespace, "-f"]);
        let output = kubectl.arg(manifests).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        let this = Self {
            server,
            namespace,
            run,
        };
        let account = this.account();
        fs::create_dir_all(&account).unwrap();
        fs::write(account.join("namespace"), &this.namespace).unwrap();
        fs::copy(this.server.authority().ca(), account.join("ca.crt")).unwrap();
        let token = this.issue_token("first");
        let leases = this.path("apis/coordination.k8s.io/v1", "leases");
        until("RBAC follows", || this.status(&token, &leases) == 200);
        this
    }

    fn account(&self) -> std::path::PathBuf {
        self.run.path().join("secrets/kubernetes.io/serviceaccount")
    }

    fn path(&self, group: &str, resource: &str) -> String {
        format!("/{group}/namespaces/{}/{resource}", self.namespace)
    }

    fn status(&self, token: &str, path: &str) -> u16 {
        let reply = self.server.request(token, "GET", path, &Value::Null);
        reply.unwrap().0
    }

    /// Replaces the token file as the kubelet does. Deleting the Secret `name` revokes the token.
    fn issue_token(&self, name: &str) -> String {
        let secret = json!({ "metadata": { "name": name } });
        let secrets = self.path("api/v1", "secrets");
        self.server.admin("POST", &secrets, &secret);
        let bound = json!({ "apiVersion": "v1", "kind": "Secret", "name": name });
        let request = json!({ "spec": { "boundObjectRef": bound } });
        let path = self.path("api/v1", "serviceaccounts/leasehold/token");
        let reply = self.server.admin("POST", &path, &request);
        let token = reply["status"]["token"].as_str().unwrap();
        let staged = self.account().join("staged");
        fs::write(&staged, token).unwrap();
        fs::rename(staged, self.account().join("token")).unwrap();
        token.into()
    }

    /// The URL for the service account's token file, outside a pod.
    fn url(&self) -> String {
        let user = json!({ "tokenFile": self.account().join("token") });
        self.server.url_as(&self.namespace, &user)
    }

    /// Starts the container of a stored manifest on a new machine, with `script` as its job.
    fn pod(&self, group: &str, object: &str, pointer: &str, script: &str) -> Child {
        const BOOT: &str = r#"mount -n --bind "$0" /proc/sys/kernel/random/boot_id &&
            mount -n --bind . /var/run && exec "$@""#;
        static MACHINES: AtomicU32 = AtomicU32::new(0);
        let path = self.path(group, object);
        let object = self.server.admin("GET", &path, &Value::Null);
        let pod = object.pointer(pointer).unwrap();
        assert_eq!(pod["serviceAccountName"], "leasehold");
        let list = |field: &str| pod["containers"][0][field].as_array().unwrap().iter();
        let text = |it: &Value| it.as_str().unwrap().to_owned();
        let arguments = list("command").map(text).skip(1);
        let machine = format!("machine-{}", MACHINES.fetch_add(1, Ordering::Relaxed));
        fs::write(self.run.path().join(&machine), &machine).unwrap();
        let mut command = platform::unshare("--mount");
        command
            .args(["sh", "-c", BOOT, &machine])
            .arg(program())
            .args(arguments.take_while(|it| it != "--"))
            .args(["--ttl", "12s", "--", "sh", "-c", script])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env(
                "KUBERNETES_SERVICE_PORT",
                self.server.address().port().to_string(),
            )
            .envs(list("env").map(|it| (text(&it["name"]), text(&it["value"]))))
            .current_dir(self.run.path())
            .stdin(Stdio::piped());
        command.spawn().unwrap()
    }

    /// The fencing tokens that jobs have appended to the file `log`.
    fn tokens(&self, log: impl AsRef<Path>) -> Vec<u64> {
        let log = fs::read_to_string(self.run.path().join(log)).unwrap_or_default();
        log.lines().map(|it| it.parse().unwrap()).collect()
    }
}

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed().as_secs() < 90, "not: {what}");
        sleep(Duration::from_millis(50));
    }
}

/// A job that logs its token, and ends with its standard input.
fn job(log: &str) -> String {
    format!("echo $LEASEHOLD_FENCING_TOKEN >>{log}; exec cat")
}

#[test]
#[ignore = "slow"]
fn the_documented_deployment_has_one_leader_and_fails_over() {
    platform::require_linux();
    let cluster = Cluster::start();
    assert_eq!(doctor(&cluster.url()).warnings(), [""; 0]);
    let (object, spec) = ("deployments/scheduler", "/spec/template/spec");
    let replica = || cluster.pod("apis/apps/v1", object, spec, &job("terms"));
    let mut leader = replica();
    until("one leads", || cluster.tokens("terms").len() == 1);
    let mut standby = replica();
    let lease = cluster.path("apis/coordination.k8s.io/v1", "leases/scheduler");
    until("the other waits", || {
        let lease = cluster.server.admin("GET", &lease, &Value::Null);
        lease.to_string().contains("\\nwaits ")
    });
    assert_eq!(cluster.tokens("terms").len(), 1);
    leader.kill().unwrap();
    leader.wait().unwrap();
    until("the other leads", || cluster.tokens("terms").len() == 2);
    assert!(cluster.tokens("terms").is_sorted_by(|a, b| a < b));
    assert!(standby.wait().unwrap().success());
}

#[test]
#[ignore = "slow"]
fn the_documented_cron_job_runs_once_and_again_after_a_killed_run() {
    platform::require_linux();
    let cluster = Cluster::start();
    let (object, spec) = ("cronjobs/report", "/spec/jobTemplate/spec/template/spec");
    let pod = || cluster.pod("apis/batch/v1", object, spec, &job("runs"));
    let runs_after_three_pods = || {
        for mut pod in [pod(), pod(), pod()].map(|mut it| (it.stdin.take(), it).1) {
            // 124: it waited to see whether the holder has crashed, and another pod took over.
            let status = pod.wait().unwrap();
            assert!(matches!(status.code(), Some(0 | 124)), "{status}");
        }
        cluster.tokens("runs").len()
    };
    let mut killed = pod();
    until("the job runs", || cluster.tokens("runs").len() == 1);
    assert_eq!(runs_after_three_pods(), 1);
    killed.kill().unwrap();
    killed.wait().unwrap();
    until("it is repeated", || runs_after_three_pods() > 1);
    assert_eq!(runs_after_three_pods(), 2);
    assert!(cluster.tokens("runs").is_sorted_by(|a, b| a < b));
}

#[test]
#[ignore = "slow"]
fn a_rotated_token_costs_no_error() {
    let cluster = Cluster::start();
    let old = fs::read_to_string(cluster.account().join("token")).unwrap();
    Deployment::at(cluster.url()).run(|workload| {
        cluster.issue_token("second");
        let secret = cluster.path("api/v1", "secrets/first");
        cluster.server.admin("DELETE", &secret, &Value::Null);
        workload.wait_until("it is revoked", || cluster.status(&old, "/api") == 401);
    });
}

#[test]
#[ignore = "slow"]
fn a_restarted_api_server_keeps_the_locks() {
    let mut server = KubernetesServer::start();
    Deployment::at(server.url())
        .ttl(Duration::from_secs(60))
        .pause(Duration::from_secs(1))
        .allow_errors()
        .run(|_| server.restart());
}

#[test]
#[ignore = "slow"]
fn throttling_is_reported_and_costs_no_lock() {
    let server = KubernetesServer::start();
    let url = server.url();
    let metadata = json!({ "name": "jail" });
    let level = json!({ "metadata": metadata, "spec": { "type": "Limited", "limited": {
        "nominalConcurrencyShares": 0,
        "borrowingLimitPercent": 0,
        "limitResponse": { "type": "Reject" },
    }}});
    let schema = json!({ "metadata": metadata, "spec": {
        "priorityLevelConfiguration": metadata,
        "matchingPrecedence": 100,
        "rules": [{
            "subjects": [{ "kind": "User", "user": { "name": "tester" } }],
            "resourceRules": [{
                "verbs": ["update"],
                "apiGroups": ["*"],
                "resources": ["leases"],
                "namespaces": ["*"],
            }],
        }],
    }});
    let [levels, schemas] =
        ["prioritylevelconfigurations", "flowschemas"].map(|it| format!("{FLOW_CONTROL}/{it}"));
    let deployment = Deployment::at(&url).ttl(Duration::from_secs(30));
    deployment.allow_errors().run(|workload| {
        server.admin("POST", &levels, &level);
        server.admin("POST", &schemas, &schema);
        let is_reported = || doctor(&url).warnings().contains(&"risk: throttling".into());
        workload.wait_until("doctor reports it", is_reported);
        server.admin("DELETE", &format!("{schemas}/jail"), &Value::Null);
    });
}
