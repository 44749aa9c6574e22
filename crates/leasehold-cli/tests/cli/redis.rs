//! The command on a Redis server: what differs from the file store.

use std::{
    fs,
    net::TcpListener,
    time::{Duration, Instant},
};

use leasehold::blocking::Client;
use leasehold_testkit::{
    conformance::client::patient,
    servers::{Data, RedisCluster, RedisServer, SentinelSet, refusing_address},
};
use nix::sys::signal::Signal;

use super::kit::{Marker, Running, Store, bare, finish, in_one_of_five_tries, wait_until};

#[test]
fn b27_with_the_server_away_the_command_ends_before_the_lease() {
    in_one_of_five_tries("it ends within the TTL", |_| {
        let server = RedisServer::start();
        let store = Store::at(&server.url());
        let marker = Marker::new();
        let script = marker.script("trap '' TERM");
        let running = store.start(["run", "j", "--ttl", "3s", "--", "sh", "-c", &script]);
        marker.wait_alive(2);
        server.pause();
        // Nothing that was renewed before can last longer than this.
        let begun = Instant::now();
        marker.wait_alive(0);
        let is_in_time = begun.elapsed() < Duration::from_secs(3);
        server.resume();
        let said = running.end();
        assert_eq!(said.code(), 123, "{said:?}");
        assert!(said.stderr.contains("renewal failing since"), "{said:?}");
        is_in_time
    });
}

#[test]
fn a_server_that_may_throw_locks_away_is_named_once() {
    let server = RedisServer::start_with(&["--maxmemory", "100mb"]);
    let store = Store::at(&server.url());
    let run = || store.start(["run", "j", "--", "true"]).end();
    assert_eq!(run().stderr, "");
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
    let said = run();
    let named = said.stderr.matches("maxmemory-policy volatile-ttl").count();
    assert_eq!((said.code(), named), (0, 1), "{said:?}");
}

#[test]
fn a_command_that_an_operator_ends_is_gone_before_the_next_begins() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let marker = Marker::new();
    let script = marker.script("trap '' TERM");
    let args = [
        "run", "j", "--ttl", "10m", "--grace", "1s", "--", "sh", "-c",
    ];
    let running = store.start(args.into_iter().chain([script.as_str()]));
    marker.wait_alive(2);
    let pid = running.pid();
    let next = store.start(["run", "j", "--", "sh", "-c", &store.script()]);
    wait_until("the next waits", || store.waiters("j") == 1);
    let operator = store.start(["release", "--force", "j", "--yes"]);
    wait_until("the next holds", || {
        let holder = &store.status("j")["holders"][0]["pid"];
        assert!(*holder == pid.as_raw() || marker.alive() == 0);
        *holder == next.pid().as_raw()
    });
    store.let_end();
    let said = operator.end();
    assert_eq!(said.code(), 0);
    assert!(!said.stderr.contains("did not release"), "{said:?}");
    assert_eq!((running.end().code(), next.end().code()), (123, 0));
}

#[test]
fn a_force_release_reaches_a_holder_that_missed_its_first_request() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let client = Client::connect_with(patient(), &server.url()).unwrap();
    // Its client listens, and has no guard to tell.
    let lease = client.lock("j").acquire().unwrap().into_lease().unwrap();
    let operator = store.start(["release", "--force", "j", "--yes"]);
    wait_until("it has asked", || {
        operator.stderr().contains("waiting up to")
    });
    let guard = client.adopt(lease).unwrap();
    wait_until("the guard is lost", || !guard.is_held());
    drop(guard);
    let said = operator.end();
    assert_eq!(said.code(), 0, "{said:?}");
    assert!(!said.stderr.contains("did not release"), "{said:?}");
}

#[test]
fn b27_a_lock_whose_entry_is_deleted_ends_the_command() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let marker = Marker::new();
    let script = marker.script("");
    let running = store.start(["run", "j", "--ttl", "12s", "--", "sh", "-c", &script]);
    marker.wait_alive(2);
    server.cli(&["DEL", "lock:j"]);
    let said = running.end();
    assert_eq!(said.code(), 123, "{said:?}");
    assert!(
        said.stderr
            .contains("lock \"j\" lost: the store no longer has it"),
        "{said:?}"
    );
    assert_eq!(marker.alive(), 0);
    assert!(!store.is_held("j"));
}

