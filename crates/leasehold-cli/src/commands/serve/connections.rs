//! Accepts connections, and closes those that send no request.

use std::time::Duration;

use axum::{Router, serve::Listener};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::net::TcpListener;

/// How long a client has for the headers of its next request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Like `axum::serve`, which has no timeout, so that silent peers would use up the descriptors.
pub(super) async fn accept(mut listener: TcpListener, pages: Router) -> ! {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new());
    http.header_read_timeout(HEADER_TIMEOUT);
    loop {
        // Unlike tokio's own method, this one waits and tries again after an error.
        let (stream, _) = Listener::accept(&mut listener).await;
        let service = TowerToHyperService::new(pages.clone());
        tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
    }
}
