//! Locks on the Leases of a real API server.

use leasehold::Client;
use leasehold_testkit::servers::KubernetesServer;
use leasehold_tests::topology::shared::kubernetes;
use serde_json::Value;

use crate::common::connect;

mod access;
mod client_go;
mod leases;
mod listing;
mod mock;
mod overwritten;
mod pauses;

/// A namespace of one test, as its administrator sees it.
struct Namespace {
    server: &'static KubernetesServer,
    name: String,
    url: String,
}

impl Namespace {
    fn new() -> Self {
        let (server, name) = kubernetes();
        let url = server.url_at(server.address(), &name);
        Self { server, name, url }
    }

    async fn client(&self) -> Client {
        connect(&self.url).await
    }

    /// A request about the Lease `name`, or about all if that is empty.
    fn send(&self, method: &str, name: &str, body: &Value) -> Value {
        let namespace = &self.name;
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}");
        self.server.admin(method, path.trim_end_matches('/'), body)
    }

    fn lease(&self, name: &str) -> Value {
        self.send("GET", name, &Value::Null)
    }

    fn names(&self) -> Vec<String> {
        let name = |lease: &Value| lease["metadata"]["name"].as_str().unwrap().to_owned();
        let list = self.lease("");
        list["items"].as_array().unwrap().iter().map(name).collect()
    }
}