#[test]
fn a_lock_that_disappears_has_a_hint_however_its_holder_finds_out() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    // A renewal finds the loss, or with the long TTL only the release does.
    for (options, is_noticed) in [
        ("--ttl 12s", true),
        ("--ttl 12s --on-lost warn", true),
        ("--ttl 1h", false),
    ] {
        let call = format!("run j {options} -c");
        let running = store.start(call.split(' ').chain([&*store.script()]));
        store.wait_begun();
        server.cli(&["DEL", "lock:j"]);
        wait_until("it notices", || {
            !is_noticed || running.stderr().contains("hint:")
        });
        store.let_end();
        let said = running.end();
        let hints = Vec::from_iter(said.stderr.lines().filter(|it| it.starts_with("hint:")));
        assert_eq!((said.code(), hints.len()), (123, 1), "{said:?}");
        assert!(
            hints[0].contains("a flush") && hints[0].contains("leasehold doctor"),
            "{said:?}"
        );
        store.begin_again();
    }

    // A lease that was released is no mystery.
    let lease = store.ask(["acquire", "j", "--ttl", "1m"]).stdout;
    assert_eq!(store.ask(["release", lease.trim()]).code(), 0);
    for call in ["renew", "release"] {
        let said = store.ask([call, lease.trim()]);
        assert!(
            said.code() == 1 && !said.stderr.contains("a flush"),
            "{said:?}"
        );
    }
}

#[test]
fn b27_a_killed_wrapper_s_command_is_gone_before_its_lease_ends() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    let marker = Marker::new();
    let script = marker.script("trap '' TERM");
    let running = store.start(["run", "j", "--ttl", "8s", "--", "sh", "-c", &script]);
    marker.wait_alive(2);
    running.signal(Signal::SIGKILL);
    wait_until("the lock is free", || {
        let held = store.is_held("j");
        assert!(held || marker.alive() == 0, "{} alive", marker.alive());
        !held
    });
}

#[test]
#[ignore = "slow"]
fn the_call_timeout_decides_how_long_a_request_may_take() {
    for (limit, is_confirmed) in [("4s", false), ("1m", true)] {
        let server = RedisServer::start();
        let url = server.url();
        let cli = leasehold_testkit::servers::require("redis-cli");
        let pause = format!("'{}' -u {url} CLIENT PAUSE 8000", cli.display());
        let said = Store::at(&url).ask([
            "run",
            "j",
            "--call-timeout",
            limit,
            "--",
            "sh",
            "-c",
            &pause,
        ]);
        let has_warned = said.stderr.contains("the release is not confirmed");
        assert_eq!((said.code(), has_warned), (0, !is_confirmed), "{said:?}");
    }
}

#[test]
fn b29_signals_while_the_server_is_silent() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let mut command = bare();
        command.args([
            "--url",
            &url,
            "--connect-timeout",
            "60s",
            "run",
            "j",
            "--",
            "echo",
            "ran",
        ]);
        let running = Running::start(&mut command);
        silent.set_nonblocking(true).unwrap();
        let mut connection = None;
        wait_until("it connects", || {
            connection = silent.accept().ok();
            connection.is_some()
        });
        running.signal(signal);
        let said = running.end();
        assert_eq!(
            (said.code(), said.stdout.as_str()),
            (128 + signal as i32, "")
        );
    }
}

#[test]
fn b30_whatever_the_server_says_the_command_is_not_started() {
    let server = RedisServer::start();
    server.cli(&["CONFIG", "SET", "requirepass", "s3cret/@"]);
    let address = server.address();
    let run = |url: &str| {
        finish(bare().env("LEASEHOLD_URL", url).args([
            "--connect-timeout",
            "1s",
            "run",
            "j",
            "-n",
            "--",
            "echo",
            "ran",
        ]))
    };
    for (url, code) in [
        (format!("redis://{address}"), 125),
        (format!("redis://:wrong@{address}"), 125),
        (format!("redis://{}", refusing_address()), 122),
    ] {
        let said = run(&url);
        assert_eq!((said.code(), said.stdout.as_str()), (code, ""), "{said:?}");
        assert!(
            said.stderr.contains(url.split('@').next_back().unwrap()),
            "{said:?}"
        );
        assert!(!said.stderr.contains("wrong"), "{said:?}");
    }
    let folder = Store::new();
    let file = folder.path().join("password");
    fs::write(&file, "s3cret/@\n").unwrap();
    let mut command = bare();
    command
        .args(["--url", &format!("redis://{address}"), "--password-file"])
        .arg(file);
    let said = finish(command.args(["run", "j", "--", "echo", "ran"]));
    assert_eq!(
        (said.code(), said.stdout.as_str(), said.stderr.as_str()),
        (0, "ran\n", "")
    );
}

