//! The variables of libpq, each tried with Leasehold and with `psql`.

use std::{
    ffi::OsStr,
    fs,
    net::TcpListener,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    process::Command,
    time::{Duration, Instant},
};

use leasehold_testkit::servers::{PostgresServer, require};
use nix::unistd::{User, geteuid};
use tempfile::TempDir;

use super::{job::stderr, server, url};
use crate::harness::{
    cli,
    tls::{
        Case, Outcome,
        Outcome::{Connects, Refused},
        Table,
    },
};

/// A server with a socket in a private directory, so that a misread port reaches no other.
struct Site {
    server: PostgresServer,
    directory: TempDir,
}

impl Site {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).unwrap();
        let server = server(&[&format!(
            "unix_socket_directories={}",
            directory.path().display()
        )]);
        Self { server, directory }
    }

    /// `row` is the rest of a URL, and the variables that differ from a working set.
    fn case(&self, row: &'static str, outcome: Outcome) -> Case {
        let fill = |text: &str| {
            text.replace("$dir", self.directory.path().to_str().unwrap())
                .replace("$port", &self.server.address().port().to_string())
        };
        let (url, variables) = row.split_once(' ').unwrap();
        let working = "PGHOST=$dir PGPORT=$port PGUSER=app PGDATABASE=postgres";
        let variables = working.split(' ').chain(variables.split(' '));
        let case = Case::new(row, format!("postgres://{}", fill(url)), outcome);
        let variables = variables.map(|it| it.split_once('=').unwrap());
        variables.fold(case, |case, (name, value)| case.env(name, fill(value)))
    }
}

fn compare(cases: impl IntoIterator<Item = Case>) {
    let psql = |case: &Case| {
        let mut command = Command::new(require("psql"));
        command.args(["-Xw", "-c", "CREATE TEMP TABLE it ()", &case.url]);
        command
    };
    cases.into_iter().fold(Table::new(psql), Table::case).run();
}

#[test]
#[ignore = "slow"]
fn variables_complete_the_url_and_never_override_it() {
    let site = Site::start();
    // The CLI runs as root of its user namespace.
    for user in ["root", &User::from_uid(geteuid()).unwrap().unwrap().name] {
        let role = format!("DROP ROLE IF EXISTS {user:?}; CREATE USER {user:?} IN ROLE app");
        site.server.sql(&role);
    }
    let same = [
        "/ PGAPPNAME=job",
        "/ PGPORT=$port\r",
        "/ PGHOST=$dir/none,$dir",
        "/ PGHOST=$dir/none,$dir PGPORT=,$port",
        "/ PGHOST=$dir/none PGHOSTADDR=127.0.0.1",
        "/ PGHOST=$dir/none,$dir/none PGHOSTADDR=,127.0.0.1",
        "/ PGHOST= PGHOSTADDR=127.0.0.1",
        "/ PGUSER= PGHOSTADDR= PGOPTIONS= PGPASSWORD=",
        "/ PGCONNECT_TIMEOUT=-1 PGTARGETSESSIONATTRS=read-write PGCLIENTENCODING=LATIN1",
        "?host=$dir/none,$dir PGPORT=1,$port",
        "?port=,$port PGHOST=$dir/none,$dir PGPORT=",
        "?hostaddr=127.0.0.1 PGHOST=$dir/none PGHOSTADDR=bad",
        "?host=$dir&port=$port PGHOST=$dir/a,$dir/b PGPORT=bad",
        "app@/postgres PGUSER=other PGDATABASE=other",
        "?options=-cwork_mem%3D8MB PGOPTIONS=-cdefault_transaction_read_only=on",
        "?options= PGOPTIONS=-cdefault_transaction_read_only=on",
        "?connect_timeout=30 PGCONNECT_TIMEOUT=bad",
        "?ssl_max_protocol_version=TLSv1.3 PGSSLMAXPROTOCOLVERSION=TLSv1.2",
    ];
    let different = [
        ("/ PGHOST=$dir\r", "hosts are trimmed"),
        ("?host=$dir PGHOSTADDR=bad", "the URL's socket counts"),
    ];
    compare(same.map(|row| site.case(row, Connects)));
    compare(different.map(|(row, reason)| site.case(row, Connects).differs(reason)));
}

#[test]
#[ignore = "slow"]
fn invalid_and_unsupported_variables_are_refused_by_name() {
    let site = Site::start();
    let refused =
        |row: &'static str| site.case(row, Refused(row.split([' ', '=']).nth(1).unwrap()));
    fs::write(
        site.directory.path().join("services"),
        "[shop]\ndbname=template1\n",
    )
    .unwrap();
    compare([
        refused("/ PGPORT=bad"),
        refused("/ PGPORT=0"),
        refused("/ PGPORT=65536"),
        refused("/ PGPORT=$port,$port"),
        refused("/ PGHOSTADDR=bad"),
        refused("/ PGHOST=$dir,$dir PGHOSTADDR=127.0.0.1"),
        refused("/ PGHOST=$dir,$dir PGHOSTADDR=,,"),
        refused("/ PGDATABASE=").env("PGDATABASE", OsStr::from_bytes(b"\xff")),
        refused("/ PGSSLMODE=").env("PGSSLMODE", OsStr::from_bytes(b"require\xff")),
        refused("/ PGSERVICE=shop PGSERVICEFILE=$dir/services PGUSER=postgres")
            .differs("service files are not read, and this one names another database"),
    ]);
}

#[test]
#[ignore = "slow"]
fn pgconnect_timeout_replaces_the_default() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut command, _home) = cli(&url(&[silent.local_addr().unwrap()]));
    command.env("PGCONNECT_TIMEOUT", "8");
    let begun = Instant::now();
    let output = command.args(["status", "job"]).output().unwrap();
    assert!(stderr(&output).contains("timed out"), "{output:?}");
    assert!(begun.elapsed() >= Duration::from_secs(8), "{output:?}");
}
