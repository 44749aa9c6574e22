//! A Kubernetes API server with RBAC, on an etcd of its own. There are no nodes or controllers.

// Part of tests: panics when the server fails.
#![allow(clippy::missing_panics_doc)]

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    crypto::ring,
    pki_types::{CertificateDer, pem::PemObject},
};
use serde_json::{Value, json};

use super::{Authority, EtcdCluster, EtcdOptions, Port, member::Member, require};

/// `admin` may do anything. `tester` has the documented verbs on the Leases of all namespaces.
const TOKENS: &str = "admin,admin,1,system:masters\ntester,tester,2\n";

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// An API server whose clients log in with tokens, or with certificates of its [`Authority`].
#[derive(Debug)]
pub struct KubernetesServer {
    // In this order: the server ends before its etcd.
    process: Member,
    etcd: EtcdCluster,
    port: Port,
    authority: Authority,
    tls: Arc<ClientConfig>,
    names: AtomicU32,
}

impl KubernetesServer {
    /// The verbs of the documented Role.
    pub const VERBS: [&str; 6] = ["get", "create", "update", "watch", "list", "delete"];

    /// Starts a server.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&EtcdOptions::default())
    }

    /// Starts a server on an etcd with these settings.
    #[must_use]
    pub fn start_with(etcd: &EtcdOptions) -> Self {
        let program = require("kube-apiserver");
        let authority = Authority::new();
        let mut this = Self {
            process: Member::new("kubernetes-", etcd.until_exit),
            etcd: EtcdCluster::start_with(1, etcd),
            port: Port::reserve(),
            tls: trusting(&authority),
            authority,
            names: AtomicU32::new(0),
        };
        fs::write(this.process.folder().join("tokens"), TOKENS).expect("a file of ours");
        let (identity, ca) = (this.authority.server(), this.authority.ca());
        let (cert, key, ca) = (
            identity.cert.display(),
            identity.key.display(),
            ca.display(),
        );
        this.process.set_words(vec![
            program.display().to_string(),
            format!("--etcd-servers=http://{}", this.etcd.address(0)),
            format!("--secure-port={}", this.port.number()),
            format!("--tls-cert-file={cert}"),
            format!("--tls-private-key-file={key}"),
            format!("--client-ca-file={ca}"),
            format!("--service-account-key-file={cert}"),
            format!("--service-account-signing-key-file={key}"),
            "--service-account-issuer=test".into(),
            "--bind-address=127.0.0.1".into(),
            "--advertise-address=127.0.0.1".into(),
            "--endpoint-reconciler-type=none".into(),
            "--cert-dir=.".into(),
            "--token-auth-file=tokens".into(),
            "--authorization-mode=RBAC".into(),
        ]);
        this.launch();
        this.grant("", "tester", &json!({ "verbs": Self::VERBS }));
        this
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// The CA of the server's certificate, and of clients'.
    #[must_use]
    pub const fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The etcd that has its data.
    #[must_use]
    pub const fn etcd(&self) -> &EtcdCluster {
        &self.etcd
    }

    /// Creates an empty namespace.
    #[must_use]
    pub fn namespace(&self) -> String {
        let name = self.unique();
        let namespace = json!({ "metadata": { "name": name } });
        self.admin("POST", "/api/v1/namespaces", &namespace);
        name
    }

    /// The URL of a new namespace.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.address(), &self.namespace())
    }

    /// The URL of `namespace` by another way, such as a proxy.
    #[must_use]
    pub fn url_at(&self, address: SocketAddr, namespace: &str) -> String {
        let cluster = json!({ "server": format!("https://{address}") });
        self.url_with(namespace, &cluster, &json!({ "token": "tester" }))
    }

    /// The URL of `namespace` for a kubeconfig with this `user`.
    #[must_use]
    pub fn url_as(&self, namespace: &str, user: &Value) -> String {
        self.url_with(namespace, &json!({}), user)
    }

    /// The same with further or other fields of the `cluster`.
    #[must_use]
    pub fn url_with(&self, namespace: &str, cluster: &Value, user: &Value) -> String {
        let path = self.kubeconfig(cluster, user);
        format!("kubernetes://{namespace}?kubeconfig={}", path.display())
    }

    /// Writes a kubeconfig with these fields.
    #[must_use]
    pub fn kubeconfig(&self, cluster: &Value, user: &Value) -> PathBuf {
        let defaults = json!({
            "server": format!("https://{}", self.address()),
            "certificate-authority": self.authority.ca(),
        });
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test" } }],
            "clusters": [{ "name": "test", "cluster": merged(defaults, cluster) }],
            "users": [{ "name": "test", "user": user }],
        });
        let path = self.process.folder().join(self.unique());
        fs::write(&path, config.to_string()).expect("a file of ours");
        path
    }

    /// `kubectl` as the administrator, without this machine's settings.
    #[must_use]
    pub fn kubectl(&self) -> Command {
        let config = self.kubeconfig(&json!({}), &json!({ "token": "admin" }));
        let mut command = Command::new(require("kubectl-1.34"));
        command.env_clear().env("HOME", self.process.folder());
        command.env("KUBECONFIG", config);
        command
    }

    /// Gives `user` an RBAC `rule` on the Leases of `namespace`, or of all if that is empty.
    /// Returns once its first verb is allowed.
    pub fn grant(&self, namespace: &str, user: &str, rule: &Value) {
        let (kind, path) = match namespace {
            "" => ("ClusterRole", format!("{RBAC}/cluster")),
            _ => ("Role", format!("{RBAC}/namespaces/{namespace}/")),
        };
        let leases = json!({ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"] });
        let name = self.unique();
        let role = json!({ "metadata": { "name": name }, "rules": [merged(leases, rule)] });
        self.admin("POST", &format!("{path}roles"), &role);
        let binding = json!({
            "metadata": { "name": name },
            "roleRef": { "kind": kind, "name": name },
            "subjects": [{ "kind": "User", "name": user }],
        });
        self.admin("POST", &format!("{path}rolebindings"), &binding);
        let review = json!({ "spec": { "user": user, "resourceAttributes": {
            "group": "coordination.k8s.io",
            "resource": "leases",
            "namespace": namespace,
            "verb": rule["verbs"][0],
            "name": rule["resourceNames"][0],
        }}});
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        let is_allowed = || self.admin("POST", path, &review)["status"]["allowed"] == true;
        assert!(self.process.wait_until(is_allowed), "RBAC does not follow");
    }

    /// The reply to the administrator's request, which must succeed. A `PATCH` is a merge patch.
    #[allow(clippy::must_use_candidate)] // most requests are sent for their effect
    pub fn admin(&self, method: &str, path: &str, body: &Value) -> Value {
        let reply = self.request("admin", method, path, body);
        let (status, reply) = reply.expect("the API server answers");
        assert!(status < 300, "{method} {path}: {reply}");
        reply
    }

    /// The status and the body of the reply to a request with this `token`.
    ///
    /// # Errors
    ///
    /// There is no reply.
    pub fn request(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> io::Result<(u16, Value)> {
        let address = self.address();
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(Duration::from_secs(60)))?;
        socket.set_nodelay(true)?;
        let tls = ClientConnection::new(Arc::clone(&self.tls), address.ip().into());
        let mut stream = StreamOwned::new(tls.map_err(io::Error::other)?, socket);
        let body = body.as_object().map_or(String::new(), |_| body.to_string());
        let patch = if method == "PATCH" {
            "merge-patch+"
        } else {
            ""
        };
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/{patch}json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        let (head, body) = reply.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
        let body = serde_json::from_str(body).unwrap_or_else(|_| body.into());
        Ok((status.ok_or(io::ErrorKind::InvalidData)?, body))
    }

    /// Kills the API server and starts it again; returns when it is ready.
    pub fn restart(&mut self) {
        self.process.kill();
        self.launch();
    }

    fn launch(&mut self) {
        self.process.launch();
        let reply = || self.request("admin", "GET", "/readyz", &Value::Null);
        let is_ready = || reply().is_ok_and(|it| it.0 == 200);
        assert!(self.process.wait_until(is_ready), "it does not start");
    }

    fn unique(&self) -> String {
        format!("test-{}", self.names.fetch_add(1, Ordering::Relaxed))
    }
}

#[allow(deprecated, reason = "the library uses ring too")]
fn trusting(authority: &Authority) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::from_pem_file(authority.ca()));
    let builder = ClientConfig::builder_with_provider(ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder
        .expect("ring has them")
        .with_root_certificates(roots);
    Arc::new(builder.with_no_client_auth())
}

fn merged(mut object: Value, fields: &Value) -> Value {
    for (key, value) in fields.as_object().into_iter().flatten() {
        object[key] = value.clone();
    }
    object
}