#[test]
fn what_is_no_lock_is_the_same_to_every_command() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    server.cli(&["HSET", "lock:j", "a", "b"]);
    let status = store.ask(["status", "j"]);
    assert_eq!(status.code(), 0);
    assert!(
        status.stdout.starts_with("j: taken by what is no lock\n"),
        "{status:?}"
    );
    assert!(
        store
            .ask(["list"])
            .stdout
            .contains("a hash, which is no lock")
    );
    let run = store.ask(["run", "j", "--wait", "1ms", "-E", "0", "--", "true"]);
    let force = store.ask(["release", "--force", "j", "--yes"]);
    for (said, code) in [(run, 125), (force, 2)] {
        assert_eq!(said.code(), code, "{said:?}");
        assert!(
            said.stderr.starts_with(
                "error: lock \"j\" is taken by a hash, which is no lock, without expiry"
            ),
            "{said:?}"
        );
        assert!(!said.stderr.contains("wait longer"), "{said:?}");
    }
}

#[test]
fn who_waits_for_a_free_lock_is_told_why() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    store.ask(["run", "j", "--", "true"]);
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let running = store.start(["run", "j", "--", "true"]);
    wait_until("it is told", || running.stderr().contains('\n'));
    let said = running.stderr();
    assert!(
        said.starts_with("note: waiting for lock \"j\": nobody holds it, but the store refuses: "),
        "{said}"
    );
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    assert_eq!(running.end().code(), 0);
}

#[test]
fn who_waits_for_a_grace_period_is_told_why() {
    let mut server = RedisServer::start();
    let store = Store::at(&format!("{}?grace=30s", server.url()));
    store.ask(["run", "j", "--", "true"]);
    server.cli(&["SAVE"]);
    server.restart(Data::Kept);
    let running = store.start(["run", "j", "--", "true"]);
    wait_until("it is told", || running.stderr().contains("waiting for"));
    let said = running.stderr();
    assert!(said.contains("grants no lock while the holders"), "{said}");
}

#[test]
fn a_large_foreign_value_is_shown_in_one_short_line() {
    let server = RedisServer::start();
    let store = Store::at(&server.url());
    server.cli(&["SET", "lock:big", &"x".repeat(1 << 16)]);
    for arguments in [
        &["list"][..],
        &["status", "big"],
        &["release", "--force", "big", "--yes"],
    ] {
        let said = store.ask(arguments);
        assert_eq!(said.code(), 0, "{said:?}");
        assert!(said.stdout.len() + said.stderr.len() < 500, "{said:?}");
    }
    assert_eq!(server.cli(&["EXISTS", "lock:big"]), "0");
}

#[test]
fn a_holder_warns_when_no_sentinel_responds() {
    let set = SentinelSet::of(1, 1);
    let store = Store::at(&set.url());
    let running = store.start(["run", "j", "--", "sh", "-c", &store.script()]);
    store.wait_begun();
    set.pause_sentinel(0);
    wait_until("it warns", || {
        running.stderr().contains("no Sentinel responds")
    });
    store.let_end();
    assert_eq!(running.end().code(), 0);
}

#[test]
fn a_silent_shard_is_named_and_the_others_are_listed() {
    let cluster = RedisCluster::of(2, 0);
    let store = Store::at(&cluster.url());
    for name in ["a", "b"] {
        assert_eq!(store.ask(["acquire", name, "--ttl", "1h"]).code(), 0);
    }
    let up = if cluster.primary("lock:a") == 0 {
        "a"
    } else {
        "b"
    };
    cluster
        .server(0)
        .cli(&["CONFIG", "SET", "cluster-node-timeout", "600000"]);
    cluster.server(1).pause();
    let silent = format!("{} (slots 8192-16383)", cluster.server(1).address());
    let (text, json) = (store.start(["list"]), store.start(["list", "--json"]));
    let (text, json) = (text.end(), json.end());
    assert_eq!((text.code(), json.code()), (2, 2), "{text:?} {json:?}");
    assert!(text.stdout.contains(&format!("\n{up} ")), "{text:?}");
    assert!(text.stderr.contains(&silent), "{text:?}");
    let json = json.json();
    assert_eq!(json["locks"][0]["name"], up, "{json}");
    assert!(
        json["incomplete"].as_str().unwrap().contains(&silent),
        "{json}"
    );
}
