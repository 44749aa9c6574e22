//! Authentication plugins and client defaults, compared with the vendors' clients, and logging out.

use std::{fs, process::Command};

use leasehold_testkit::servers::{Authority, MariadbServer, refusing_address, require};

use super::{
    Run, cycle, refusal,
    tls::{cases, mariadb, serving},
    until, user,
};
use crate::harness::tls::{
    Case,
    Outcome::{Connects, Refused},
    Table,
};

#[test]
fn mariadb_logins_and_logouts() {
    let authority = Authority::new();
    let options = serving(&authority, &authority.server());
    let server = MariadbServer::start_with(&options.each_ref().map(String::as_str));
    let url = user(&server);
    let aborted = || server.sql("SHOW GLOBAL STATUS LIKE 'Aborted_c%'");
    let before = aborted();
    let socket = format!("socket={}", server.socket().display());
    for query in ["ssl-mode=DISABLED", "ssl-mode=REQUIRED", &socket] {
        cycle(&format!("{url}?{query}"), "x");
    }
    let open = "SELECT id FROM information_schema.processlist WHERE user = 'app'";
    until("all have closed", || server.sql(open).is_empty());
    assert_eq!(aborted(), before);

    server.sql(
        "INSTALL SONAME 'auth_ed25519'; \
         CREATE USER ed IDENTIFIED VIA ed25519 USING PASSWORD('secret'); \
         CREATE USER other IDENTIFIED VIA ed25519 USING PASSWORD('other'); \
         GRANT ALL ON test.* TO ed, other",
    );
    let (ed, other) = (cases(&server, "ed"), cases(&server, "other"));
    Table::new(mariadb)
        .case(ed("ed25519", "", "", Connects))
        .case(ed(
            "without TLS",
            "ssl-mode=DISABLED",
            "--skip-ssl",
            Connects,
        ))
        .case(other("a wrong password", "", "", Refused("Access denied")))
        .run();
}

#[test]
#[ignore = "slow"]
fn client_defaults_are_never_applied() {
    const NOT_APPLIED: &str = "like other drivers, Leasehold applies no client defaults";
    let (server, folder) = (MariadbServer::start_with(&[]), tempfile::tempdir().unwrap());
    user(&server);
    let (closed, file) = (refusing_address(), folder.path().join("my.cnf"));
    let options = format!("[client-server]\nport={}\npassword=secret\n", closed.port());
    fs::write(&file, options).unwrap();
    let case = cases(&server, "app");
    let without_password = |name| {
        let mut case = case(
            name,
            "",
            "",
            Refused("MYSQL_PWD and option files are not read"),
        );
        case.url = case.url.replace(":secret", "");
        case.vendor_args.retain(|it| it != "-psecret");
        case.differs(NOT_APPLIED)
    };
    let mut misspelt = case("a misspelt database", "", "", Refused("database's name"));
    misspelt.url = misspelt.url.replace("/test", "/tset");
    Table::new(mariadb)
        .case(
            case("the URL takes precedence", "", "", Connects)
                .env("MYSQL_TCP_PORT", closed.port().to_string())
                .env("MYSQL_PWD", "wrong")
                .home_file(".my.cnf", &file),
        )
        .case(without_password("MYSQL_PWD").env("MYSQL_PWD", "secret"))
        .case(without_password("an option file").home_file(".my.cnf", &file))
        .case(misspelt.vendor_args(["--init-command=USE tset"]))
        .run();
}

/// Creates an account that is not in the server's password cache, and returns its name.
fn new_account(server: &MariadbServer, plugin: &str, password: &str) -> String {
    let name = server.sql("SELECT CONCAT('user', COUNT(*)) FROM mysql.user");
    server.sql(&format!(
        "SET NAMES utf8mb4; CREATE USER {name} IDENTIFIED WITH {plugin} BY '{password}'; \
         GRANT ALL ON test.* TO {name}"
    ));
    name
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_logs_in_with_each_plugin() {
    let server = MariadbServer::mysql(&["--loose-mysql-native-password=ON"]);
    let socket = format!("DISABLED&socket={}", server.socket().display());
    // MySQL 9 has no `mysql_native_password`.
    let plugins = server.sql(
        "SELECT plugin_name FROM information_schema.plugins WHERE plugin_type = 'AUTHENTICATION'",
    );
    assert!(plugins.contains("caching_sha2_password"), "{plugins}");
    for plugin in plugins.lines() {
        for mode in ["REQUIRED", "DISABLED&get-server-public-key=true", &socket] {
            for password in ["", "a-sécret-that-is-longer-than-the-nonce"] {
                let (user, address) = (new_account(&server, plugin, password), server.address());
                let url =
                    |password| format!("mysql://{user}:{password}@{address}/test?ssl-mode={mode}");
                // The second login finds the password in the server's cache.
                let first = cycle(&url(password), "é'\\");
                assert!(cycle(&url(password), "é'\\") > first);
                assert!(refusal(&url("wrong")).contains("Access denied"), "{plugin}");
            }
        }
    }
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_with_a_cold_password_cache_and_no_tls() {
    let (mut server, other) = (MariadbServer::mysql(&[]), Authority::new());
    let url = user(&server) + "?ssl-mode=DISABLED";
    other.openssl("genrsa -out other.key 2048");
    other.openssl("rsa -in other.key -pubout -out other.pem");
    let right = server
        .sql("SELECT CONCAT(@@datadir, 'public_key.pem')")
        .into();
    let [right, wrong, invalid] = [right, other.dir().join("other.pem"), other.ca()]
        .map(|it| format!("server-public-key-path={}", it.display()));
    let fetch = "get-server-public-key=true";
    let account = || new_account(&server, "caching_sha2_password", "secret");
    let mysql = |case: &Case| {
        let mut client = Command::new(require("mysql-8.4"));
        client.arg("--no-defaults").args(&case.vendor_args);
        client.args(["-u", &account(), "-e", "DO 0", "test"]);
        client
    };
    for (name, query, outcome) in [
        (
            "no key",
            "get-server-public-key=false",
            Refused("server-public-key-path"),
        ),
        ("a fetched key", fetch, Connects),
        ("a key file", &right, Connects),
        (
            "a wrong key file wins",
            &format!("{wrong}&{fetch}"),
            Refused("Access denied"),
        ),
        ("no key in the file", &invalid, Refused("no RSA public key")),
        (
            "a socket",
            &format!("socket={}", server.socket().display()),
            Connects,
        ),
    ] {
        let query = format!("ssl-mode=DISABLED&{query}");
        let options = format!("--{}", query.replace('&', " --"));
        let options = options.replace("--socket", "-hlocalhost --protocol=socket --socket");
        let case = cases(&server, &account())(name, &query, &options, outcome);
        Table::new(mysql).case(case).run();
    }
    let logged = Run::holding(&url.replace("app:", &format!("{}:", account())), "y -v");
    assert!(logged.0.finish().contains("unverified RSA key"));
    let without_key = format!("{url}&get-server-public-key=false");
    assert!(refusal(&without_key).contains(fetch));
    let (holder, _) = Run::holding(&format!("{url}&{fetch}"), "x --ttl=5m");
    let logged = Run::holding(&without_key, "y -v").0.finish();
    assert!(logged.contains("will fail after a restart"), "{logged}");
    server.crash_and_restart();
    holder.finish();
    assert_eq!(
        server.sql("SELECT is_free FROM leasehold_locks WHERE name = 'x'"),
        "1"
    );
}
