//! TLS, compared with the `mariadb` client, and the rotation of credentials.

use std::{fs, process::Command};

use leasehold_testkit::servers::{Authority, Identity, MariadbServer, require};

use super::{Run, until};
use crate::harness::tls::{
    Case,
    Outcome::{self, Connects, Refused},
    Table,
};

const UNTRUSTED: Outcome = Refused("not signed by a trusted CA");
const VERIFY: &str = "--ssl-verify-server-cert";

/// The options of a server that shows `identity`, and trusts clients of `authority`.
pub(super) fn serving(authority: &Authority, identity: &Identity) -> [String; 3] {
    [
        format!("--ssl-ca={}", authority.ca().display()),
        format!("--ssl-cert={}", identity.cert.display()),
        format!("--ssl-key={}", identity.key.display()),
    ]
}

/// The user `app` needs TLS, and `mutual` a client certificate.
fn start(launch: fn(&[&str]) -> MariadbServer, options: &[String; 3]) -> MariadbServer {
    let server = launch(&options.each_ref().map(String::as_str));
    server.sql(
        "CREATE USER app IDENTIFIED BY 'secret' REQUIRE SSL; \
         CREATE USER mutual IDENTIFIED BY 'secret' REQUIRE X509; GRANT ALL ON test.* TO app, mutual",
    );
    server
}

/// Makes cases from a URL's query and the client's options, which are separated by spaces.
pub(super) fn cases(
    server: &MariadbServer,
    user: &str,
) -> impl Fn(&'static str, &str, &str, Outcome) -> Case {
    let (address, user) = (server.address(), user.to_owned());
    move |name, query, options, outcome| {
        let url = format!("mysql://{user}:secret@{address}/test?{query}");
        let login = format!("-h127.0.0.1 -P{} -u{user} -psecret", address.port());
        let options = format!("{login} {options}");
        Case::new(name, url, outcome).vendor_args(options.split_whitespace())
    }
}

pub(super) fn mariadb(case: &Case) -> Command {
    let mut client = Command::new(require("mariadb"));
    client.args(&case.vendor_args).args(["-e", "DO 0", "test"]);
    client
}

/// The server's certificate comes from a CA that stands for a public one.
#[test]
fn a_ca_file_is_the_only_trust_root() {
    let (public, private) = (Authority::new(), Authority::new());
    let server = start(
        MariadbServer::start_with,
        &serving(&public, &public.server()),
    );
    let case = cases(&server, "app");
    let [right, wrong] = [&public, &private].map(|it| format!("ssl-ca={}", it.ca().display()));
    let pinned = |name, mode: &str, ca: &str, outcome| {
        let case = case(
            name,
            &format!("{mode}{ca}"),
            &format!("{VERIFY} --{ca}"),
            outcome,
        );
        case.env("SSL_CERT_FILE", public.ca())
    };
    let (chain, full) = ("ssl-mode=VERIFY_CA&", "ssl-mode=VERIFY_IDENTITY&");
    let lone = format!("ssl-cert={}", public.client("x").combined().display());
    Table::new(mariadb)
        .case(case("the default", "", "", Connects))
        .case(case(
            "disabled",
            "ssl-mode=DISABLED",
            "--skip-ssl",
            Refused("REQUIRE SSL"),
        ))
        .case(case("required", "ssl-mode=REQUIRED", "--ssl", Connects))
        .case(pinned("VERIFY_CA", chain, &right, Connects))
        .case(pinned("VERIFY_CA, other CA", chain, &wrong, UNTRUSTED))
        .case(pinned("VERIFY_IDENTITY", full, &right, Connects))
        .case(pinned("VERIFY_IDENTITY, other CA", full, &wrong, UNTRUSTED))
        .case(pinned("only a CA file, other CA", "", &wrong, UNTRUSTED))
        .case(
            pinned("a lone ssl-cert with a key", full, &lone, UNTRUSTED)
                .differs("it is the CA file, as in Prisma"),
        )
        .case(case("system roots", full, VERIFY, Connects).env("SSL_CERT_FILE", public.ca()))
        .case(
            case("other system roots", full, VERIFY, UNTRUSTED).env("SSL_CERT_FILE", private.ca()),
        )
        .case(pinned("REQUIRED", "ssl-mode=REQUIRED&", &right, Connects))
        .case(pinned(
            "REQUIRED, other CA",
            "ssl-mode=REQUIRED&",
            &wrong,
            UNTRUSTED,
        ))
        .case(pinned(
            "PREFERRED, other CA",
            "ssl-mode=PREFERRED&",
            &wrong,
            UNTRUSTED,
        ))
        .run();
    client_certificates(&server, &public, &private);
}

fn client_certificates(server: &MariadbServer, trusted: &Authority, other: &Authority) {
    let mutual = cases(server, "mutual");
    let presenting = |name, client: Identity, outcome| {
        let (cert, key) = (client.cert.display(), client.key.display());
        let query = format!("ssl-cert={cert}&ssl-key={key}");
        mutual(
            name,
            &query,
            &format!("--{}", query.replace('&', " --")),
            outcome,
        )
    };
    let (alien, expired) = (other.client("x"), trusted.issue("x", "", -1));
    let both = trusted.client("x").combined();
    let combined = |option| {
        let query = format!("{option}={}", both.display());
        mutual(option, &query, &format!("--{query}"), Connects)
    };
    Table::new(mariadb)
        .case(combined("ssl-cert"))
        .case(combined("ssl-key"))
        .case(presenting(
            "a client certificate",
            trusted.client("x"),
            Connects,
        ))
        .case(presenting(
            "one of another CA",
            alien,
            Refused("client certificate"),
        ))
        .case(presenting(
            "an expired one",
            expired,
            Refused("client certificate"),
        ))
        .case(mutual("none", "", "", Refused("client certificate")))
        .run();
}

