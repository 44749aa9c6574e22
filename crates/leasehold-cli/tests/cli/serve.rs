//! `serve`: what programs get, and who may do what.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{
    kit::{LIMIT, Running, Store, in_one_of_five_tries, in_three_of_five_tries, wait_until},
    watch::events,
};

/// A page that is served.
pub(crate) struct Page {
    pub(crate) address: String,
    pub(crate) server: Running,
}

pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) text: String,
}

impl Page {
    pub(crate) fn start(store: &Store, options: &[&str]) -> Self {
        let arguments = [&["serve", "--listen", "127.0.0.1:0"], options].concat();
        Self::of(store.start(arguments))
    }

    /// Waits until `server` has polled the store.
    pub(crate) fn of(server: Running) -> Self {
        let address = || {
            let said = server.stderr();
            let (address, _) = said.split_once("http://")?.1.split_once(' ')?;
            Some(address.to_owned())
        };
        wait_until("it listens", || address().is_some());
        let address = address().expect("it listens");
        let page = Self { address, server };
        wait_until("the first look", || page.get("/healthz").status == 200);
        page
    }

    /// The same with a secret that allows to end leases.
    pub(crate) fn with_secret(store: &Store, secret: &str) -> Self {
        let path = store.path().join("secret");
        fs::write(&path, format!("{secret}\n")).expect("a file");
        Self::start(store, &["--secret-file", path.to_str().expect("plain")])
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, &format!("Host: {}", self.address), "")
    }

    pub(crate) fn ask(&self, method: &str, path: &str, headers: &str, body: &str) -> Answer {
        let mut stream = TcpStream::connect(&self.address).expect("it listens");
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("it answers");
        let status = text.split(' ').nth(1).and_then(|it| it.parse().ok());
        let (_, body) = text.split_once("\r\n\r\n").expect("headers end");
        Answer {
            status: status.expect("a status"),
            text: body.into(),
        }
    }

    pub(crate) fn json(&self, path: &str) -> Value {
        serde_json::from_str(&self.get(path).text).expect(path)
    }
}

