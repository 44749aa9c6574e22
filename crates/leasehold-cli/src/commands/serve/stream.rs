//! Server-sent events: everything once, and then what changes.

use std::{sync::Arc, time::Duration};

use axum::response::{
    IntoResponse, Response,
    sse::{Event, KeepAlive, Sse},
};
use futures_util::{StreamExt, stream};
use tokio::sync::{broadcast::error::RecvError, mpsc};

use super::board::Board;

/// How often a browser hears something, so that both sides notice a broken connection.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);

/// Tells of everything on `board` for as long as somebody listens.
pub(super) fn respond(board: Arc<Board>) -> Response {
    let (events, mut told) = mpsc::channel(1);
    tokio::spawn(async move {
        'anew: loop {
            let (all, mut updates) = board.listen();
            if events.send(Event::default().data(all)).await.is_err() {
                return;
            }
            loop {
                let event = tokio::select! { biased;
                    () = events.closed() => return,
                    event = updates.recv() => event,
                };
                match event {
                    Ok(text) => {
                        if events.send(Event::default().data(&*text)).await.is_err() {
                            return;
                        }
                    }
                    Err(RecvError::Lagged(_)) => continue 'anew,
                    Err(RecvError::Closed) => return,
                }
            }
        }
    });
    let alive = KeepAlive::new().interval(SIGN_OF_LIFE);
    let events = stream::poll_fn(move |cx| told.poll_recv(cx)).map(Ok::<_, !>);
    Sse::new(events).keep_alive(alive).into_response()
}
