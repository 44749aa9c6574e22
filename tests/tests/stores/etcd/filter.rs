//! An HTTP/2 proxy that withholds one RPC, as a gateway with an allow list does.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use h2::{RecvStream, SendStream, client::SendRequest, server::SendResponse};
use http::{HeaderMap, Request, Response};
use tokio::net::{TcpListener, TcpStream};

/// What the proxy does with the RPC.
#[derive(Clone, Copy, Debug)]
pub(super) enum Answer {
    /// A gRPC status code.
    Status(u8),
    /// An HTML page with this HTTP status.
    Page(u16),
    /// Confirms each keepalive without forwarding it, and ends streams as etcd's gRPC proxy does.
    StaleKeepalive,
}

type Rule = Arc<Mutex<Option<(&'static str, Answer)>>>;

pub(super) struct Filter {
    pub(super) address: SocketAddr,
    rule: Rule,
}

impl Filter {
    pub(super) async fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, rule) = (listener.local_addr().unwrap(), Rule::default());
        let shared = Arc::clone(&rule);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server, Arc::clone(&shared)));
            }
        });
        Self { address, rule }
    }

    pub(super) fn withhold(&self, method: &'static str, answer: Answer) {
        *self.rule.lock().unwrap() = Some((method, answer));
    }
}

async fn serve(client: TcpStream, server: SocketAddr, rule: Rule) -> Option<()> {
    let server = TcpStream::connect(server).await.ok()?;
    client
        .set_nodelay(true)
        .and(server.set_nodelay(true))
        .ok()?;
    let (server, connection) = h2::client::handshake(server).await.ok()?;
    tokio::spawn(connection);
    let mut client = h2::server::handshake(client).await.ok()?;
    loop {
        let (request, reply) = client.accept().await?.ok()?;
        let method = request.uri().path().rsplit('/').next();
        let rule = rule.lock().unwrap().filter(|it| Some(it.0) == method);
        match rule {
            Some((_, answer)) => tokio::spawn(withhold(request.into_body(), reply, answer)),
            None => tokio::spawn(forward(request, reply, server.clone())),
        };
    }
}

async fn withhold(
    mut body: RecvStream,
    mut reply: SendResponse<Bytes>,
    answer: Answer,
) -> Option<()> {
    let head = Response::builder().header("content-type", "application/grpc");
    match answer {
        Answer::Status(code) => {
            let head = head
                .header("grpc-status", u16::from(code))
                .body(())
                .unwrap();
            reply.send_response(head, true).ok()?;
        }
        Answer::Page(status) => {
            let head = Response::builder().status(status).body(()).unwrap();
            let mut page = reply.send_response(head, false).ok()?;
            page.send_data("<html>no</html>".into(), true).ok()?;
        }
        Answer::StaleKeepalive => {
            let mut out = reply.send_response(head.body(()).unwrap(), false).ok()?;
            while let Some(request) = body.data().await {
                if !request.ok()?.is_empty() {
                    // A message of two bytes: field 3, the TTL, is 100.
                    let confirmed = Bytes::from_static(&[0, 0, 0, 0, 2, 3 << 3, 100]);
                    out.send_data(confirmed, false).ok()?;
                }
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", 2.into());
            trailers.insert("grpc-message", "context%20canceled".parse().unwrap());
            out.send_trailers(trailers).ok()?;
        }
    }
    // Dropping the request early would reset the stream.
    while body.data().await?.is_ok() {}
    None
}

async fn forward(
    request: Request<RecvStream>,
    mut reply: SendResponse<Bytes>,
    server: SendRequest<Bytes>,
) -> Option<()> {
    let (head, body) = request.into_parts();
    let mut server = server.ready().await.ok()?;
    let (response, up) = server
        .send_request(Request::from_parts(head, ()), false)
        .ok()?;
    tokio::spawn(pipe(body, up));
    let (head, body) = response.await.ok()?.into_parts();
    let is_whole = head.headers.contains_key("grpc-status");
    let down = reply
        .send_response(Response::from_parts(head, ()), is_whole)
        .ok()?;
    if is_whole {
        None
    } else {
        pipe(body, down).await
    }
}

async fn pipe(mut from: RecvStream, mut to: SendStream<Bytes>) -> Option<()> {
    while let Some(data) = from.data().await {
        let data = data.ok()?;
        from.flow_control().release_capacity(data.len()).ok()?;
        to.send_data(data, false).ok()?;
    }
    match from.trailers().await.ok()? {
        Some(trailers) => to.send_trailers(trailers).ok(),
        None => to.send_data(Bytes::new(), true).ok(),
    }
}
