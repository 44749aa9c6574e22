//! `doctor`: faults that are planted, each found with its fix; good stores have no complaint.

use std::process::Stdio;

use leasehold_testkit::{
    platform::IS_POSIX,
    servers::{RedisServer, SentinelSet, refusing_address},
};
use serde_json::Value;

use super::kit::{Said, Store, finish};

/// What a server needs to be as it should.
const GOOD: [&str; 2] = ["--appendfsync", "everysec"];

fn redis(settings: &[&str]) -> RedisServer {
    RedisServer::start_with(&[&GOOD, settings].concat())
}

/// What is to be fixed, each as `verdict topic: fix`.
fn complaints(said: &Said) -> Vec<String> {
    let object = said.json();
    let findings = object["findings"].as_array().expect("findings").iter();
    let word = |finding: &Value, key: &str| finding[key].as_str().expect(key).to_owned();
    let bad = findings.filter(|it| it["verdict"] == "risk" || it["verdict"] == "danger");
    let bad: Vec<String> = bad
        .map(|it| {
            let [verdict, topic, fix] = ["verdict", "topic", "mend"].map(|key| word(it, key));
            format!("{verdict} {topic}: {fix}")
        })
        .collect();
    assert_eq!(said.code(), i32::from(!bad.is_empty()), "{said:?}");
    assert_eq!(object["healthy"], bad.is_empty(), "{said:?}");
    bad
}

/// Fails unless the one complaint about this store is about `topic` and names the `fix`. That no
/// lock can be acquired then is a complaint too.
fn finds(store: &Store, topic: &str, fix: &str) {
    let said = store.ask(["doctor", "--json"]);
    let mut found = complaints(&said);
    found.retain(|it| !it.starts_with("danger acquire: "));
    let is_it = |it: &String| it.contains(&format!(" {topic}: ")) && it.contains(fix);
    assert!(found.len() == 1 && is_it(&found[0]), "{topic}: {found:#?}");
}

/// Fails unless `doctor` complains about `url`, and with no advice for an outage.
fn assert_refusal(url: &str) {
    let found = complaints(&Store::at(url).ask(["doctor", "--json"]));
    let is_for_outage = |it: &String| {
        ["running", "listen", "start ", "'s log", "its log"]
            .iter()
            .any(|word| it.contains(word))
    };
    assert!(
        !found.is_empty() && !found.iter().any(is_for_outage),
        "{url}: {found:#?}"
    );
}

#[test]
fn good_stores_have_no_complaint() {
    let server = redis(&[]);
    // A file store in a temporary directory has that one risk.
    finds(&Store::new(), "sharing", "absolute path");
    for (store, risks) in [(Store::new(), 1), (Store::at(&server.url()), 0)] {
        let said = store.ask(["doctor", "--json"]);
        assert_eq!(complaints(&said).len(), risks, "{said:?}");
        let unknown = usize::from(IS_POSIX);
        assert_eq!(said.stdout.matches("unknown").count(), unknown, "{said:?}");
        let topics = ["acquire", "renew", "wrong owner", "hand over", "release"];
        for topic in topics {
            assert!(said.stdout.contains(&format!("\"topic\":\"{topic}\"")));
        }
        let text = store.ask(["doctor"]);
        assert_eq!(
            (text.code(), text.stderr.as_str()),
            (i32::from(risks > 0), "")
        );
        let table = text.stdout.split("\n\n").nth(risks + unknown).unwrap();
        assert!(table.starts_with("PASSED"), "{text:?}");
        // Nothing of the lock that was tried out is left.
        assert_eq!(store.ask(["status", "leasehold-doctor"]).code(), 1);
    }
    assert_eq!(server.cli(&["KEYS", "*doctor*"]), "");
}

#[test]
fn the_grace_period_of_a_new_redis_is_no_latency_and_no_danger() {
    // The longer one outlasts the trial lock's wait.
    for grace in ["6s", "20s"] {
        let server = redis(&[]);
        server.cli(&["SCRIPT", "FLUSH"]);
        let said = Store::at(&format!("{}?grace={grace}", server.url())).ask(["doctor", "--json"]);
        assert_eq!(complaints(&said), [""; 0], "{grace}");
    }
}

