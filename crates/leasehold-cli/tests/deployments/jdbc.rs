//! `jdbc:` URLs lock where the plain URL does, and verify the server as their drivers do.

use std::process::Command;

use leasehold_testkit::servers::{Authority, MariadbServer, PostgresServer};

use crate::harness::program;

/// Each would lead elsewhere or fail the connection, if it were read.
const VARIABLES: [(&str, &str); 6] = [
    ("PGHOSTADDR", "127.0.0.2"),
    ("PGOPTIONS", "-cunknown=1"),
    ("PGREQUIREAUTH", "gss"),
    ("PGSSLCRL", "/missing"),
    ("PGSSLMODE", "disable"),
    ("PGUSER", "nobody"),
];

/// Whether a lock that is taken at `url` is held at `plain`, or else the error.
fn shares_locks(url: &str, plain: &str) -> Result<bool, String> {
    let mut command = Command::new(program());
    command.env_clear().envs(VARIABLES);
    command.env("LEASEHOLD_URL", url);
    command.args(["run", "job", "-w", "20", "--", "/usr/bin/env", "-i"]);
    command.arg(program());
    command.args(["status", "job", "--json", "--url", plain]);
    let output = command.output().unwrap();
    match String::from_utf8_lossy(&output.stdout) {
        status if status.is_empty() => Err(String::from_utf8_lossy(&output.stderr).into()),
        status => Ok(status.contains("\"held\":true")),
    }
}

fn assert_refused(url: &str, plain: &str, reason: &str) {
    let error = shares_locks(url, plain).unwrap_err();
    assert!(error.contains(reason), "{url}: {error}");
}

#[test]
fn postgres() {
    let (server, issuer, stranger) = (PostgresServer::start(), Authority::new(), Authority::new());
    server.sql("CREATE SCHEMA shop");
    server.use_certificate(&issuer.server(), &issuer.ca());
    let plain = server.url();
    let base = format!("jdbc:postgresql://{}/postgres", server.address());
    let url = format!("{base}?user=postgres&currentSchema=shop&ssl=true");
    let trusting = |it: &Authority| format!("{url}&sslrootcert={}", it.ca().display());
    assert_eq!(shares_locks(&trusting(&issuer), &plain), Ok(true));
    assert_refused(&trusting(&stranger), &plain, "not signed by a trusted CA");
    assert_refused(&url, &plain, "has no CA file");
}

#[test]
#[ignore = "slow"]
fn mariadb() {
    let issuer = Authority::new();
    let (identity, ca) = (issuer.server(), issuer.ca().display().to_string());
    let server = MariadbServer::start_with(&[
        &format!("--ssl-cert={}", identity.cert.display()),
        &format!("--ssl-key={}", identity.key.display()),
    ]);
    server.sql("CREATE USER app IDENTIFIED BY 'a+b' REQUIRE SSL; GRANT ALL ON test.* TO app");
    for (driver, options, ca_option) in [
        ("mysql", "password=a%2Bb&sslMode=VERIFY_CA", "ssl-ca"),
        ("mariadb", "password=a+b&useSsl=true", "serverSslCert"),
    ] {
        let address = server.address();
        let url = format!("jdbc:{driver}://{address}/test?user=app&useUnicode=true&{options}");
        let trusting = format!("{url}&{ca_option}={ca}");
        assert_eq!(shares_locks(&trusting, &server.url()), Ok(true));
        assert_refused(&url, &server.url(), "not signed by a trusted CA");
    }
}
