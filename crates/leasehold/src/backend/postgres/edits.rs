//! The statements that edit a row's text. None waits for a locked row, or batches could deadlock.

use super::{
    batch::{Composer, Context, literal},
    hints,
    sequence::{GAP, NOW, salt, salted},
    session::channel,
    writes::{WAITS, hinted_channel},
};
use crate::backend::register::{Claim, Edit};

/// The SQL of `edit`. If that is made, it returns a row that begins with `tag`. For a prefix swap,
/// the token follows, and the last column says whether the notifications are still to be sent.
pub(super) fn compose(
    composer: &mut Composer,
    context: Context<'_>,
    (tag, key): (i64, &str),
    edit: &Edit,
) -> String {
    let Context {
        schema,
        sequence,
        now,
        ..
    } = context;
    let number = |it: &dyn ToString| format!("'{}'", it.to_string());
    let mut arguments = vec![number(&tag), literal(key), number(&sequence.open_salt(now))];
    match edit {
        Edit::Append {
            lines,
            owners,
            max_age,
            max_lines,
            deadline,
        } => {
            arguments.extend([
                literal(lines),
                array(owners.iter().map(String::as_str)),
                number(&max_age.as_micros()),
                number(max_lines),
                number(&sequence.deadline(*deadline, now)),
            ]);
            composer.call("APPEND", &arguments, |it| append(schema, it))
        }
        Edit::Cut(starts) => {
            let statements = starts.iter().map(|start| {
                let arguments = [&arguments[..], &[literal(&format!("\n{start}"))]].concat();
                composer.call("CUT", &arguments, |it| cut(schema, it))
            });
            Vec::from_iter(statements).join("; ")
        }
        Edit::Prefix {
            old,
            new,
            last_token,
            notifications,
            ..
        } => {
            let channels = Vec::from_iter(notifications.iter().map(|it| channel(&it.0)));
            arguments.extend([
                literal(old),
                literal(new),
                number(last_token),
                number(&sequence.floor()),
                literal(&hinted_channel(notifications).unwrap_or_default()),
                array(channels.iter().map(String::as_str)),
                array(notifications.iter().map(|it| it.1.as_str())),
            ]);
            composer.call("PREFIX", &arguments, |it| prefix(schema, it))
        }
    }
}

fn append(schema: &str, arguments: &[String]) -> String {
    let [tag, .., lines, owners, max_age, max_lines, deadline] = arguments else {
        unreachable!("`compose` passes these")
    };
    let condition = format!(
        "strpos(entry, {}) > 0 \
         AND written > clock_timestamp() - {max_age}::int8 * interval '1 microsecond' \
         AND octet_length(entry) - octet_length(replace(entry, chr(10), '')) <= {max_lines}::int8 + 1 \
         AND NOT EXISTS (SELECT FROM unnest({owners}::text[]) AS owner WHERE strpos(entry, owner) > 0) \
         AND {NOW} < {deadline}::int8",
        literal(Edit::HELD)
    );
    format!(
        "UPDATE {schema}.locks SET version = nextval('{schema}.numbers'), \
         entry = entry || {lines}::text WHERE {} RETURNING {tag}::int8",
        row(schema, arguments, &condition)
    )
}

fn cut(schema: &str, arguments: &[String]) -> String {
    let [tag, .., start] = arguments else {
        unreachable!("`compose` passes these")
    };
    let at = format!("strpos(entry, {start}::text)");
    let condition = format!("strpos(entry, {}) > 0 AND {at} > 0", literal(Edit::HELD));
    format!(
        "UPDATE {schema}.locks SET version = nextval('{schema}.numbers'), \
         entry = overlay(entry PLACING '' FROM {at} FOR strpos(substr(entry, {at} + 1), chr(10))) \
         WHERE {} RETURNING {tag}::int8",
        row(schema, arguments, &condition)
    )
}

/// As for a claim, the server draws the token, from a sequence that has neither gone back nor jumped.
/// A token that continued from the row alone would fall behind the clock, and below those of another
/// primary after a failback.
fn prefix(schema: &str, arguments: &[String]) -> String {
    let [
        tag,
        ..,
        old,
        new,
        last_token,
        floor,
        hinted,
        channels,
        messages,
    ] = arguments
    else {
        unreachable!("`compose` passes these")
    };
    let token = format!("greatest(drawn + 1, {last_token}::int8)");
    let fill = |text: &str| format!("replace({text}, '{}', {token}::text)", Claim::TOKEN);
    format!(
        "UPDATE {schema}.locks SET version = drawn, written = clock_timestamp(), \
         entry = {} || substr(entry, length({old}::text) + 1) \
         FROM nextval('{schema}.numbers') AS drawn \
         WHERE {} AND drawn - {floor}::int8 BETWEEN 1 AND {GAP} - 1 \
         RETURNING {tag}::int8, {token}, \
         CASE WHEN NOT {WAITS} AND {hinted}::text <> '' THEN {} END, \
         CASE WHEN NOT {WAITS} THEN (SELECT count(pg_notify(channel, {})) \
         FROM unnest({channels}::text[], {messages}::text[]) AS it (channel, message)) END, {WAITS}",
        fill(&format!("{new}::text")),
        row(
            schema,
            arguments,
            &format!("starts_with(entry, {old}::text)")
        ),
        hints::notification(&format!("{hinted}::text"), &salted(schema, "version")),
        fill("message"),
    )
}

/// Selects the row of the key in `arguments` if it meets `condition`, on the server of their salt.
fn row(schema: &str, arguments: &[String], condition: &str) -> String {
    format!(
        "name = (SELECT name FROM {schema}.locks WHERE name = {}::text AND {} = {}::int8 \
         AND {condition} FOR UPDATE SKIP LOCKED)",
        arguments[1],
        salt(schema),
        arguments[2],
    )
}

fn array<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    format!(
        "ARRAY[{}]::text[]",
        Vec::from_iter(texts.map(literal)).join(", ")
    )
}