#[test]
fn each_fault_of_a_redis_is_found_with_its_fix() {
    let evicting = ["--maxmemory", "100mb", "--maxmemory-policy", "volatile-ttl"];
    for (settings, topic, fix) in [
        (&evicting[..], "eviction", "noeviction"),
        (&["--maxmemory", "1mb"], "memory", "raise maxmemory"),
        (&["--appendonly", "no"], "persistence", "appendonly"),
        (&["--appendfsync", "no"], "fsync", "everysec"),
    ] {
        let server = redis(settings);
        finds(&Store::at(&server.url()), topic, fix);
    }
    let server = redis(&[]);
    let port = server.address().port().to_string();
    let replica = redis(&["--replicaof", "127.0.0.1", &port]);
    super::kit::wait_until("the replica follows", || {
        server
            .cli(&["INFO", "replication"])
            .contains("state=online")
    });
    finds(
        &Store::at(&replica.url()),
        "connection",
        "connect to its primary",
    );
    finds(&Store::at(&server.url()), "replicas", "replicas=require:1");
    let waits = Store::at(&format!("{}?replicas=require:1", server.url()));
    assert_eq!(complaints(&waits.ask(["doctor", "--json"])), [""; 0]);
}

#[test]
fn the_report_on_a_cache_begins_as_the_manual_shows() {
    let page = include_str!("../../../../docs/stores/redis.md");
    let (_, rest) = page.split_once("$ leasehold doctor\n").unwrap();
    let (shown, _) = rest.split_once("```").unwrap();
    let server = redis(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]);
    let said = Store::at(&server.url()).ask(["doctor"]);
    assert!(said.stdout.starts_with(shown), "{said:?}");
}

#[test]
fn an_acknowledged_finding_is_listed_and_fails_nothing() {
    let server = redis(&["--maxmemory", "100mb", "--maxmemory-policy", "volatile-ttl"]);
    let job = ["run", "job", "--", "true"];
    assert!(Store::at(&server.url()).ask(job).stderr.contains("evicts"));

    let store = Store::at(&format!("{}?acknowledge=eviction", server.url()));
    assert_eq!(store.ask(job).stderr, "");
    let said = store.ask(["doctor"]);
    assert_eq!(said.code(), 0, "{said:?}");
    assert!(said.stdout.contains("acknowledged danger: eviction: "));
    let object = store.ask(["doctor", "--json"]).json();
    let mut findings = object["findings"].as_array().unwrap().iter();
    let eviction = findings.find(|it| it["topic"] == "eviction").unwrap();
    assert!(object["healthy"] == true && eviction["acknowledged"] == true);
}

#[test]
fn missing_rights_are_found_and_what_a_server_does_not_tell_is_unknown() {
    let server = redis(&[]);
    let login = |user: &str| Store::at(&server.url().replace("//", &format!("//{user}:p@")));
    let all = ["ACL", "SETUSER", "quiet", "on", ">p", "~*", "&*", "+@all"];
    server.cli(&[&all[..], &["-publish"]].concat());
    finds(&login("quiet"), "rights", "PUBLISH");
    let all = ["ACL", "SETUSER", "weak", "on", ">p", "~*", "&*", "+@all"];
    server.cli(&[&all[..], &["-del"]].concat());
    finds(&login("weak"), "connection", "permissions");
    assert_refusal(&login("nobody").url());
    let all = ["ACL", "SETUSER", "guest", "on", ">p", "~*", "&*", "+@all"];
    server.cli(&[&all[..], &["-config", "-info"]].concat());
    let said = login("guest").ask(["doctor", "--json"]);
    let complaints = complaints(&said);
    std::assert_matches!(&complaints[..], [it] if it.starts_with("risk grace period: grant the user +info"));
    assert!(said.stdout.contains("\"verdict\":\"unknown\""), "{said:?}");
}

#[test]
fn nodes_that_cannot_vote_are_found() {
    let mut servers = [redis(&[]), redis(&[]), redis(&[])];
    let [first, second, third] = [0, 1, 2].map(|at| servers[at].address());
    let twice = format!("redlock://{first},{second},localhost:{}", first.port());
    finds(&Store::at(&twice), "connection", "each once");
    let nodes = Store::at(&format!("redlock://{first},{second},{third}"));
    assert_eq!(nodes.ask(["first-start"]).code(), 0);
    assert_eq!(complaints(&nodes.ask(["doctor", "--json"])), [""; 0]);
    let refused = format!("redlock://{first},{second},nobody:wrong@{third}");
    assert_refusal(&refused);
    servers[2].kill();
    finds(&nodes, "vote", "does a server listen");
    finds(
        &Store::at(&format!("redlock://{first},{second}")),
        "nodes",
        "3 or 5",
    );
}

#[test]
fn it_says_so_where_descendants_can_escape() {
    let text = Store::new().ask(["doctor"]).stdout;
    assert_eq!(text.contains("unknown: descendants: "), IS_POSIX, "{text}");
}

