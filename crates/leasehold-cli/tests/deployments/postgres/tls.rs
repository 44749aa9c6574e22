//! TLS settings, each tried with Leasehold and with `psql`.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use leasehold_testkit::servers::{Authority, Identity, PostgresServer, require};

use super::server;
use crate::harness::tls::{
    Case,
    Outcome::{Connects, Refused},
    Table,
};

const ROOT: &str = ".postgresql/root.crt";
const UNTRUSTED: &str = "not signed by a trusted CA";
const SYSTEM: &str = "SSL_CERT_FILE";

/// A server with TLS, whose users log in in different ways.
struct Site {
    server: PostgresServer,
    /// Has signed the server's certificate.
    issuer: Authority,
}

impl Site {
    fn start(settings: &[&str]) -> Self {
        let (server, issuer) = (server(settings), Authority::new());
        server.sql(
            "CREATE ROLE plain LOGIN IN ROLE app; CREATE ROLE certified LOGIN IN ROLE app; \
             CREATE ROLE scram LOGIN PASSWORD 'pw' IN ROLE app; \
             ALTER ROLE plain SET role = app; ALTER ROLE certified SET role = app; \
             ALTER ROLE scram SET role = app",
        );
        server.set_access(
            "local all app trust\nhostssl all app all trust\nhostnossl all plain all trust\n\
             hostssl all certified all cert\nhostssl all scram all scram-sha-256",
        );
        server.use_certificate(&issuer.issue("db", "DNS:db.test", 2), &issuer.ca());
        Self { server, issuer }
    }

    /// As `app`, who needs TLS, by the name in the certificate.
    fn url(&self, options: &str) -> String {
        let port = self.server.address().port();
        let ca = self.issuer.ca().display().to_string();
        let options = options.replace("ISSUER", &ca);
        format!("postgres://app@db.test:{port}/postgres?hostaddr=127.0.0.1&{options}")
    }

    fn as_user(&self, login: &str, options: &str) -> String {
        self.url(options).replace("app@", &format!("{login}@"))
    }

    fn by_other_name(&self, options: &str) -> String {
        self.url(options).replace("db.test", "other.test")
    }

    /// Switches to a certificate that these `openssl` commands write to `it.crt` and `it.key`.
    fn use_certificate(&self, commands: &[&str]) -> Identity {
        commands.iter().for_each(|it| self.issuer.openssl(it));
        let [cert, key] = ["it.crt", "it.key"].map(|it| self.issuer.dir().join(it));
        let identity = Identity { cert, key };
        self.server.use_certificate(&identity, &self.issuer.ca());
        identity
    }
}

fn compare(cases: impl IntoIterator<Item = Case>) {
    let psql = |case: &Case| {
        let mut command = Command::new(require("psql"));
        command.args(["-Xw", "-c", "SELECT", &case.url]);
        command
    };
    cases.into_iter().fold(Table::new(psql), Table::case).run();
}

fn with_ca(mode: &str, ca: &Path) -> String {
    format!("sslmode={mode}&sslrootcert={}", ca.display())
}

