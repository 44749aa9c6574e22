//! Partial outages: the server rejects some requests and serves the others.

use leasehold_testkit::servers::{EtcdCluster, RedisCluster, RedisServer};
use leasehold_tests::topology::Redlock;

use super::{Store, batch, call};

/// Runs every call under each fault: the commands for `admin` that begin and end it.
fn sweep(url: String, faults: &[[&str; 2]], admin: impl Fn(&str) + Send + Sync + 'static) {
    let faults = Vec::from_iter(faults.iter().map(|it| it.map(String::from)));
    Store::at(url).run(|site, cases| {
        let (site, all) = (site.clone(), call::supported(site.witness.capabilities()));
        // Calls that share a transaction hide each other's errors.
        let size = if site.url.starts_with("file") { 1 } else { 99 };
        cases.spawn(async move {
            for fault in faults {
                let mut was_hit = false;
                for plan in all.chunks(size) {
                    was_hit |= batch::during(&site, plan, |at| admin(&fault[at])).await;
                }
                assert!(was_hit, "{fault:?}");
            }
        });
    });
}

#[test]
fn redis_fails_some_commands_keys_or_shards() {
    let acl = |at: &RedisServer, rules: &str| {
        let command = format!("ACL SETUSER default {rules}");
        at.cli(&Vec::from_iter(command.split(' ')));
    };
    let faults = ["-@scripting", "-scan", "resetkeys ~*[^02468]"].map(|it| [it, "+@all ~*"]);
    let (server, cluster, nodes) = (RedisServer::start(), RedisCluster::of(2, 0), Redlock::of(3));
    // Most SCAN replies are empty.
    server.cli(&["EVAL", "for i=1,9999 do redis.call('SET',i,i) end", "0"]);
    sweep(server.url(), &faults, move |it| acl(&server, it));
    let patient = ["CONFIG", "SET", "cluster-node-timeout", "600000"];
    (0..2).for_each(|at| drop(cluster.server(at).cli(&patient)));
    let down = [&faults[..], &[["pause", "resume"]]].concat();
    sweep(cluster.url(), &down, move |it| match it {
        "pause" => cluster.server(1).pause(),
        "resume" => cluster.server(1).resume(),
        _ => acl(cluster.server(1), it),
    });
    sweep(nodes.url(), &faults, move |it| {
        nodes.0[..2].iter().for_each(|node| acl(node, it));
    });
}

#[test]
fn etcd_rejects_keys_and_serves_leases() {
    let (etcd, faults) = (EtcdCluster::start(1), [["enable", "disable"]]);
    etcd.ctl(&["user", "add", "root:secret"]);
    etcd.ctl(&["user", "grant-role", "root", "root"]);
    sweep(etcd.url(), &faults, move |it| {
        etcd.ctl(&["--user=root:secret", "auth", it]);
    });
}

#[test]
fn sqlite_rejects_each_kind_of_statement() {
    for table in ["holders", "waiters", "meta"] {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("locks.db");
        let writes = ["INSERT", "DELETE", "UPDATE"];
        let abort = "BEGIN SELECT RAISE(ABORT, 'rejected'); END;";
        let deny = writes.map(|it| format!("CREATE TRIGGER no{it} {it} ON $ {abort}"));
        let allow = writes.map(|it| format!("DROP TRIGGER no{it};")).concat();
        let reads = ["ALTER TABLE $ RENAME TO x", "ALTER TABLE x RENAME TO $"];
        let faults = [[&*deny.concat(), &allow], reads];
        sweep(format!("file:{}", path.display()), &faults, move |it| {
            let admin = rusqlite::Connection::open(&path).unwrap();
            let sql = format!("PRAGMA synchronous = 0; {}", it.replace('$', table));
            admin.execute_batch(&sql).unwrap();
        });
    }
}
