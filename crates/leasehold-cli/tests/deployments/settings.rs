//! Each combination of a URL and variables locks in the intended store, or is refused.
//! `settings.txt` has the rows.

use std::{
    env, fs,
    path::Path,
    process::{Command, Stdio},
};

use leasehold_testkit::servers::{
    EtcdCluster, KubernetesServer, MariadbServer, PostgresServer, RedisServer, ZooKeeperEnsemble,
    refusing_address,
};
use serde_json::json;

use crate::{bucket::service::Service, harness::program, kubernetes::kubeconfig::proxy};

const LOGIN: &str = "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b";

/// One store's rows.
struct Table {
    store: &'static str,
}

impl Table {
    /// `url` leads to the intended store. `values` replace the rows' other placeholders.
    fn check(&self, url: &str, values: &[(&str, String)]) {
        let common = [
            ("$URL", url.into()),
            ("$CLOSED", refusing_address().to_string()),
        ];
        let fill = |text: &str| {
            let all = values.iter().chain(&common);
            all.fold(text.to_owned(), |text, (name, value)| {
                text.replace(name, value)
            })
        };
        let rows = include_str!("settings.txt").lines();
        let rows = Vec::from_iter(rows.filter(|it| it.starts_with(&format!("{} |", self.store))));
        let faults = rows.iter().enumerate().filter_map(|(at, row)| {
            let fault = self.try_row(&format!("row-{at}"), url, &fill(row)).err()?;
            Some(format!("{row}\n    {fault}"))
        });
        let faults = Vec::from_iter(faults);
        assert!(
            !rows.is_empty() && faults.is_empty(),
            "{}",
            faults.join("\n")
        );
    }

    fn try_row(&self, name: &str, intended: &str, row: &str) -> Result<(), String> {
        let [_, url, prefix, expected] = Vec::from_iter(row.split('|').map(str::trim))[..] else {
            panic!("malformed: {row}");
        };
        let (result, text) = expected.split_once(' ').unwrap_or((expected, ""));
        let current = program();
        let ask = |arguments: &str| call(&current, url, prefix, arguments);
        // It uses the intended store if its command finds the lock held there.
        let run = format!(
            "run {name} -w 20 -- env -i {LOGIN} {} status {name} --json --url {intended}",
            current.display()
        );
        let (stdout, stderr) = ask(&run);
        let works = stdout.contains("\"held\":true");
        let is_right = match result {
            "works" | "advises" => works && stderr.is_empty(),
            _ => !works && stderr.contains(text),
        };
        if !is_right {
            return Err(format!("it works: {works}; {stderr}"));
        }
        for arguments in ["status job -v", "doctor"]
            .iter()
            .filter(|_| result == "advises")
        {
            let (stdout, stderr) = ask(arguments);
            if !stdout.contains(text) && !stderr.contains(text) {
                return Err(format!("{arguments}: {stdout}{stderr}"));
            }
        }
        Ok(())
    }
}

/// Runs a CLI as cron would, and returns its stdout and stderr.
fn call(cli: &Path, url: &str, prefix: &str, arguments: &str) -> (String, String) {
    let mut command = Command::new("env");
    command
        .env_clear()
        .env("PATH", env::var_os("PATH").unwrap());
    command.args(LOGIN.split(' '));
    command
        .env("LEASEHOLD_URL", url)
        .args(prefix.split_whitespace())
        .arg(cli);
    let output = command
        .args(arguments.split(' '))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(output.stdout), text(output.stderr))
}

fn redis(table: &Table) {
    let server = RedisServer::start();
    table.check(&server.url(), &[]);
}

fn mysql(table: &Table) {
    let server = MariadbServer::start_with(&[]);
    let (port, socket) = (server.address().port(), server.socket());
    let values = [
        ("$PORT", port.to_string()),
        ("$SOCKET", socket.display().to_string()),
    ];
    table.check(&server.url(), &values);
}

fn etcd(table: &Table) {
    let server = EtcdCluster::start(1);
    let result = env::var("LEASEHOLD_ETCD").map_or("advises known bugs", |_| "works");
    table.check(&server.url(), &[("$BY_VERSION", result.into())]);
}

fn zookeeper(table: &Table) {
    let server = ZooKeeperEnsemble::start(1);
    table.check(&server.url(), &[]);
}

fn kubernetes(table: &Table) {
    let (server, file) = (
        KubernetesServer::start(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    // Unlike a loopback address, 0.0.0.0 can be proxied. Only the proxy reaches the server.
    let closed = format!("https://0.0.0.0:{}", refusing_address().port());
    let config = json!({
        "current-context": "a",
        "contexts": [{ "name": "a", "context": { "cluster": "a", "user": "a" } }],
        "clusters": [{ "name": "a", "cluster": { "server": closed, "insecure-skip-tls-verify": true } }],
        "users": [{ "name": "a", "user": { "token": "tester" } }],
    });
    fs::write(&file, config.to_string()).unwrap();
    let (namespace, path) = (server.namespace(), file.path().display());
    let values = [
        (
            "$BEHIND_PROXY",
            format!("kubernetes://{namespace}?kubeconfig={path}"),
        ),
        ("$PROXY", proxy(server.address()).0.to_string()),
    ];
    table.check(&server.url_at(server.address(), &namespace), &values);
}

fn postgres(table: &Table) {
    let server = PostgresServer::start_with(&["fsync=on"]);
    server.sql("CREATE ROLE app LOGIN; CREATE ROLE guest LOGIN NOINHERIT IN ROLE app");
    server.sql("CREATE DATABASE shop OWNER app");
    let url = format!("postgres://app@{}/shop", server.address());
    table.check(&url, &[("$PORT", server.address().port().to_string())]);
}

fn s3(table: &Table) {
    let service = Service::start();
    service.state().region = "/here/";
    let url = format!("s3://locks/app?endpoint={}", service.origin());
    let values = [("$URL", url.clone()), ("$ORIGIN", service.origin())];
    table.check(&format!("{url}&region=here"), &values);
}

macro_rules! tests {
    ($($(#[$tier:meta])? $store:ident)+) => {$(
        mod $store {
            use super::*;

            $(#[$tier])?
            #[test]
            fn each_row_has_its_result() {
                $store(&Table { store: stringify!($store) });
            }
        }
    )+};
}

tests!(
    etcd postgres redis s3
    #[ignore = "slow"] kubernetes
    #[ignore = "slow"] mysql
    #[ignore = "slow"] zookeeper
);