#[test]
fn a_named_ca_is_the_only_trust_root() {
    let (site, stranger) = (Site::start(&[]), Authority::new());
    let (ca, other) = (site.issuer.ca(), stranger.ca());
    // In each of these the server's CA is among the system's roots.
    let untrusted = |name, options: &str| {
        Case::new(name, site.url(options), Refused(UNTRUSTED)).env(SYSTEM, &ca)
    };
    let verify_ca = site.by_other_name("sslmode=verify-ca&sslrootcert=ISSUER");
    compare([
        untrusted("verify-ca", &with_ca("verify-ca", &other)),
        untrusted("verify-full", &with_ca("verify-full", &other)),
        untrusted("require with a CA", &with_ca("require", &other)),
        untrusted("a CA alone", &format!("sslrootcert={}", other.display())),
        untrusted("allow with a CA", &with_ca("allow", &other)),
        untrusted("the variable alone", "").env("PGSSLROOTCERT", &other),
        Case::new(
            "the right CA alone",
            site.url("sslrootcert=ISSUER"),
            Connects,
        ),
        Case::new(
            "no plain text with a CA",
            site.as_user("plain", "sslrootcert=ISSUER"),
            Refused("pg_hba"),
        )
        .differs("an impostor could offer no TLS"),
        Case::new(
            "disable with a CA",
            site.as_user("plain", &with_ca("disable", &other)),
            Connects,
        ),
        Case::new("root.crt alone", site.as_user("plain", ""), Connects).home_file(ROOT, &other),
        Case::new("PGSERVICE alone", site.url(""), Refused("PGSERVICE")).env("PGSERVICE", "shop"),
        untrusted("require, variable", "sslmode=require").env("PGSSLROOTCERT", &other),
        untrusted("require, root.crt", "sslmode=require").home_file(ROOT, &other),
        untrusted("verify-full, root.crt", "sslmode=verify-full").home_file(ROOT, &other),
        Case::new("verify-ca, any name", &verify_ca, Connects),
        Case::new(
            "another name",
            verify_ca.replace("-ca", "-full"),
            Refused("another host"),
        ),
        Case::new("right root.crt", site.url("sslmode=verify-full"), Connects).home_file(ROOT, &ca),
    ]);
}

#[test]
#[ignore = "slow"]
fn modes_and_variables_mean_what_they_do_in_libpq() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o777)).unwrap();
    let directory = folder.path().display();
    let site = Site::start(&[&format!("unix_socket_directories={directory}")]);
    let (ca, port) = (site.issuer.ca(), site.server.address().port());
    let socket = format!("postgres://app@/postgres?host={directory}&port={port}&sslmode=require");
    let (plain, verified) = (
        site.as_user("plain", ""),
        site.url(&with_ca("verify-full", &ca)),
    );
    site.issuer.openssl("ca -gencrl -crldays 1 -out list");
    let system = "libpq needs a CA file, and Leasehold has always used the system's roots";
    let unsupported = |name, value| Case::new(name, site.url(""), Refused(name)).env(name, value);
    compare([
        Case::new("disable", site.url("sslmode=disable"), Refused("pg_hba")),
        Case::new(
            "allow falls back to TLS",
            site.url("sslmode=allow"),
            Connects,
        ),
        Case::new("prefer uses TLS", site.url(""), Connects),
        Case::new("prefer falls back", &plain, Connects),
        Case::new("PGSSLMODE", &plain, Refused("pg_hba")).env("PGSSLMODE", "require"),
        Case::new("PGREQUIRESSL", &plain, Refused("pg_hba")).env("PGREQUIRESSL", "1"),
        Case::new(
            "require alone",
            site.by_other_name("sslmode=require"),
            Connects,
        ),
        Case::new("a Unix socket has no TLS", socket, Connects),
        Case::new(
            "the system's roots",
            site.url("sslmode=verify-full"),
            Connects,
        )
        .env(SYSTEM, &ca)
        .differs(system),
        Case::new("verify-ca on them", site.url("sslmode=verify-ca"), Connects)
            .env(SYSTEM, &ca)
            .differs(system),
        Case::new(
            "which checks the name",
            site.by_other_name("sslmode=verify-ca"),
            Refused("host"),
        )
        .env(SYSTEM, &ca),
        Case::new("root.crl", &verified, Refused("revocation list"))
            .home_file(".postgresql/root.crl", site.issuer.dir().join("list"))
            .differs("revocation lists are not supported, and so are refused"),
        unsupported("PGGSSENCMODE", "require"),
        unsupported("PGSSLMINPROTOCOLVERSION", "TLSv1.3").differs("it cannot be enforced"),
        unsupported("PGREQUIREPEER", "postgres").differs("it cannot be enforced"),
        Case::new("PGSERVICE", &verified, Connects)
            .env("PGSERVICE", "missing")
            .warns("PGSERVICE")
            .differs("service files are not read"),
    ]);
}