#[test]
fn too_few_sentinels_are_found() {
    let sentinels = SentinelSet::of(2, 1);
    sentinels
        .server(0)
        .cli(&["CONFIG", "SET", "appendfsync", "everysec"]);
    let url = format!("{}?replicas=require:1", sentinels.url());
    finds(&Store::at(&url), "sentinels", "three");
}

#[test]
fn an_unavailable_store_is_a_finding() {
    finds(
        &Store::at(&format!("redis://{}", refusing_address())),
        "connection",
        "server",
    );
    finds(
        &Store::at("file:/dev/fd/locks.db"),
        "connection",
        "file:PATH",
    );
    let wrong = Store::at("nonsense").ask(["doctor"]);
    assert!(
        wrong.stdout.starts_with("danger: connection: "),
        "{wrong:?}"
    );
    assert!(
        wrong.stdout.contains("\n  fix   use file:PATH"),
        "{wrong:?}"
    );
}

#[test]
fn a_disk_that_is_nearly_full_and_one_that_cannot_be_written_are_found() {
    let store = Store::new();
    let on_disk = |options: &str| {
        let mut command = leasehold_testkit::platform::unshare("--mount");
        let mount = "mount -t tmpfs -o \"$1\" none \"$2\" && shift 2 && exec \"$@\"";
        command.args(["sh", "-c", mount, "sh", options]);
        command.arg(store.path()).env("LEASEHOLD_URL", store.url());
        command.stdin(Stdio::null());
        command
    };
    let found = |options: &str| {
        let mut doctor = on_disk(options);
        doctor.arg(env!("CARGO_BIN_EXE_leasehold"));
        complaints(&finish(doctor.args(["doctor", "--json"])))
    };
    let mut full = found("size=12m");
    full.retain(|it| !it.starts_with("risk sharing: "));
    assert_eq!(full, ["risk disk: free some disk space"]);
    let unwritable = found("ro");
    assert!(
        unwritable[0].starts_with("danger connection: "),
        "{unwritable:?}"
    );
    assert!(unwritable[0].contains("file:PATH"), "{unwritable:?}");
}

/// Stores that not every build of the command has.
#[cfg(all(
    feature = "etcd",
    feature = "mysql",
    feature = "postgres",
    feature = "zookeeper"
))]
mod elsewhere {
    use leasehold_testkit::servers::{
        EtcdCluster, MariadbServer, PostgresServer, ZooKeeperEnsemble,
    };

    use super::{Store, assert_refusal, complaints, finds};

    /// The servers of the tests are started without waiting for the disk.
    #[test]
    fn databases_that_forget_their_last_commits_are_found() {
        let postgres = PostgresServer::start();
        finds(&Store::at(&postgres.url()), "commits", "fsync");
        let mariadb = MariadbServer::start();
        let fix = "innodb_flush_log_at_trx_commit";
        finds(&Store::at(&mariadb.url()), "commits", fix);
        assert_refusal(&format!(
            "postgres://nobody:wrong@{}/postgres",
            postgres.address()
        ));
        assert_refusal(&format!("mysql://nobody:wrong@{}/mysql", mariadb.address()));
    }

    #[test]
    fn an_etcd_whose_version_breaks_promises_is_found() {
        let etcd = EtcdCluster::start(1);
        finds(&Store::at(&etcd.url()), "version", "upgrade");
        for command in [
            "user add root:root",
            "user grant-role root root",
            "auth enable",
        ] {
            etcd.ctl(&command.split(' ').collect::<Vec<_>>());
        }
        assert_refusal(&etcd.url().replace("://", "://nobody:wrong@"));
    }

    #[test]
    fn sessions_that_are_too_short_are_found() {
        let zookeeper = ZooKeeperEnsemble::start(1);
        let url = |options: &str| Store::at(&format!("{}{options}", zookeeper.url()));
        let said = url("").ask(["doctor", "--json"]);
        assert_eq!(complaints(&said), [""; 0], "{said:?}");
        finds(&url("?session_timeout=3s"), "session", "longer sessions");
        let unusable = url("?session_timeout=3s&sync_window=22s");
        finds(&unusable, "connection", "longer sessions");
    }

    #[test]
    fn an_unsupported_acquire_leaves_the_lock_free() {
        let zookeeper = ZooKeeperEnsemble::start(1);
        let store = Store::at(&zookeeper.url());
        let said = store.ask(["acquire", "j", "--ttl", "1m"]);
        assert!(said.stderr.contains("use leasehold run"), "{said:?}");
        assert_eq!((said.code(), store.is_held("j")), (2, false));
    }
}