#[test]
#[ignore = "slow"]
fn unusual_server_certificates() {
    let authority = Authority::new();
    let ca = format!("ssl-ca={}", authority.ca().display());
    let verify = format!("{VERIFY} --{ca}");
    let (chain, full) = (
        format!("ssl-mode=VERIFY_CA&{ca}"),
        format!("ssl-mode=VERIFY_IDENTITY&{ca}"),
    );

    let elsewhere = authority.issue("db.example", "DNS:db.example", 2);
    let server = start(MariadbServer::start_with, &serving(&authority, &elsewhere));
    let case = cases(&server, "app");
    let socket = format!("socket={}", server.socket().display());
    let on_socket = format!("-hlocalhost --protocol=socket --{socket} --ssl");
    Table::new(mariadb)
        .case(case(
            "another host, VERIFY_CA",
            &chain,
            &format!("--{ca}"),
            Connects,
        ))
        .case(case(
            "another host",
            &full,
            &verify,
            Refused("another host"),
        ))
        .case(case(
            "a socket",
            &format!("{chain}&{socket}"),
            &on_socket,
            Connects,
        ))
        .run();

    // MySQL's manual makes certificates like this.
    authority.openssl("req -newkey rsa:2048 -nodes -keyout v1.key -out v1.csr -subj /CN=127.0.0.1");
    authority.openssl("x509 -req -in v1.csr -CA ca.crt -CAkey ca.key -set_serial 99 -out v1.crt");
    let [cert, key] = ["v1.crt", "v1.key"].map(|it| authority.dir().join(it));
    fs::write(&elsewhere.key, fs::read(key).unwrap()).unwrap();
    let v1 = Identity { cert, ..elsewhere };
    let server = start(MariadbServer::start_with, &serving(&authority, &v1));
    let case = cases(&server, "app");
    Table::new(mariadb)
        .case(case("X.509 v1", "", "--ssl", Connects))
        .case(case(
            "X.509 v1, required",
            "ssl-mode=REQUIRED",
            "--ssl",
            Connects,
        ))
        .case(
            case("X.509 v1, verified", &chain, &verify, Refused("X.509 v1"))
                .differs("rustls cannot verify it"),
        )
        .run();

    let server = MariadbServer::start_with(&["--skip-grant-tables", "--skip-networking=0"]);
    let case = cases(&server, "root");
    Table::new(mariadb)
        .case(case("no TLS", "", "", Connects))
        .case(case(
            "no TLS, verified",
            &full,
            &verify,
            Refused("offers no TLS"),
        ))
        .run();
}

#[test]
#[ignore = "slow"]
fn a_host_name_only_in_the_common_name() {
    let authority = Authority::new();
    let identity = authority.issue("127.0.0.1", "", 2);
    let server = start(MariadbServer::start_with, &serving(&authority, &identity));
    let (case, ca) = (
        cases(&server, "app"),
        format!("ssl-ca={}", authority.ca().display()),
    );
    let (full, verify) = (
        format!("ssl-mode=VERIFY_IDENTITY&{ca}"),
        format!("{VERIFY} --{ca}"),
    );
    Table::new(mariadb)
        .case(case("VERIFY_CA", &ca, &verify, Connects))
        .case(
            case("VERIFY_IDENTITY", &full, &verify, Refused("subjectAltName"))
                .differs("rustls never matches the common name"),
        )
        .run();
}

/// The password, the CA and both certificates change, and all connections are dropped.
#[test]
#[ignore = "slow"]
fn a_holder_and_a_waiter_survive_a_rotation() {
    let (old, new) = (Authority::new(), Authority::new());
    let (identity, client, password) = (old.server(), old.client("x"), old.dir().join("password"));
    fs::write(&password, "secret\n").unwrap();
    let options = serving(&old, &identity);
    let server = start(MariadbServer::start_with, &options);
    let url = format!(
        "mysql://mutual@{}/test?ssl-mode=VERIFY_IDENTITY&ssl-ca={}&ssl-cert={}&ssl-key={}",
        server.address(),
        old.ca().display(),
        client.cert.display(),
        client.key.display()
    );
    let arguments = format!("x --ttl=12s --password-file={}", password.display());
    let (holder, first) = Run::holding(&url, &arguments);
    let mut waiter = Run::start(&url, &format!("{arguments} --wait=120s"));
    let row = |column: &str| {
        server.sql(&format!(
            "SELECT {column} FROM leasehold_locks WHERE name = 'x'"
        ))
    };
    until("it waits", || row("entry").contains("waits"));

    new.server().install(&identity);
    new.client("x").install(&client);
    fs::copy(new.ca(), old.ca()).unwrap();
    fs::write(&password, "rotated\n").unwrap();
    server.sql("FLUSH SSL; ALTER USER mutual IDENTIFIED BY 'rotated'; KILL USER mutual");
    let rotated = server.sql("SELECT UTC_TIMESTAMP(6)");
    let outlived = format!("written > '{rotated}' + INTERVAL 13 SECOND");
    until("a TTL has passed", || {
        assert!(!waiter.has_ended(), "{}", waiter.stderr());
        row(&outlived) == "1"
    });
    holder.finish();
    assert!(waiter.token() > Some(first), "{}", waiter.stderr());
    waiter.finish();
}
