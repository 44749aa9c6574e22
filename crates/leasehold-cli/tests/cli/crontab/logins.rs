//! The ways to give a crontab its store's password.

use std::fs;

use leasehold_testkit::servers::{EtcdCluster, RedisServer};
use nix::sys::signal::Signal;

use super::{ask, command, due_now, job, write};
use crate::kit::{Running, Said, Store, finish, wait_until};

#[test]
fn a_redis_user_gets_its_password_from_a_file_or_a_command() {
    let server = RedisServer::start();
    server.cli(&[
        "ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all",
    ]);
    server.cli(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
    assert_each_command_logs_in(&Store::at(&format!("redis://app@{}", server.address())));
}

#[test]
fn an_etcd_user_gets_its_password_from_a_file_or_a_command() {
    let cluster = EtcdCluster::start(1);
    cluster.ctl(&["user", "add", "root:secret"]);
    cluster.ctl(&["user", "grant-role", "root", "root"]);
    cluster.ctl(&["auth", "enable"]);
    assert_each_command_logs_in(&Store::at(&format!("etcd://root@{}", cluster.address(0))));
}

fn assert_each_command_logs_in(store: &Store) {
    fs::write(store.path().join("password"), "secret\n").unwrap();
    for (name, source) in [
        ("file", ["--password-file", "password"]),
        ("command", ["--password-command", "cat password"]),
    ] {
        let with_password = |arguments: &str| {
            let mut command = command(store, arguments);
            command.args(source).arg("--connect-timeout=1m");
            command
        };
        let succeed = |arguments: &str| -> Said {
            let said = finish(&mut with_password(arguments));
            assert_eq!(said.code(), 0, "{arguments}: {said:?}");
            said
        };
        write(store, &job(name, &due_now(), "echo ran"));
        let runner = Running::start(&mut with_password("crontab run"));
        wait_until("the job has run", || runner.stderr().contains("succeeded"));
        runner.signal(Signal::SIGTERM);
        assert_eq!(runner.end().code(), 0);

        assert_eq!(succeed("crontab check").stderr, "");
        assert_eq!(
            succeed(&format!("crontab run --now {name}")).stdout,
            "ran\n"
        );
        let jobs = succeed("jobs --check --crontab");
        assert!(jobs.stdout.contains("succeeded"), "{jobs:?}");
    }
}

#[test]
fn a_user_without_a_password_is_refused_and_check_only_notes_it() {
    let server = RedisServer::start();
    let store = &Store::at(&format!("redis://app@{}", server.address()));
    write(store, &job("a", "@daily", "true"));
    for (arguments, status) in [
        ("crontab check", 0),
        ("crontab run", 2),
        ("jobs --crontab", 2),
    ] {
        let said = ask(store, arguments);
        assert_eq!(said.code(), status, "{said:?}");
        assert!(said.stderr.contains("--password-file"), "{said:?}");
    }
    // Another mistake in that URL still fails the check.
    let store = &Store::at(&format!("{}?typo=1", store.url()));
    write(store, &job("a", "@daily", "true"));
    let said = ask(store, "crontab check");
    assert!(said.code() == 2 && said.stderr.contains("typo"), "{said:?}");
}

#[test]
fn the_error_for_an_invalid_url_mentions_no_password() {
    let store = &Store::at("file://var/locks");
    write(store, &job("a", "@daily", "true"));
    let said = ask(store, "crontab check");
    assert!(
        said.code() == 2 && !said.stderr.contains("password"),
        "{said:?}"
    );
}
