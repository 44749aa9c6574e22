//! Other users of the database: dumps, and accounts with fewer privileges.

use std::process::Stdio;

use leasehold_testkit::servers::MariadbServer;

use super::{Run, cycle, refusal, until, user};

fn a_dump_is_named(server: &MariadbServer) {
    let url = user(server);
    let (holder, _) = Run::holding(&url, "backup --ttl=9s");
    // What a dump without --single-transaction does.
    let lock = "LOCK TABLES leasehold_locks READ LOCAL, leasehold_news READ LOCAL; DO SLEEP(600)";
    let mut dump = server.client(lock);
    let mut dump = dump.arg("test").stderr(Stdio::null()).spawn().unwrap();
    let dumping = "SELECT id FROM information_schema.processlist WHERE info LIKE 'DO SLEEP%'";
    until("the tables are locked", || !server.sql(dumping).is_empty());
    let logged = refusal(&url);
    assert!(logged.contains("--single-transaction"), "{logged}");
    until("the holder names it", || {
        holder.stderr().contains("table lock")
    });

    let mut next = Run::start(&url, "next --wait=60s");
    server.sql(&format!("KILL {}", server.sql(dumping)));
    dump.wait().unwrap();
    assert!(next.token().is_some(), "{}", next.stderr());
}

#[test]
#[ignore = "slow"]
fn a_table_lock_is_named_with_its_remedy() {
    a_dump_is_named(&MariadbServer::start_with(&[]));
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_a_table_lock_is_named_with_its_remedy() {
    a_dump_is_named(&MariadbServer::mysql(&[]));
}

#[test]
#[ignore = "slow"]
fn a_second_user_is_told_the_statements_that_admit_it() {
    let server = MariadbServer::start_with(&[]);
    cycle(&user(&server), "x");
    server.sql("CREATE TABLE other (id INT)");
    for (name, grant) in [
        ("stranger", "USAGE ON *.*"),
        ("other", "SELECT ON test.other"),
        ("reader", "SELECT ON test.*"),
    ] {
        server.sql(&format!("CREATE USER `{name}`; GRANT {grant} TO `{name}`"));
        let url = format!("mysql://{name}@{}/test", server.address());
        let logged = refusal(&url);
        let statements = logged.split_once("run: ").expect(&logged).1;
        server.sql(statements.lines().next().unwrap());
        cycle(&url, name);
    }
}
