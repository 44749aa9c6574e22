//! Kubeconfigs and proxy variables mean the same as they do to kubectl.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};

use leasehold_testkit::{
    platform,
    servers::{Authority, KubernetesServer, refusing_address, require},
};
use serde_json::json;

use self::Route::{Direct, Failed, Proxied};
use crate::harness::program;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Direct,
    Proxied,
    Failed,
}

/// The host 0.0.0.0 leads to the test's server, and unlike a loopback address it can be proxied.
const CONFIG: &str = r#"
right: &right {env: [{name: TOKEN, value: tester}]}
wrong: &wrong {env: [{name: TOKEN, value: wrong}]}
current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://0.0.0.0:@PORT", @CLUSTER}}]
users: [{name: u, user: {@USER}}]
"#;

/// It prints `$TOKEN`, or else the argument that follows this text.
const PLUGIN: &str = r#"exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: /bin/sh,
  args: [-c, 'printf "$0" "${TOKEN:-$1}"', '{"kind": "ExecCredential", "status": {"token": "%s"},
  "apiVersion": "client.authentication.k8s.io/v1beta1"}',"#;

const INSECURE: &str = "insecure-skip-tls-verify: true";
const TOKEN: &str = "token: tester";

/// Fields of the cluster, and variables.
#[rustfmt::skip]
const CLUSTERS: &[(&str, &str, Route)] = &[
    (INSECURE, "", Direct),
    ("insecure-skip-tls-verify: yes", "", Direct),
    ("<<: {insecure-skip-tls-verify: true}", "", Direct),
    (INSECURE, "HTTPS_PROXY=http://@PROXY", Proxied),
    (INSECURE, "HTTPS_PROXY= https_proxy=@PROXY", Proxied),
    (INSECURE, "ALL_PROXY=http://@PROXY HTTP_PROXY=http://@PROXY", Direct),
    (INSECURE, "HTTPS_PROXY=@PROXY NO_PROXY=*", Direct),
    (INSECURE, "HTTPS_PROXY=@PROXY NO_PROXY=a,0.0.0.0:@PORT", Direct),
    (INSECURE, "HTTPS_PROXY=@PROXY no_proxy=0.0.0.0/8", Direct),
    (INSECURE, "HTTPS_PROXY=@PROXY NO_PROXY=0.0.0.0:1,10.0.0.0/8,.0", Proxied),
    ("@CA", "", Failed),
    ("@CA, tls-server-name: localhost", "", Direct),
    ("@CA, tls-server-name: localhost", "HTTPS_PROXY=@PROXY NO_PROXY=localhost", Proxied),
    ("@CA, tls-server-name: localhost, proxy-url: 'http://@PROXY'", "NO_PROXY=*", Proxied),
    ("@CA, tls-server-name: other.test", "HTTPS_PROXY=@PROXY", Failed),
    ("tls-server-name: localhost", "HTTPS_PROXY=@PROXY", Failed),
    ("@CA, tls-server-name: 127.0.0.1", "", Direct),
    ("@CA, tls-server-name: '::1'", "", Direct),
    ("@CA, tls-server-name: 127.0.0.2", "", Failed),
];

const USERS: &[&str] = &[
    "token: wrong, token: tester",
    "@PLUGIN wrong], <<: *right}",
    "@PLUGIN wrong], <<: [*right, *wrong]}",
    "@PLUGIN tester], <<: *wrong, env: []}",
    "@PLUGIN wrong], env: [], <<: *right}",
    "@PLUGIN tester], env: [{name: TOKEN, value: }]}",
    "@PLUGIN tester], env: [{name: TOKEN}]}",
];

/// An HTTP proxy to `server`, and whether it was asked for the kubeconfig's address.
pub(crate) fn proxy(server: SocketAddr) -> (SocketAddr, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let was_used = Arc::new(AtomicBool::new(false));
    let proxy = (listener.local_addr().unwrap(), Arc::clone(&was_used));
    let tunnel = move |mut client: TcpStream| -> io::Result<()> {
        let lines = BufReader::new(&client).lines().map_while(Result::ok);
        let head: String = lines.take_while(|it| !it.is_empty()).collect();
        was_used.fetch_or(head.starts_with("CONNECT 0.0.0.0:"), SeqCst);
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let server = TcpStream::connect(server)?;
        for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        }
        Ok(())
    };
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|it| drop(tunnel(it)))
    });
    proxy
}

fn leasehold(arguments: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.env_clear().args(arguments);
    command.env("LEASEHOLD_URL", "kubernetes://?connect_timeout=30s");
    command
}

