//! Server-sent events: everything once, and then what changes.

use std::{sync::Arc, time::Duration};

use axum::response::{
    IntoResponse, Response,
    sse::{Event, KeepAlive, Sse},
};
use futures_util::stream;

use super::board::Board;

/// How often a client hears something, so that both sides notice a broken connection.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);

/// Tells of everything on `board` for as long as somebody listens.
pub(super) fn respond(board: Arc<Board>) -> Response {
    let state = (board.revisions(), board, None);
    let events = stream::unfold(state, async |(mut revisions, board, since)| {
        revisions.wait_for(|&it| Some(it) != since).await.ok()?;
        let (revision, changes) = board.changes(since);
        let event = Ok::<_, !>(Event::default().data(changes));
        Some((event, (revisions, board, Some(revision))))
    });
    let alive = KeepAlive::new().interval(SIGN_OF_LIFE);
    Sse::new(events).keep_alive(alive).into_response()
}
