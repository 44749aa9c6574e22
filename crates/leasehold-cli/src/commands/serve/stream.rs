//! Server-sent events: everything once, and then what changes.

use std::{sync::Arc, time::Duration};

use axum::{
    http::HeaderMap,
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::stream;

use super::site::Site;

/// How often a client hears something, so that both sides notice a broken connection.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);

/// Tells of everything on the board for as long as somebody listens, and the secret in `headers` is valid.
pub(super) fn respond(site: Arc<Site>, headers: HeaderMap) -> Response {
    let state = (site.board.revisions(), site, headers, None);
    let events = stream::unfold(state, async |(mut revisions, site, headers, since)| {
        revisions.wait_for(|&it| Some(it) != since).await.ok()?;
        if !site.access().await.may_see(&headers) {
            return None;
        }
        let (revision, changes) = site.board.changes(since);
        let event = Ok::<_, !>(Event::default().data(changes));
        Some((event, (revisions, site, headers, Some(revision))))
    });
    let alive = KeepAlive::new().interval(SIGN_OF_LIFE);
    Sse::new(events).keep_alive(alive).into_response()
}