#[test]
fn programs_get_what_the_page_shows() {
    let store = Store::new();
    store.ask(["acquire", "jobs/é 1", "--ttl", "10m", "--label", "<b>"]);
    let page = Page::start(&store, &[]);
    let locks = page.json("/api/locks");
    assert_eq!(locks["locks"][0]["name"], "jobs/é 1", "{locks}");
    assert_eq!(locks["store"], store.url());
    let mut events = TcpStream::connect(&page.address).unwrap();
    let request = format!("GET /api/events HTTP/1.1\r\nHost: {}\r\n\r\n", page.address);
    events.write_all(request.as_bytes()).unwrap();
    events
        .set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    let mut heard = Vec::new();
    let mut wait_for = |text: &str| {
        wait_until(text, || {
            let mut some = [0; 4096];
            if let Ok(count) = events.read(&mut some) {
                heard.extend_from_slice(&some[..count]);
            }
            String::from_utf8_lossy(&heard).contains(text)
        });
    };
    wait_for("\"all\":true");
    // Only a read in the lease's last moment shows an expiry.
    in_three_of_five_tries("the lease has expired", |attempt| {
        let name = format!("dying{attempt}");
        store.ask(["acquire", &name, "--ttl", "5s"]);
        wait_for(&format!("\"name\":\"{name}\""));
        wait_for(&format!("\"gone\":[\"{name}\"]"));
        let lock = page.json(&format!("/api/lock?name={name}"));
        assert_eq!(lock["held"], false);
        lock["history"][0]["end"] == "expired"
    });
    let lock = page.json("/api/lock?name=jobs%2F%C3%A9%201");
    assert_eq!(lock["holders"][0]["label"], "<b>", "{lock}");
    let metrics = page.get("/metrics").text;
    for line in [
        "leasehold_store_locks_held 1",
        "leasehold_store_events_total{event=\"expired\"} 3",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
    assert_eq!(page.get("/api/lock").status, 400);
    assert_eq!(page.get("/nothing").status, 404);
}

#[test]
fn an_unavailable_store_is_told_by_healthz_and_the_page_lives_on() {
    let mut server = leasehold_testkit::servers::RedisServer::start();
    let store = Store::at(&server.url());
    store.ask(["acquire", "j", "--ttl", "10m"]);
    let page = Page::start(&store, &[]);
    server.kill();
    wait_until("it is noticed", || page.get("/healthz").status == 503);
    assert!(
        page.get("/metrics")
            .text
            .contains("leasehold_store_answers 0")
    );
    assert!(!page.get("/metrics").text.contains("locks_held"));
    let (all, one) = (page.json("/api/locks"), page.json("/api/lock?name=j"));
    for answer in [&all, &one] {
        assert_eq!(answer["stale"], true, "{answer}");
        assert!(answer["trouble"].is_string() && answer["observed_at"].is_string());
    }
    // The last known state does not get new times.
    assert_eq!(store.ask(["status", "j"]).code(), 2);
    let later = page.json("/api/locks");
    assert_eq!(later["locks"][0]["holders"], one["holders"]);
    assert_eq!(later["observed_at"], all["observed_at"]);
    server.start_again(leasehold_testkit::servers::Data::Kept);
    wait_until("it is back", || page.get("/healthz").status == 200);
    assert_eq!(page.json("/api/locks")["stale"], false);
}

#[test]
fn a_lease_that_ran_out_during_a_silent_poll_is_not_shown_as_current() {
    let server = leasehold_testkit::servers::RedisServer::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime.block_on(leasehold_testkit::proxy::Proxy::start(server.address()));
    let (store, far) = (
        Store::at(&server.url()),
        format!("redis://{}", proxy.address()),
    );
    let page = Page::start(&Store::at(&far), &["--call-timeout", "5m"]);
    store.ask(["acquire", "j", "--ttl", "8s"]);
    let lock = || page.json("/api/lock?name=j");
    wait_until("it is shown", || lock()["holders"][0].is_object());
    proxy.black_hole();
    let next = store.ask(["acquire", "j", "--ttl", "1m", "--wait", "1m"]);
    assert_eq!(next.code(), 0);
    assert_eq!(lock()["stale"], true);
    proxy.recover();
    wait_until("it is current", || lock()["stale"] == false);
}

#[test]
#[ignore = "slow"]
fn expensive_polls_mark_the_data_as_stale_and_keep_the_metrics() {
    let server = leasehold_testkit::servers::RedisServer::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime.block_on(leasehold_testkit::proxy::Proxy::start(server.address()));
    let store = Store::at(&server.url());
    store.ask(["run", "report", "--once-per", "1h", "--", "true"]);
    proxy.delay(Duration::from_millis(650));
    let far = Store::at(&format!("redis://{}", proxy.address()));
    let page = Page::start(&far, &["--call-timeout", "1m", "--connect-timeout", "1m"]);
    let locks = page.json("/api/locks");
    assert!(locks["stale"] == true && locks["slow"] == true, "{locks}");
    let metrics = page.get("/metrics").text;
    assert!(
        metrics.contains("job_failed{name=\"report\"} 0"),
        "{metrics}"
    );
    proxy.recover();
    wait_until("it is current", || {
        page.json("/api/locks")["stale"] == false
    });
}

#[test]
fn a_lease_is_ended_by_those_who_know_the_secret() {
    let store = Store::new();
    store.ask(["acquire", "j", "--ttl", "10m"]);
    let owner = store.status("j")["holders"][0]["owner"].clone();
    let body = json!({ "name": "j", "owner": owner }).to_string();
    let end = |page: &Page, authorization: &str| {
        let headers = format!("Host: localhost\r\nAuthorization: {authorization}");
        page.ask("POST", "/api/end", &headers, &body)
    };
    let open = Page::start(&store, &[]);
    assert_eq!(end(&open, "Bearer ").status, 403);
    let page = Page::with_secret(&store, "open sesame");
    assert_eq!(end(&page, "Bearer sesame").status, 401);
    // What a browser remembers and sends by itself: "me:open sesame".
    assert_eq!(end(&page, "Basic bWU6b3BlbiBzZXNhbWU=").status, 403);
    assert!(store.is_held("j"));
    let ended = end(&page, "Bearer open sesame");
    assert_eq!(ended.status, 200, "{}", ended.text);
    assert!(ended.text.contains("\"ended\":true"), "{}", ended.text);
    assert!(!store.is_held("j"));
}

#[test]
fn other_machines_and_other_names_see_nothing_without_the_secret() {
    let store = Store::new();
    let refused = store.ask(["serve", "--listen", "0.0.0.0:0"]);
    assert_eq!(refused.code(), 2, "{refused:?}");
    assert!(refused.stderr.contains("--secret-file"), "{refused:?}");
    let page = Page::with_secret(&store, "s");
    let asked = |headers: &str| page.ask("GET", "/api/locks", headers, "").status;
    assert_eq!(asked("Host: evil.example"), 401);
    assert_eq!(asked("Host: evil.example\r\nAuthorization: Bearer s"), 200);
}

/// A default nginx sends the address that it connects to as the host.
#[test]
fn a_secret_is_required_of_local_requests_too() {
    let store = Store::new();
    let page = Page::with_secret(&store, "s");
    for path in [
        "/",
        "/page.js",
        "/panel.js",
        "/api/locks",
        "/api/changes",
        "/api/lock?name=a",
        "/api/jobs",
        "/metrics",
    ] {
        assert_eq!(page.get(path).status, 401, "{path}");
        let known = format!("Host: {}\r\nAuthorization: Bearer s", page.address);
        assert_eq!(page.ask("GET", path, &known, "").status, 200, "{path}");
    }
    assert_eq!(page.get("/healthz").status, 200);
}

#[test]
fn near_misses_of_the_secret_are_rejected() {
    let store = Store::new();
    let page = Page::with_secret(&store, "sesame");
    // Each with "me:" and itself in base 64.
    for (shown, basic, status) in [
        ("", "bWU6", 401),
        ("s", "bWU6cw==", 401),
        ("sesam", "bWU6c2VzYW0=", 401),
        ("sesames", "bWU6c2VzYW1lcw==", 401),
        ("Sesame", "bWU6U2VzYW1l", 401),
        ("sesame", "bWU6c2VzYW1l", 200),
    ] {
        for header in [
            format!("Authorization: Basic {basic}"),
            format!("Authorization: Bearer {shown}"),
            format!("X-Leasehold-Secret: {shown}"),
        ] {
            let remote = format!("Host: locks.example\r\n{header}");
            assert_eq!(
                page.ask("GET", "/api/locks", &remote, "").status,
                status,
                "{header}"
            );
            let local = format!("Host: localhost\r\n{header}");
            let ended = page.ask("POST", "/api/end", &local, r#"{"name":"j","owner":"o"}"#);
            let is_password = status == 200 && header.contains("Basic");
            assert_eq!(
                ended.status,
                if is_password { 403 } else { status },
                "{header}"
            );
        }
    }
}

#[test]
fn a_secret_need_not_be_ascii_and_passes_a_proxy_with_its_own_login() {
    let store = Store::new();
    let page = Page::with_secret(&store, "pä%41");
    for header in [
        "Authorization: Bearer pä%41",
        "Authorization: Basic cHJveHk6eA==\r\nX-Leasehold-Secret: pä%41",
        "X-Leasehold-Secret: p%C3%A4%2541",
    ] {
        let headers = format!("Host: locks.example\r\n{header}");
        let ended = page.ask("POST", "/api/end", &headers, r#"{"name":"j","owner":"o"}"#);
        assert_eq!(ended.status, 200, "{header}");
    }
}

#[test]
fn without_a_secret_a_foreign_host_is_named_and_not_asked_for_a_password() {
    let store = Store::new();
    let answer = Page::start(&store, &[]).ask("GET", "/", "Host: locks.example", "");
    assert_eq!(answer.status, 403);
    for part in ["\"locks.example\"", "Host: localhost", "--secret-file"] {
        assert!(answer.text.contains(part), "{}", answer.text);
    }
}

#[test]
fn a_held_lock_is_never_reported_as_free() {
    let store = Store::new();
    for name in ["a/two words", "a/c++", "b"] {
        store.ask(["acquire", name, "--ttl", "10m"]);
    }
    let page = Page::start(&store, &["a/"]);
    for query in ["a/two+words", "a/two%20words", "a/c%2B%2B"] {
        let lock = page.json(&format!("/api/lock?name={query}"));
        assert_eq!(lock["held"], true, "{lock}");
    }
    assert_eq!(page.get("/api/lock?name=b").status, 404);
}

#[test]
fn no_route_shows_or_ends_what_is_outside_the_served_prefix() {
    let store = Store::new();
    for tenant in ["ours", "theirs"] {
        store.ask(format!("acquire {tenant}/lock --ttl 10m").split(' '));
        store.ask(format!("run {tenant}/job --once-per 1d -- true").split(' '));
    }
    let secret = store.path().join("secret");
    fs::write(&secret, "s").unwrap();
    let page = Page::start(
        &store,
        &["ours/", "--secret-file", secret.to_str().unwrap()],
    );
    let headers = "Host: localhost\r\nAuthorization: Bearer s";
    let end = |name: &str, holder_of: &str| {
        let owner = &store.status(holder_of)["holders"][0]["owner"];
        let body = json!({ "name": name, "owner": owner }).to_string();
        page.ask("POST", "/api/end", headers, &body)
    };
    assert_eq!(end("theirs/lock", "theirs/lock").status, 404);
    end("ours/../theirs/lock", "theirs/lock");
    assert!(store.is_held("theirs/lock"));
    for path in "/api/locks /api/changes /api/jobs /api/job-table /metrics".split(' ') {
        let text = page.ask("GET", path, headers, "").text;
        assert!(text.contains("ours/") && !text.contains("theirs"), "{text}");
    }
    let runs = |job: &str| page.ask("GET", &format!("/api/runs?name={job}"), headers, "");
    assert!(runs("ours/job").text.contains("succeeded"));
    assert_eq!([runs("theirs/job").status, runs("").status], [404, 400]);
    assert_eq!(end("ours/lock", "ours/lock").status, 200);
    assert!(!store.is_held("ours/lock"));
}

#[test]
fn a_page_gets_what_has_changed_since_its_revision_or_else_everything() {
    let store = Store::new();
    store.ask(["acquire", "stays", "--ttl", "1h"]);
    let lease = store.ask(["acquire", "goes", "--ttl", "1h"]).stdout;
    let page = Page::start(&store, &[]);
    let first = page.json("/api/changes");
    let since = format!("/api/changes?since={}", first["revision"]);
    store.ask(["release", lease.trim()]);
    wait_until("it is gone", || {
        page.json(&since)["gone"] == json!(["goes"])
    });
    store.ask(["acquire", "comes", "--ttl", "1h"]);
    wait_until("it has come", || {
        page.json(&since)["locks"][0]["name"] == "comes"
    });
    let changes = page.json(&since);
    assert!(
        changes["all"].is_null() && changes["gone"] == json!(["goes"]),
        "{changes}"
    );
    let restarted = Page::start(&store, &[]).json(&since);
    assert!(
        restarted["all"] == true && restarted["locks"][1]["name"] == "stays",
        "{restarted}"
    );
}

#[test]
fn white_space_around_the_secret_is_named_as_the_cause() {
    let store = Store::new();
    let page = Page::with_secret(&store, "sesame ");
    assert!(page.server.stderr().contains("white space"));
    // The password is "me:sesame" in base 64.
    for (shown, is_named) in [
        ("Bearer sesame", true),
        ("Basic bWU6c2VzYW1l", true),
        ("Bearer other", false),
    ] {
        let headers = format!("Host: localhost\r\nAuthorization: {shown}");
        let answer = page.ask("GET", "/api/locks", &headers, "");
        assert_eq!(answer.status, 401);
        assert_eq!(
            answer.text.contains("white space"),
            is_named,
            "{}",
            answer.text
        );
    }
}

/// A lease that is released late, while nobody polls, has not expired.
#[test]
fn neither_the_history_nor_watch_calls_a_late_release_an_expiry() {
    let store = Store::new();
    let page = Page::start(&store, &[]);
    let watch = store.start(["watch"]);
    let (observers, ttl) = ([&page.server, &watch], Duration::from_secs(12));
    in_one_of_five_tries("the release comes in time", |attempt| {
        let (name, begun) = (format!("j{attempt}"), Instant::now());
        let lease = store.ask(["acquire", &name, "--ttl", "12s"]).stdout;
        let acquired = Instant::now();
        // With less than half of its time left, a lease counts as unrenewed.
        wait_until("it is late", || acquired.elapsed() > ttl * 2 / 3);
        for observer in observers {
            store.pause(observer);
        }
        store.ask(["release", lease.trim()]);
        let is_in_time = begun.elapsed() + Duration::from_millis(300) < ttl;
        wait_until("its time is up", || acquired.elapsed() > ttl);
        for observer in observers {
            observer.signal(Signal::SIGCONT);
        }
        if is_in_time {
            let end = || page.json(&format!("/api/lock?name={name}"))["history"][0]["end"].take();
            wait_until("serve has noticed", || end().is_string());
            assert_eq!(end(), "gone");
            wait_until("watch has noticed", || events(&watch, &name).len() == 2);
            assert_eq!(events(&watch, &name)[1], "released");
        }
        is_in_time
    });
}

/// Neither is a force-release, although a minimum hold ends early.
#[test]
fn the_history_calls_neither_a_manual_run_nor_a_flush_a_release() {
    let server = leasehold_testkit::servers::RedisServer::start();
    let store = Store::at(&server.url());
    let run = |line: &str| assert_eq!(store.ask(line.split(' ')).code(), 0);
    run("run job --once-per 365d -- true");
    run("run kept --at-least 1h -- true");
    run("acquire held --ttl 1h");
    let page = Page::start(&store, &[]);
    let assert_unexplained = |name: &str, index: usize| {
        let span = || page.json(&format!("/api/lock?name={name}"))["history"][index].take();
        wait_until("the hold has ended", || span()["end"].is_string());
        let span = span();
        let is_neutral = span["end"] == "gone" || span["end"] == "unknown";
        assert!(is_neutral && span["forced"] == false, "{span}");
    };
    run("run job --once-per 365d --now -- true");
    assert_unexplained("job", 0);
    server.cli(&["FLUSHALL"]);
    assert_unexplained("kept", 0);
    assert_unexplained("held", 0);
}

#[test]
#[ignore = "slow"]
fn a_connection_without_a_whole_request_is_closed_and_a_stream_of_events_is_not() {
    let store = Store::new();
    let page = Page::start(&store, &[]);
    let requests = [
        "GET /api/events HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "",
        "GET / HTTP/1.1\r\n",
    ];
    let [events, silent @ ..] = requests.map(|request| {
        let mut stream = TcpStream::connect(&page.address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    });
    for mut stream in silent {
        stream.read_to_end(&mut Vec::new()).expect("it is closed");
    }
    store.ask(["acquire", "later", "--ttl", "10m"]);
    let mut lines = BufReader::new(events).lines();
    assert!(lines.any(|it| it.unwrap().contains("\"later\"")));
}