#[test]
#[ignore = "slow"]
fn client_certificates_and_channel_binding() {
    let (site, stranger) = (Site::start(&[]), Authority::new());
    let (good, bad) = (
        site.issuer.client("certified"),
        stranger.client("certified"),
    );
    let named = format!("sslmode=require&sslcert={}", good.cert.display());
    let certified = |name, options: &str, outcome, identity: &Identity| {
        Case::new(name, site.as_user("certified", options), outcome)
            .home_file(".postgresql/postgresql.crt", &identity.cert)
            .home_file(".postgresql/postgresql.key", &identity.key)
    };
    let bound = |name| {
        Case::new(
            name,
            site.as_user("scram:pw", "channel_binding=require"),
            Connects,
        )
    };
    compare([
        certified("the default files", "", Connects, &good),
        certified(
            "another CA's",
            "sslmode=require",
            Refused("client certificate"),
            &bad,
        ),
        Case::new(
            "none",
            site.as_user("certified", ""),
            Refused("client certificate"),
        ),
        certified("sslcert, default key", &named, Refused(UNTRUSTED), &good)
            .env("PGSSLROOTCERT", stranger.ca()),
        bound("binding"),
        Case::new(
            "no SCRAM",
            site.url("channel_binding=require"),
            Refused("channel binding"),
        ),
        Case::new("variable", site.url(""), Refused("channel binding"))
            .env("PGCHANNELBINDING", "require"),
    ]);
    for (name, kind) in [
        ("RSA, SHA-256", "rsa:2048"),
        ("RSA, SHA-512", "rsa:2048 -sha512"),
        (
            "ECDSA, SHA-384",
            "ec -pkeyopt ec_paramgen_curve:P-384 -sha384",
        ),
        ("RSA-PSS", "rsa:2048 -sha384 -sigopt rsa_padding_mode:pss"),
    ] {
        let create =
            format!("req -x509 -nodes -keyout it.key -out it.crt -subj /CN=db -newkey {kind}");
        site.use_certificate(&[&create]);
        compare([bound(name)]);
    }
}

#[test]
#[ignore = "slow"]
fn certificates_as_the_postgresql_manual_creates_them() {
    let site = Site::start(&[]);
    let new = "-newkey rsa:2048 -nodes -keyout it.key -subj /CN=db.test";
    let own = site.use_certificate(&[&format!(
        "req -x509 -addext basicConstraints=CA:TRUE {new} -out it.crt"
    )]);
    let by_name = site.url(&with_ca("verify-full", &own.cert));
    compare([
        Case::new(
            "self-signed",
            site.url(&with_ca("require", &own.cert)),
            Connects,
        ),
        Case::new(
            "self-signed, and another CA file",
            site.url("sslmode=verify-ca&sslrootcert=ISSUER"),
            Refused("the CA file does not vouch for the server"),
        ),
        Case::new("no subjectAltName", by_name, Refused("subjectAltName"))
            .differs("rustls does not match the common name"),
    ]);
    site.use_certificate(&[
        &format!("req {new} -out request"),
        "x509 -req -in request -CA ca.crt -CAkey ca.key -set_serial 9 -out it.crt",
    ]);
    let mut text = Command::new(require("openssl"));
    let text = text.args(["x509", "-text", "-in"]).arg(&own.cert).output();
    // From version 3.2 on, OpenSSL writes X.509 v3 here.
    let is_v1 = String::from_utf8_lossy(&text.unwrap().stdout).contains("Version: 1");
    let verified = Case::new(
        "v1",
        site.url("sslmode=verify-ca&sslrootcert=ISSUER"),
        Refused("v1"),
    )
    .differs("rustls verifies only X.509 v3");
    let unverified = Case::new("v1, not verified", site.url(""), Connects);
    compare([unverified].into_iter().chain(is_v1.then_some(verified)));
}