#[test]
#[ignore = "slow"]
fn kubeconfigs_and_proxy_variables_are_read_as_by_kubectl() {
    let server = KubernetesServer::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let ca = format!("certificate-authority: {:?}", server.authority().ca());
    let mut wrong = Vec::new();
    let mut check =
        |[cluster, user, variables]: [&str; 3], encode: fn(String) -> Vec<u8>, route| {
            let mut kubectl = server.kubectl();
            kubectl.args(["get", "--raw", "/apis/coordination.k8s.io/v1/leases"]);
            for mut command in [kubectl, leasehold(&["list"])] {
                let (proxy, was_used) = proxy(server.address());
                let fill = |text: &str| {
                    text.replace("@CLUSTER", cluster)
                        .replace("@USER", user)
                        .replace("@PLUGIN", PLUGIN)
                        .replace("@CA", &ca)
                        .replace("@PORT", &server.address().port().to_string())
                        .replace("@PROXY", &proxy.to_string())
                };
                fs::write(file.path(), encode(fill(CONFIG))).unwrap();
                command.envs(
                    fill(variables)
                        .split(' ')
                        .filter_map(|it| it.split_once('=')),
                );
                command.env("KUBECONFIG", file.path()).stdin(Stdio::null());
                let output = command.output().unwrap();
                let taken = match (output.status.success(), was_used.load(SeqCst)) {
                    (false, _) => Failed,
                    (true, true) => Proxied,
                    (true, false) => Direct,
                };
                if taken != route {
                    let (program, error) = (command.get_program(), output.stderr.escape_ascii());
                    wrong.push(format!(
                        "{program:?} {cluster}; {user}; {variables}: {taken:?} {error}"
                    ));
                }
            }
        };
    for &(cluster, variables, route) in CLUSTERS {
        check([cluster, TOKEN, variables], String::into_bytes, route);
    }
    for user in USERS {
        check([INSECURE, user, ""], String::into_bytes, Direct);
    }
    check(
        [INSECURE, TOKEN, ""],
        |it| utf16(&it, u16::to_le_bytes),
        Direct,
    );
    check(
        [INSECURE, TOKEN, ""],
        |it| utf16(&it, u16::to_be_bytes),
        Direct,
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    [0xfeff]
        .into_iter()
        .chain(text.encode_utf16())
        .flat_map(bytes)
        .collect()
}

#[test]
fn an_exec_plugin_inherits_no_blocked_signals() {
    platform::require_linux();
    let folder = tempfile::tempdir().unwrap();
    let [file, status] = ["config", "status"].map(|it| folder.path().join(it));
    // A shell would reset the mask itself.
    let exec = json!({ "command": "/bin/cp", "args": ["/proc/self/status", status] });
    let config = CONFIG
        .replace("0.0.0.0:@PORT", &refusing_address().to_string())
        .replace("@CLUSTER", INSECURE)
        .replace("@USER", &format!("exec: {exec}"));
    fs::write(&file, config).unwrap();
    let mut run = leasehold(&["run", "job", "--", "/bin/true"]);
    run.env("KUBECONFIG", file).output().unwrap();
    let status = fs::read_to_string(status).unwrap();
    let mask = status.lines().find_map(|it| it.strip_prefix("SigBlk:\t"));
    assert_eq!(mask, Some("0000000000000000"));
}

#[test]
fn a_pinned_self_signed_certificate_is_verified_under_its_server_name() {
    let files = Authority::new();
    files.openssl(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout own.key -out own.crt \
         -subj /CN=own -addext basicConstraints=CA:TRUE -addext subjectAltName=IP:127.0.0.2",
    );
    for (name, is_accepted) in [("127.0.0.2", true), ("127.0.0.3", false)] {
        let mut server = Command::new(require("openssl"))
            .args("s_server -accept 127.0.0.1:0 -naccept 1 -cert own.crt -key own.key".split(' '))
            .current_dir(files.dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(server.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let address = lines.find_map(|it| it.strip_prefix("ACCEPT ").map(String::from));
        let cluster = format!("certificate-authority: own.crt, tls-server-name: {name}");
        let config = CONFIG
            .replace("0.0.0.0:@PORT", &address.unwrap())
            .replace("@CLUSTER", &cluster)
            .replace("@USER", TOKEN);
        let file = files.dir().join("config");
        fs::write(&file, config).unwrap();
        let mut client = leasehold(&["list"])
            .env("KUBECONFIG", file)
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let request = thread::spawn(move || lines.any(|it| it.starts_with("GET /apis")));
        super::until("the handshake has ended", || {
            request.is_finished() || client.try_wait().unwrap().is_some()
        });
        for mut child in [client, server] {
            let _ = child.kill();
            child.wait().unwrap();
        }
        assert_eq!(request.join().unwrap(), is_accepted, "{name}");
    }
}
