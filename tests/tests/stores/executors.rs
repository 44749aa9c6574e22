//! Clients that connect late, or that are polled by something other than tokio.

use std::{
    env,
    pin::pin,
    process::Command,
    task::{Context, Poll, Waker},
    time::Duration,
};

use leasehold::{Client, ErrorKind, LockRequest};
use leasehold_testkit::{
    platform::require_that,
    proxy::Proxy,
    servers::{RedisServer, require},
};

use crate::common::{assert_error, cycle, patient};

/// An executor that knows nothing of tokio.
fn poll<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        match future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

#[test]
fn locks_work_outside_tokio() {
    let (server, folder) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let file = format!("file:{}/locks", folder.path().display());
    for url in [server.url(), file, "memory:".into()] {
        for builder in [patient(), patient().own_thread()] {
            let client = poll(builder.connect(&url)).unwrap();
            let lock = client.lock("job");
            let guard = poll(lock.acquire()).unwrap();
            let busy = poll(lock.clone().with_wait(Duration::from_millis(20)).acquire());
            assert_eq!(busy.unwrap_err().kind(), ErrorKind::Busy);
            poll(guard.release()).unwrap();
            assert!(poll(lock.inspect()).unwrap().is_free());
        }
    }
}

/// It runs itself again, in a process whose threads ask for an impossible stack.
#[test]
fn connecting_does_not_panic_if_no_thread_can_start() {
    const NAME: &str = "executors::connecting_does_not_panic_if_no_thread_can_start";
    const URL: &str = "URL_WITHOUT_THREADS";
    let Ok(url) = env::var(URL) else {
        let server = RedisServer::start();
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", NAME, "--test-threads=1"])
            .env("RUST_MIN_STACK", (usize::MAX / 4).to_string())
            .env(URL, server.url())
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("1 passed"), "{output:?}");
        return;
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let client = runtime.block_on(patient().connect(&url)).unwrap();
    runtime.block_on(cycle(&client.lock("job")));
    for error in [
        runtime
            .block_on(patient().own_thread().connect(&url))
            .unwrap_err(),
        runtime
            .block_on(async { leasehold::blocking::Client::connect(&url) })
            .unwrap_err(),
        poll(patient().connect(&url)).unwrap_err(),
        poll(patient().connect_lazy(&url).unwrap().get()).unwrap_err(),
    ] {
        assert_error(&error, ErrorKind::Unavailable, "cannot start a thread");
    }
}

#[test]
#[ignore = "needs valgrind"]
fn locks_work_under_valgrind() {
    require_that(cfg!(target_env = "gnu"), "glibc");
    let server = RedisServer::start();
    let output = Command::new(require("valgrind"))
        .args(["--quiet", "--tool=none", env!("CARGO_BIN_EXE_holder")])
        .args([
            &format!("{}?connect_timeout=60s", server.url()),
            "try",
            "job",
        ])
        .output()
        .unwrap();
    assert!(output.stdout.starts_with(b"granted"), "{output:?}");
}

#[tokio::test]
async fn a_lazy_client_waits_for_a_store_that_starts_later() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address()).await;
    proxy.refuse();
    let url = format!("redis://{}", proxy.address());
    let lazy = Client::builder().connect_lazy(&url).unwrap();
    let request = LockRequest::new(["job"]);
    let (guard, ()) = tokio::join!(lazy.acquire(&request), async {
        while lazy.last_error().is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        proxy.recover();
    });
    guard.unwrap().release().await.unwrap();
    assert!(lazy.last_error().is_none());
}

#[tokio::test]
async fn the_wait_bounds_the_first_connection() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    let hour = Duration::from_secs(3600);
    let builder = Client::builder().connect_timeout(hour).call_timeout(hour);
    let builder = builder.wait(Duration::from_millis(10)).password("secret");
    assert!(!format!("{builder:?}").contains("secret"));
    let lazy = builder.connect_lazy(&url).unwrap();
    let error = lazy.acquire(&LockRequest::new(["job"])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[test]
fn a_lazy_client_refuses_a_bad_url_at_once() {
    let error = Client::builder().connect_lazy("reddis:").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
}
