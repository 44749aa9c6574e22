//! Mistakes that show when the file is checked or loaded, before any job is due.

use std::{fs, net::TcpListener};

use leasehold_testkit::{on_deployments, servers::RedisServer};
use nix::sys::signal::Signal;

use super::{FILE, ask, command, due_now, job, minutes_ago, write};
use crate::kit::{Running, Store, finish, wait_until};

#[test]
fn the_foreground_runner_warns_of_a_wrong_password_and_keeps_running_without_a_connection() {
    let server = RedisServer::start();
    server.cli(&["ACL", "SETUSER", "app", "on", ">right", "~*", "&*", "+@all"]);
    let store = &Store::at(&format!("redis://app:secret@{}", server.address()));
    write(store, &job("a", &minutes_ago(120), "true"));
    for offline in ["crontab check", "crontab run --once"] {
        let said = ask(store, offline);
        assert_eq!((said.code(), &*said.stderr), (0, ""));
    }
    let runner = Running::start(&mut command(store, "crontab run -v"));
    wait_until("the warning", || {
        runner.stderr().contains("warning: cannot use the store")
    });

    let [file, new] = [FILE, "new"].map(|it| store.path().join(it));
    fs::write(
        &new,
        fs::read_to_string(&file)
            .unwrap()
            .replace("secret", "right"),
    )
    .unwrap();
    fs::rename(new, file).unwrap();
    wait_until("the new URL is tried", || {
        runner.stderr().contains("is available")
    });
    wait_until("it has disconnected", || {
        !server.cli(&["CLIENT", "LIST"]).contains("user=app")
    });
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert!(
        said.code() == 0 && said.stderr.contains("authentication"),
        "{said:?}"
    );
    assert!(!said.stderr.contains("secret"), "{said:?}");
}

#[test]
fn a_probe_that_hangs_delays_neither_a_call_nor_the_stop() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let store = &Store::at(&format!("redis://{}", silent.local_addr().unwrap()));
    write(store, &job("a", &due_now(), "true"));
    let call = "crontab run -v --connect-timeout 10m --call-timeout 10m";
    let runner = Running::start(&mut command(store, call));
    wait_until("the call has begun", || {
        runner.stderr().contains("using redis")
    });
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert!(
        said.code() == 0 && said.stderr.contains("a: cancelled"),
        "{said:?}"
    );
}

on_deployments! {
    #[ignore = "soak"]
    the_probe_accepts_a_new_store: jobs => |kind| probe(&Store::on(kind));
    short: file;
    slow: postgres etcd;
}

fn probe(store: &Store) {
    write(store, &job("a", &minutes_ago(120), "true"));
    let call = "crontab run -v --connect-timeout 1m --call-timeout 1m";
    let runner = Running::start(&mut command(store, call));
    wait_until("the probe has passed", || {
        runner.stderr().contains("is available")
    });
}

#[test]
fn under_cron_the_probe_prints_nothing() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    write(store, &job("a", &minutes_ago(120), "true"));
    let mut runner = command(store, "crontab run --once");
    let said = finish(runner.args(["--password-command", "touch asked; echo hello >&2; echo a"]));
    assert!(store.path().join("asked").exists(), "{said:?}");
    assert_eq!((said.code(), &*said.stderr), (0, ""));
}

#[test]
fn check_and_the_runner_report_exactly_the_graces_that_a_call_refuses() {
    let store = &Store::new();
    for (options, is_valid) in [
        ("--grace 1m", true),
        ("--grace 25s --also disk", true),
        ("--grace 1m --also disk --ttl 3m", true),
        ("--grace 1m --also disk", false),
        ("--grace 11s --allow-overlap", false),
        ("--grace 1ms", false),
    ] {
        let partner = job("b --also disk", "*/5 0 29 2 *", "true");
        write(
            store,
            &(job(&format!("a {options}"), &minutes_ago(120), "true") + &partner),
        );
        let statuses = ["crontab check", "crontab run --now a"].map(|it| ask(store, it).code());
        assert_eq!(
            statuses,
            if is_valid { [0, 0] } else { [1, 125] },
            "{options}"
        );
    }
    let runner = Running::start(&mut command(store, "crontab run"));
    wait_until("the error", || {
        runner.stderr().contains("app.cron:5: a grace of")
    });
}

#[test]
fn without_a_store_check_only_warns_of_a_grace_that_would_fit_a_bucket() {
    let store = &Store::new();
    for (grace, status) in [("20s", 0), ("21s", 1)] {
        let line = job(
            &format!("a --timezone UTC --grace {grace}"),
            "* * * * *",
            "true",
        );
        fs::write(store.path().join(FILE), format!("HOME=/\n{line}")).unwrap();
        let said = ask(store, "crontab check");
        assert!(
            said.code() == status && said.stderr.contains("a grace of"),
            "{said:?}"
        );
    }
}
