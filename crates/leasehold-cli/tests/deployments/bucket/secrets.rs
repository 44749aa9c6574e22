//! Token and key files, which only the environment can name.

use std::{
    env, fs,
    path::Path,
    process::{Command, Output},
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold::backend::bucket::{Bucket, Config};
use leasehold_testkit::servers::Authority;

use super::service::Service;
use crate::harness::{block_on, program};

/// Files that hold no usable secret.
const BAD: [&[u8]; 5] = [
    b"",
    b"S3cr3t\x00\n",
    b"S3cr3t\xff",
    b"\"S3cr3t\"\n",
    b"{\"type\": \"S3cr3t\"}",
];

/// Runs the CLI with only these variables, and returns what it printed.
pub(super) fn run(
    url: &str,
    variables: &[(&str, &str)],
    arguments: &[&str],
) -> (Option<i32>, String) {
    let mut command = Command::new(program());
    command
        .env_clear()
        .env("PATH", env::var_os("PATH").unwrap());
    command
        .envs(variables.iter().copied())
        .args(["-vv", "--url", url]);
    let Output {
        status,
        stdout,
        stderr,
    } = command.args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
    assert!(
        !printed.contains("S3cr3t") && !printed.contains("panicked"),
        "{printed}"
    );
    (status.code(), printed)
}

fn has_seen(service: &Service, text: &str) -> bool {
    service.state().requests.iter().any(|it| it.contains(text))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_pod_identity_token_may_end_in_a_newline_and_is_read_again() {
    let (service, file) = (Service::start(), tempfile::NamedTempFile::new().unwrap());
    let (path, uri) = (
        text(file.path()),
        format!("{}/latest/role", service.origin()),
    );
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", uri.as_str()),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path),
    ];
    for bad in &BAD[..3] {
        fs::write(path, bad).unwrap();
        let (code, printed) = run(&service.url(), &variables, &["run", "a", "--", "true"]);
        assert!(code == Some(125) && printed.contains("file"), "{printed}");
    }
    fs::write(path, "S3cr3t-1\n").unwrap();
    // Credentials are cached for 100 ms at least.
    let rotate = [
        "run",
        "a",
        "--",
        "sh",
        "-c",
        "echo S3$1 >$0; sleep 0.2",
        path,
        "cr3t-2",
    ];
    let (code, printed) = run(&service.url(), &variables, &rotate);
    assert_eq!(code, Some(0), "{printed}");
    assert!(has_seen(&service, "S3cr3t-1|") && has_seen(&service, "S3cr3t-2|"));
}

#[test]
fn a_federated_token_is_sent_without_its_newline_and_never_shown() {
    let (service, file) = (Service::start(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, "S3cr3t\n").unwrap();
    let origin = service.origin();
    let variables = [
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_AUTHORITY_HOST", &origin),
        ("AZURE_FEDERATED_TOKEN_FILE", text(file.path())),
    ];
    let url = format!("az://locks?account_name=a&endpoint={origin}&msi_endpoint={origin}");
    let (code, printed) = run(&url, &variables, &["run", "a", "--", "true"]);
    assert_eq!(code, Some(125), "{printed}");
    assert!(has_seen(&service, "client_assertion=S3cr3t&"));
}

#[test]
fn a_malformed_google_key_file_is_refused_without_its_content() {
    let (service, file) = (Service::start(), tempfile::NamedTempFile::new().unwrap());
    let url = format!("gs://locks?base_url={}", service.origin());
    for variable in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"] {
        let key = key_file("1", "-----BEGIN S3cr3t-----\n");
        for bad in BAD.into_iter().chain([key.as_bytes()]) {
            fs::write(&file, bad).unwrap();
            let (code, printed) = run(&url, &[(variable, text(file.path()))], &["status", "a"]);
            assert!(
                code == Some(2) && printed.contains("Google credentials"),
                "{printed}"
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_google_key_file_is_read_again() {
    let (service, home) = (Service::start(), Authority::new());
    home.openssl("genpkey -algorithm RSA -out rsa.key");
    let key = fs::read_to_string(home.dir().join("rsa.key")).unwrap();
    let path = home.dir().join("key.json");
    fs::write(&path, key_file("old", &key)).unwrap();
    let url = format!(
        "gs://locks?base_url={}&service_account={}",
        service.origin(),
        text(&path)
    );
    let config = Config::from_url(&url).unwrap();
    // The token names the key, and is made anew only with it.
    let token = || {
        service.state().requests.clear();
        service.state().rejection = Some((403, "AccessDenied"));
        block_on(Bucket::connect(config.clone())).unwrap_err();
        service.state().requests[0]
            .split('.')
            .next()
            .unwrap()
            .to_owned()
    };
    let old = token();
    fs::write(&path, "{").unwrap();
    sleep(Duration::from_millis(1100));
    assert_eq!(token(), old, "a half-written file changes nothing");
    fs::write(&path, key_file("new", &key)).unwrap();
    let begun = Instant::now();
    while token() == old {
        assert!(begun.elapsed().as_secs() < 30, "the new key is not used");
        sleep(Duration::from_millis(100));
    }
}

fn key_file(id: &str, key: &str) -> String {
    let json = serde_json::json!({
        "type": "service_account",
        "private_key_id": id,
        "private_key": key,
        "client_email": "app@example.com",
    });
    format!("{json}\n")
}
