use std::{env, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::post,
};
use leasehold::{Client, LazyClient};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

async fn send_invoice(locks: LazyClient, id: u32) -> leasehold::Result<()> {
    let lock = locks.get().await?.lock(format!("invoices/{id}"));
    lock.run_fallible(async |_guard| {
        println!("sending invoice {id}");
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(())
    })
    .await
}

async fn handle(State(locks): State<LazyClient>, Path(id): Path<u32>) -> StatusCode {
    // A closed connection cancels this handler, but not its task.
    match tokio::spawn(send_invoice(locks, id)).await {
        Ok(Ok(())) => StatusCode::OK,
        Ok(Err(error)) if error.kind().is_busy() => StatusCode::CONFLICT,
        Ok(Err(error)) if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

pub(super) async fn serve(
    url: &str,
    listener: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let builder = Client::builder().wait(Duration::from_secs(2));
    let locks = builder.connect_lazy(url)?;
    let routes = Router::new().route("/invoices/{id}", post(handle));
    let server = axum::serve(listener, routes.with_state(locks.clone()));
    server.with_graceful_shutdown(stop).await?;
    if let Some(client) = locks.connected() {
        let held = client.drain(Duration::from_secs(8)).await?;
        println!("still held: {held:?}");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:8080").await?;
    let mut sigterm = signal(SignalKind::terminate())?;
    let stop = async move { sigterm.recv().await.unwrap_or_default() };
    serve(&env::var("LEASEHOLD_URL")?, listener, stop).await
}
