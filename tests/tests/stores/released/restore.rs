//! Loads a fixture into a store through the store's own client, bypassing Leasehold's formats.

use std::{fs, path::Path, sync::LazyLock, time::UNIX_EPOCH};

use leasehold::{backend::bucket, clock::Clock};
use leasehold_testkit::servers::{EtcdCluster, KubernetesServer, RedisServer, ZooKeeperEnsemble};
use object_store::ObjectStoreExt;
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection};
use zookeeper_client::{Acls, Client, CreateMode};

/// The occurrence of every restored run marker, in minutes since 1970. It is at least a minute ago.
pub(super) static MINUTE: LazyLock<u64> = LazyLock::new(|| crate::common::minute() - 1);

/// The fixture of `format`, as if it had been written just now.
pub(super) fn fixture(format: &str) -> Value {
    let path = format!("{}/released/{format}.json", env!("CARGO_MANIFEST_DIR"));
    let now = UNIX_EPOCH.elapsed().unwrap();
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let text = fs::read_to_string(path)
        .unwrap()
        .replace("$NOW_US", &now.as_micros().to_string())
        .replace("$NOW_MS", &now.as_millis().to_string())
        .replace("$LATER_US", &(now.as_micros() + 3_600_000_000).to_string())
        .replace("$LATER_MS", &(now.as_millis() + 3_600_000).to_string())
        .replace("$LATER_S", &(now.as_secs() + 3600).to_string())
        .replace(
            "$NEXT_WEEK_MS",
            &(now.as_millis() + 604_800_000).to_string(),
        )
        .replace("$MINUTE_S", &(*MINUTE * 60).to_string())
        .replace("$BOOT_NS", &Clock::system().now().as_nanos().to_string())
        .replace("$BOOT_ID", boot_id.trim());
    serde_json::from_str(&with_offsets(&text, now.as_secs())).unwrap()
}

/// Replaces each `$IN(N)` with the time N seconds after `now`, in seconds since 1970.
fn with_offsets(text: &str, now: u64) -> String {
    let mut parts = text.split("$IN(");
    let start = parts.next().unwrap().to_owned();
    parts.fold(start, |done, part| {
        let (offset, rest) = part.split_once(')').unwrap();
        let time = now.saturating_add_signed(offset.parse().unwrap());
        format!("{done}{time}{rest}")
    })
}

fn records(format: &str) -> Vec<Vec<String>> {
    serde_json::from_value(fixture(format)["data"].take()).unwrap()
}

pub(super) fn files(folder: &Path) {
    for file in records("fence-file") {
        fs::write(folder.join(&file[0]), &file[1]).unwrap();
    }
}

pub(super) fn sqlite(path: &Path, format: &str) {
    let database = rusqlite::Connection::open(path).unwrap();
    let statements = records(format).concat().join(";");
    database.execute_batch(&statements).unwrap();
}

pub(super) fn redis(nodes: &[RedisServer], format: &str) {
    for node in nodes {
        let info = node.cli(&["INFO", "server"]);
        let run_id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        for command in records(format) {
            let fill = |word: &String| word.replace("$RUN_ID", run_id.unwrap());
            let words: Vec<String> = command.iter().map(fill).collect();
            node.cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
        }
    }
}

pub(super) async fn postgres(url: &str, format: &str) {
    let mut connection = PgConnection::connect(url).await.unwrap();
    for statement in records(format).concat() {
        connection.execute(AssertSqlSafe(statement)).await.unwrap();
    }
}

pub(super) async fn mysql(url: &str, format: &str) {
    let mut connection = MySqlConnection::connect(url).await.unwrap();
    // The dumps are from MariaDB, whose identity has no UUID.
    let uuid = sqlx::query_scalar("SELECT @@server_uuid").fetch_one(&mut connection);
    let uuid: String = uuid.await.unwrap_or_else(|_| "-".into());
    for statement in records(format).concat() {
        let statement = statement.replace("'server 1 - ", &format!("'server 1 {uuid} "));
        connection.execute(AssertSqlSafe(statement)).await.unwrap();
    }
}

pub(super) async fn bucket(url: &str, format: &str) {
    let store = bucket::Config::from_url(url).unwrap().store();
    for object in records(format) {
        let path = object_store::path::Path::parse(&object[0]).unwrap();
        store.put(&path, object[1].clone().into()).await.unwrap();
    }
}

pub(super) fn kubernetes(server: &KubernetesServer, namespace: &str, format: &str) {
    // Under another manager, they would count as restored from a backup.
    let path = format!(
        "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases?fieldManager=leasehold"
    );
    for lease in fixture(format)["data"].as_array().unwrap() {
        server.admin("POST", &path, lease);
    }
}

/// Creates each key at its recorded revision, which is its fencing token.
pub(super) fn etcd(server: &EtcdCluster, formats: &[&str]) {
    let mut revision = 1;
    for record in formats.iter().flat_map(|it| records(it)) {
        let [key, value, created, lease] = record.try_into().unwrap();
        let created: u64 = created.parse().unwrap();
        for _ in revision + 1..created {
            server.ctl(&["put", "padding", "x"]);
        }
        revision = created;
        let granted = (lease == "lease").then(|| server.ctl(&["lease", "grant", "3600"]));
        let id = granted.as_ref().and_then(|it| it.split(' ').nth(1));
        server.ctl(&["put", "--lease", id.unwrap_or("0"), &key, &value]);
    }
}

/// Creates each claim at its recorded zxid, which is its fencing token. The claims last as long as
/// the returned session.
pub(super) async fn zookeeper(server: &ZooKeeperEnsemble) -> Client {
    let client = Client::connect(&server.connect_string()).await.unwrap();
    let mut zxid = 0;
    for record in records("zookeeper") {
        let [path, data, created] = record.try_into().unwrap();
        let (mode, created) = match created.parse::<i64>() {
            Ok(created) => (CreateMode::Ephemeral, created),
            Err(_) => (CreateMode::Persistent, 0),
        };
        while zxid + 1 < created {
            zxid = client.set_data("/", &[], None).await.unwrap().mzxid;
        }
        let options = mode.with_acls(Acls::anyone_all());
        let node = client.create(&path, data.as_bytes(), &options).await;
        zxid = node.unwrap().0.czxid;
    }
    client
}
