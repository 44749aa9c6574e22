//! The Rust service of `docs/service.md`.

use std::net::SocketAddr;

use leasehold_testkit::servers::{Data, RedisServer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

use crate::common::{connect, until};

#[allow(dead_code, clippy::print_stdout)]
mod sample;

async fn request(address: SocketAddr) -> TcpStream {
    let request = b"POST /invoices/7 HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n";
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    stream
}

async fn status(address: SocketAddr) -> String {
    let (mut stream, mut response) = (request(address).await, String::new());
    stream.read_to_string(&mut response).await.unwrap();
    response.split(' ').nth(1).unwrap().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_s_service_starts_before_its_store_and_drains() {
    let page = include_str!("../../../../docs/service.md");
    assert!(page.contains(&include_str!("service/sample.rs").replace("pub(super) ", "")));
    let mut store = RedisServer::start();
    store.kill();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, address) = (store.url(), listener.local_addr().unwrap());
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap_or_default() };
    let service = tokio::spawn(async move { sample::serve(&url, listener, stopped).await });
    assert_eq!(status(address).await, "503");

    store.start_again(Data::Kept);
    until("it serves", async || status(address).await == "200").await;
    let lock = connect(&store.url()).await.lock("invoices/7");
    let held = lock.acquire().await.unwrap();
    assert_eq!(status(address).await, "409");
    held.release().await.unwrap();

    // The work outlives its request, so only the drain waits for it.
    let abandoned = request(address).await;
    let is_free = async || lock.inspect().await.unwrap().is_free();
    until("it works", async || !is_free().await).await;
    drop((abandoned, stop));
    service.await.unwrap().unwrap();
    assert!(is_free().await);
}
