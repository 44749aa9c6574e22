//! A server with the API of Amazon S3: SeaweedFS.

use std::{
    iter,
    net::SocketAddr,
    path::PathBuf,
    process::Child,
    time::{Duration, Instant},
};

use super::{Port, ask::http, home, member::Member, require};

/// A server of this test's own, with one bucket `locks` that needs no credentials.
#[derive(Debug)]
pub struct S3Server {
    address: SocketAddr,
    process: Member,
    _sockets: Child,
    _ports: [[Port; 2]; 4],
}

impl S3Server {
    /// Starts a server.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with further options, such as `-s3.port.https=8443`.
    #[must_use]
    pub fn start_with(options: &[&str]) -> Self {
        let program = require("weed").display().to_string();
        let mut arguments: Vec<String> = [
            &*program,
            "-logtostderr",
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-filer",
            "-s3",
            "-iam=false",
            "-s3.iam=false",
            "-s3.port.iceberg=0",
            "-s3.localSocket=s3.sock",
            "-filer.localSocket=filer.sock",
            "-master.peers=none",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=16",
            "-volume.max=10",
            "-volume.preStopSeconds=0",
        ]
        .map(Into::into)
        .into();
        arguments.extend(options.iter().map(|&it| it.into()));
        let mut sockets = Vec::new();
        // It is several servers in one process, and each listens for HTTP and for gRPC.
        let ports = ["master", "volume", "filer", "s3"].map(|part| {
            let http = Port::reserve();
            let grpc = grpc_port(part, iter::repeat_with(Port::reserve));
            arguments.push(format!("-{part}.port={}", http.number()));
            arguments.push(format!("-{part}.port.grpc={}", grpc.number()));
            sockets.push(socket_path(part, &grpc));
            [http, grpc]
        });
        let [.., [s3, _]] = &ports;
        let address = s3.address();
        // Before the start, which may fail or be interrupted.
        let remover = home::remover(&sockets);
        let mut server = Self {
            address,
            process: Member::new("s3-", false),
            _sockets: remover,
            _ports: ports,
        };
        server.process.set_words(arguments);
        server.restart();
        server
    }

    /// Kills the server, and starts it again with its data.
    pub fn restart(&mut self) {
        self.process.kill();
        self.process.launch();
        // On a busy machine no write is fast, so the limit grows with the wait.
        let begun = Instant::now();
        let limit = || Duration::from_millis(200) + begun.elapsed() / 30;
        let started = self.process.wait_until(|| is_ready(self.address, limit()));
        assert!(started, "weed does not start");
    }

    /// The bucket as the URL of a store of locks. A folder and further options can be added.
    #[must_use]
    pub fn url(&self, folder: &str) -> String {
        self.url_at(self.address(), folder)
    }

    /// The same by another way, such as a proxy.
    #[must_use]
    pub fn url_at(&self, address: SocketAddr, folder: &str) -> String {
        format!("s3://locks/{folder}?endpoint=http://{address}&skip_signature=true")
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The Unix socket that SeaweedFS derives from a gRPC port. No option moves it.
fn socket_path(part: &str, port: &Port) -> PathBuf {
    format!("/tmp/seaweedfs-{part}-grpc-{}.sock", port.number()).into()
}

/// The first candidate without a stale socket. SeaweedFS hangs on one that belongs to another user.
fn grpc_port(part: &str, candidates: impl IntoIterator<Item = Port>) -> Port {
    let unused = |port: &Port| !socket_path(part, port).exists();
    candidates.into_iter().find(unused).expect("a free port")
}

/// Makes the bucket, and writes into it: only then every part is there. Writes need a body to
/// reach a volume, and the second one stalls for about 15 s after the start.
fn is_ready(address: SocketAddr, limit: Duration) -> bool {
    let put = |path: &str, body: &str| {
        let answer = http(address, &format!("PUT {path}"), "", body).unwrap_or_default();
        answer.split(' ').nth(1).unwrap_or_default().to_owned()
    };
    let is_made = ["200", "409"].contains(&&*put("/locks", ""));
    is_made
        && (0..5).all(|_| {
            let begun = Instant::now();
            put("/locks/ready", "x") == "200" && begun.elapsed() < limit
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_starts_and_stops() {
        let server = S3Server::start();
        assert!(server.url("x").contains("127.0.0.1"));
    }

    #[test]
    fn a_port_with_a_stale_socket_is_skipped() {
        let part = format!("test-{}", std::process::id());
        let [stale, free] = [Port::reserve(), Port::reserve()];
        let socket = tempfile::TempPath::try_from_path(socket_path(&part, &stale)).unwrap();
        std::fs::write(&socket, "").unwrap();
        let expected = free.number();
        assert_eq!(grpc_port(&part, [stale, free]).number(), expected);
    }
}
