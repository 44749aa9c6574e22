//! What one member of a cluster says about the slots.

use std::{collections::BTreeSet, time::Duration};

use redis::{Pipeline, Value};

use super::slot::SLOTS;
use crate::backend::{
    Failure, Sent, hedge,
    redis::{
        config::Config,
        connection::RawConnection,
        failure,
        reply::{array, entry, number, string},
        topology::Address,
    },
};

/// What a member says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) epoch: u64,
    /// From, to, and the primary.
    pub(super) ranges: Vec<(u16, u16, Address)>,
    /// The ids of the primaries and replicas.
    pub(super) members: BTreeSet<String>,
}

pub(super) fn questions() -> Pipeline {
    let mut questions = Pipeline::new();
    questions.cmd("CLUSTER").arg("INFO");
    questions.cmd("CLUSTER").arg("SLOTS");
    questions
}

/// Asks a member that may be a replica, on a connection for this alone.
pub(super) async fn inquire(member: Config) -> Result<View, Failure> {
    let ask = || async {
        let (mut connection, questions) = (RawConnection::open(&member).await?, questions());
        let replies = connection
            .inner
            .send_packed_commands(&questions, 0, questions.len());
        let replies = replies
            .await
            .map_err(|error| failure::from_error(&error, Sent::No))?;
        read(&replies, &member.address)
    };
    let view = hedge::backed_up(&member.clock, Duration::ZERO, ask(), ask);
    member
        .clock
        .within(member.connect_timeout, view)
        .await
        .unwrap_or_else(|| Err(Failure::unavailable("timed out")))
}

/// What the member at `asked` answered to CLUSTER INFO and CLUSTER SLOTS.
pub(super) fn read(replies: &[Value], asked: &Address) -> Result<View, Failure> {
    let is_error = |reply: &&Value| matches!(reply, Value::ServerError(_));
    if let Some(Value::ServerError(error)) = replies.iter().find(is_error) {
        let failure = failure::from_reply(error);
        return Err(
            if error
                .details()
                .is_some_and(|it| it.contains("cluster support disabled"))
            {
                Failure::invalid("the server is not part of a cluster")
                    .with_hint("use redis:// for a standalone server")
            } else {
                failure
            },
        );
    }
    let read = || {
        let [info, slots] = replies else { return None };
        let mut lines = string(info)?.lines();
        let epoch = lines.find_map(|line| line.strip_prefix("cluster_current_epoch:"))?;
        let ranges = array(slots)?.iter().map(|range| {
            let [from, to, primary, ..] = array(range)? else {
                return None;
            };
            let [host, port, rest @ ..] = array(primary)? else {
                return None;
            };
            let port = u16::try_from(number(port)?).ok()?;
            // A member that does not know how it is reached, or is not to say it.
            let host = match string(host) {
                // It is to announce a hostname and has none.
                Some("?") => rest.get(1).and_then(|metadata| entry(metadata, "ip")),
                host => host,
            };
            let host = host.filter(|host| !host.is_empty());
            let address =
                host.map_or_else(|| asked.with_port(port), |it| asked.with_host(it, port));
            let bound = |value| u16::try_from(number(value)?).ok().filter(|&it| it < SLOTS);
            Some((bound(from)?, bound(to)?, address))
        });
        let nodes = array(slots)?.iter().filter_map(array).flatten();
        let ids = nodes.filter_map(|node| string(array(node)?.get(2)?));
        Some(View {
            members: ids.map(Into::into).collect(),
            epoch: epoch.trim().parse().ok()?,
            ranges: ranges.collect::<Option<_>>()?,
        })
    };
    read().ok_or_else(|| failure::garbage(&format!("CLUSTER SLOTS: {replies:?}")))
}
