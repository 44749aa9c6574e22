use super::*;
use tokio::time::timeout;

const SOON: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(5);

/// A server that answers every byte with itself, and a proxy in front of it.
async fn echo() -> Proxy {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                let _ = tokio::io::copy(&mut from, &mut to).await;
            });
        }
    });
    Proxy::start(address).await
}

async fn ask(stream: &mut TcpStream, limit: Duration) -> Option<io::Result<u8>> {
    stream.write_all(b"x").await.ok()?;
    timeout(limit, stream.read_u8()).await.ok()
}

async fn connect(proxy: &Proxy) -> TcpStream {
    TcpStream::connect(proxy.address()).await.unwrap()
}

#[tokio::test]
async fn passes_then_cuts_then_serves_new_connections() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    assert_eq!(ask(&mut stream, LONG).await.unwrap().unwrap(), b'x');
    proxy.cut();
    assert!(timeout(LONG, stream.read_u8()).await.unwrap().is_err());
    let mut stream = connect(&proxy).await;
    assert_eq!(ask(&mut stream, LONG).await.unwrap().unwrap(), b'x');
}

#[tokio::test]
async fn a_black_hole_is_silent_and_loses_nothing() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    assert!(ask(&mut stream, LONG).await.is_some());
    proxy.black_hole();
    assert!(ask(&mut stream, SOON).await.is_none());
    proxy.recover();
    assert_eq!(
        timeout(LONG, stream.read_u8()).await.unwrap().unwrap(),
        b'x'
    );
}

#[tokio::test]
async fn swallowed_replies_end_the_connection_on_recovery() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    assert!(ask(&mut stream, LONG).await.is_some());
    proxy.swallow_replies();
    assert!(ask(&mut stream, SOON).await.is_none());
    proxy.recover();
    assert!(timeout(LONG, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn only_replies_to_what_is_named_are_swallowed() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    proxy.swallow_replies_to("ab");
    assert!(ask(&mut stream, LONG).await.is_some());
    stream.write_all(b"ab").await.unwrap();
    assert!(timeout(SOON, stream.read_u8()).await.is_err());
    assert!(ask(&mut connect(&proxy).await, LONG).await.is_some());
    proxy.recover();
    assert!(timeout(LONG, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn delays_each_way() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    assert!(ask(&mut stream, LONG).await.is_some());
    proxy.delay(SOON);
    let begun = Instant::now();
    assert!(ask(&mut stream, LONG).await.is_some());
    assert!(begun.elapsed() >= 2 * SOON);
}

#[tokio::test]
async fn a_lost_server_leaves_the_client_waiting() {
    let proxy = echo().await;
    let mut stream = connect(&proxy).await;
    assert!(ask(&mut stream, LONG).await.is_some());
    proxy.lose_server();
    assert!(ask(&mut stream, SOON).await.is_none());
    assert!(ask(&mut connect(&proxy).await, LONG).await.is_some());
    proxy.cut();
    assert!(timeout(LONG, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn only_the_next_connection_is_silenced() {
    let proxy = echo().await;
    proxy.silence_next();
    assert!(ask(&mut connect(&proxy).await, SOON).await.is_none());
    assert!(ask(&mut connect(&proxy).await, LONG).await.is_some());
}

#[tokio::test]
async fn refuses_until_recovery() {
    let proxy = echo().await;
    proxy.refuse();
    let mut stream = connect(&proxy).await;
    assert!(timeout(LONG, stream.read_u8()).await.unwrap().is_err());
    proxy.recover();
    assert!(ask(&mut connect(&proxy).await, LONG).await.is_some());
}

#[tokio::test]
async fn a_last_reply_arrives_before_the_close() {
    let server = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let proxy = Proxy::start(server.local_addr().unwrap()).await;
    proxy.delay(SOON);
    let mut stream = connect(&proxy).await;
    server.accept().await.unwrap().0.write_u8(7).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 7);
    assert!(stream.read_u8().await.is_err());
}
