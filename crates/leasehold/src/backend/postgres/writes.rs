//! The statements that replace rows and notify other processes.

use super::{batch::literal, hints, sequence::salted, session::channel};
use crate::backend::{ClientId, common::clients::wire::is_grant, register::Change};

/// Whether commits wait for a synchronous standby.
pub(super) const WAITS: &str = "current_setting('synchronous_standby_names') <> ''";

/// Where the written row is sent. Several new holders would defeat each other's renewals.
pub(super) fn hinted_channel(notifications: &[(ClientId, String)]) -> Option<String> {
    let mut grants = notifications.iter().filter(|it| is_grant(&it.1));
    let only = grants.next().filter(|_| grants.next().is_none());
    only.map(|it| channel(&it.0))
}

/// Replaces or removes one row, which must also have the text `hinted`. A locked row has almost
/// certainly changed, so this waits for nobody.
pub(super) fn replace(
    schema: &str,
    tag: i64,
    (change, seen): (&Change<'_, i64>, i64),
    hinted: Option<&str>,
) -> String {
    let (seen, version) = (salted(schema, seen), salted(schema, "version"));
    let hint = hinted_channel(change.notifications);
    let hint = hint.map(|it| hints::notification(&literal(&it), &version));
    let notify = notify_columns(change, hint);
    let has_text = hinted.map(|it| format!(" AND entry = {}", literal(it)));
    let same = format!(
        "name = (SELECT name FROM {schema}.locks WHERE name = {} AND version = {seen}{} \
         FOR UPDATE SKIP LOCKED)",
        literal(change.key),
        has_text.unwrap_or_default(),
    );
    if change.is_free {
        return format!(
            "DELETE FROM {schema}.locks WHERE {same} RETURNING {tag}::int8, NULL::int8{notify}"
        );
    }
    format!(
        "UPDATE {schema}.locks SET version = nextval('{schema}.numbers'), \
         written = clock_timestamp(), entry = {} WHERE {same} \
         RETURNING {tag}::int8, {version}{notify}",
        literal(change.text)
    )
}

/// Replaces all of several rows, or none.
pub(super) fn replace_all(schema: &str, tag: i64, changes: &[(&Change<'_, i64>, i64)]) -> String {
    let seen = changes
        .iter()
        .map(|(it, seen)| format!("({}, {})", literal(it.key), salted(schema, seen)));
    let new = changes
        .iter()
        .map(|(it, _)| format!("({}, {})", literal(it.key), literal(it.text)));
    let (seen, new) = (seen.collect::<Vec<_>>(), new.collect::<Vec<_>>());
    let notify: String = changes
        .iter()
        .map(|(it, _)| notify_columns(it, None))
        .collect();
    let version = salted(schema, "it.version");
    format!(
        "WITH same AS (SELECT name FROM {schema}.locks WHERE (name, version) IN ({}) \
         FOR UPDATE SKIP LOCKED) \
         UPDATE {schema}.locks AS it SET version = nextval('{schema}.numbers'), \
         written = clock_timestamp(), entry = new.entry FROM (VALUES {}) AS new (name, entry) \
         WHERE it.name = new.name AND (SELECT count(*) FROM same) = {} \
         RETURNING {tag}::int8, {version}, it.name::text{notify}",
        seen.join(", "),
        new.join(", "),
        changes.len(),
    )
}

/// The calls that send these notifications.
pub(super) fn notifications(list: &[(ClientId, String)]) -> impl Iterator<Item = String> {
    let notify = |(client, message): &(ClientId, String)| {
        format!("pg_notify('{}', {})", channel(client), literal(message))
    };
    list.iter().map(notify)
}

/// Further columns of an answer, which tell clients of it: nobody is told if there is no row.
///
/// A commit notifies even if its wait for a synchronous standby is cancelled, and a waiter would
/// take that for a grant. So on such a server the last column asks for a separate transaction.
fn notify_columns(change: &Change<'_, i64>, hint: Option<String>) -> String {
    let column = |call| format!(", CASE WHEN NOT {WAITS} THEN {call} END");
    let columns: String = hint
        .into_iter()
        .chain(notifications(change.notifications))
        .map(column)
        .collect();
    match columns.is_empty() {
        true => columns,
        false => format!("{columns}, {WAITS}"),
    }
}
