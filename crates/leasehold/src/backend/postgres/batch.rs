//! The SQL of one transaction: operations of one kind become one set-based statement.
//!
//! A connection that keeps its session prepares these statements once it has seen some use.

use std::{
    collections::BTreeMap,
    fmt::Write,
    hash::{DefaultHasher, Hash, Hasher},
};

use leasehold_core::Instant;

use super::{
    connection::Row,
    edits,
    failure::Error,
    sequence::{GAP, NOW, Sequence, salt, salted},
};
use crate::backend::register::{Claim, Edit};

/// After so many transactions a connection is worth preparing: a short command has fewer.
const PREPARE_AFTER: u32 = 16;

/// A value with more bytes is another program's, and is not fetched. MySQL's column has this limit.
const MAX_READ: usize = 16 << 20;

/// Something to be executed. Each row of its answer begins with its tag.
#[derive(Debug)]
pub(super) enum Operation {
    /// Reads a row; with `create`, inserts an empty one first if there is none.
    Read { key: String, create: bool },
    /// Inserts a row with `text` and a new fencing token, or else reads the one that is there.
    Claim {
        key: String,
        text: String,
        deadline: Instant,
    },
    /// Compare-and-swap of a row; without `text`, compare-and-delete.
    Swap {
        key: String,
        seen: i64,
        text: Option<String>,
    },
    /// Edits a row, after all inserts and before all reads.
    Edit { key: String, edit: Edit },
    /// Reads a row after all writes, unless this transaction has written it.
    Reread { key: String },
    /// Any other statement.
    Sql(String),
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Insert,
    Claim,
    Select,
    Update,
    Delete,
    Reread,
}

/// In the order in which they run.
const KINDS: [Kind; 6] = [
    Kind::Insert,
    Kind::Claim,
    Kind::Select,
    Kind::Update,
    Kind::Delete,
    Kind::Reread,
];

impl Kind {
    const fn label(self, is_single: bool) -> &'static str {
        match is_single {
            true => [
                "INSERT1", "CLAIM1", "SELECT1", "UPDATE1", "DELETE1", "REREAD1",
            ][self as usize],
            false => ["INSERT", "CLAIM", "SELECT", "UPDATE", "DELETE", "REREAD"][self as usize],
        }
    }

    /// How many of the arrays of names, tags, versions and entries it takes. A claim has its
    /// deadline in place of a version, and is followed by the salt and the floor.
    const fn arity(self) -> usize {
        match self {
            Self::Insert => 1,
            Self::Select | Self::Reread => 2,
            Self::Delete => 3,
            Self::Claim | Self::Update => 4,
        }
    }

    /// The statement for arrays, or with `is_single` for the values of one row, which is faster.
    fn sql(self, schema: &str, is_single: bool, arguments: &[String]) -> String {
        let typed = |(it, of)| match is_single {
            true => format!("{it}::{of}"),
            // A subquery hides the length from the planner, which would plan each execution.
            false => format!("(SELECT {it}::{of}[])"),
        };
        let (arguments, guards) = arguments.split_at(self.arity());
        let arguments = arguments.iter().zip(["text", "int8", "int8", "text"]);
        let arguments = arguments.map(typed).collect::<Vec<_>>().join(", ");
        let columns = ["name", "tag", "version", "entry"][..self.arity()].join(", ");
        let source = if is_single { "(SELECT " } else { "unnest(" };
        let asked = format!("{source}{arguments}) AS asked ({columns})");
        // Versions and fencing tokens count for each name, so one number serves all rows. That
        // keeps the sequence behind the clock, which bounds the tokens of lost commits.
        let number = format!("(SELECT nextval('{schema}.numbers'))");
        let (seen, version) = (
            salted(schema, "asked.version"),
            salted(schema, "it.version"),
        );
        // A locked row has almost certainly changed, so this waits for nobody. A join by name would
        // scan the whole table if it was planned while the table was small. The name is compared
        // too, in a way that no join can use, because partitions repeat each other's `ctid`.
        let same = format!(
            "it.ctid = (SELECT ctid FROM {schema}.locks WHERE name = asked.name \
             AND version = {seen} FOR UPDATE SKIP LOCKED) \
             AND it.name IS NOT DISTINCT FROM asked.name"
        );
        // The floor of an empty row is drawn after the row exists, so it is above all fencing
        // tokens that the name had before.
        let select = || {
            format!(
                "SELECT tag, {version}, \
                 CASE WHEN octet_length(entry) <= {MAX_READ} THEN entry ELSE 'no lock' END, \
                 (date_part('epoch', clock_timestamp() - written) * 1000000)::int8, \
                 CASE WHEN entry = '' THEN {number} ELSE 0 END FROM {asked}, \
                 LATERAL (SELECT * FROM {schema}.locks WHERE name = asked.name LIMIT 1) AS it"
            )
        };
        match self {
            // Looking first, it draws no number for a row that exists, nor waits for its lock.
            Self::Insert => format!(
                "INSERT INTO {schema}.locks (name, version, written, entry) \
                 SELECT name, {number}, now(), '' FROM {asked} \
                 WHERE (SELECT true FROM {schema}.locks WHERE name = asked.name) IS NULL \
                 ON CONFLICT DO NOTHING"
            ),
            Self::Claim => claim(schema, is_single, &asked, guards),
            Self::Select => select(),
            Self::Reread => select() + " WHERE written < now()",
            Self::Update => format!(
                "UPDATE {schema}.locks AS it SET version = {number}, \
                 written = clock_timestamp(), entry = asked.entry FROM {asked} WHERE {same} \
                 RETURNING asked.tag, {version}"
            ),
            Self::Delete => format!(
                "DELETE FROM {schema}.locks AS it USING {asked} WHERE {same} \
                 RETURNING asked.tag, NULL::int8"
            ),
        }
    }
}

/// Grants the rows that this transaction has inserted, which nobody else can see or lock.
///
/// The number is drawn by a later statement than the insert, so after the name's previous life
/// has ended. The insert's own number may be older than a whole acquire and release.
fn claim(schema: &str, is_single: bool, asked: &str, guards: &[String]) -> String {
    let row = match is_single {
        true => "it.name = asked.name".into(),
        false => format!(
            "it.ctid = (SELECT ctid FROM {schema}.locks WHERE name = asked.name) \
             AND it.name IS NOT DISTINCT FROM asked.name"
        ),
    };
    format!(
        "UPDATE {schema}.locks AS it SET version = drawn, written = clock_timestamp(), \
         entry = replace(asked.entry, '{}', (drawn + 1)::text) \
         FROM {asked}, nextval('{schema}.numbers') AS drawn \
         WHERE {row} AND it.entry = '' AND it.written = now() \
         AND {} = {}::int8 AND drawn - {}::int8 BETWEEN 1 AND {GAP} - 1 \
         AND {NOW} < asked.version \
         RETURNING asked.tag, {}, drawn + 1, {NOW}",
        Claim::TOKEN,
        salt(schema),
        guards[0],
        guards[1],
        salted(schema, "it.version"),
    )
}

/// Among the rows of an [`Operation::Claim`], that of the grant: tag, version, fencing token and
/// the server's clock.
pub(super) fn grant(rows: &[Row]) -> Option<&Row> {
    rows.first().filter(|row| row.len() == 4)
}

/// What the SQL of a transaction depends on besides its operations.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) schema: &'a str,
    pub(super) sequence: &'a Sequence,
    pub(super) now: Instant,
    /// Whether statements may be prepared.
    pub(super) keeps_session: bool,
    /// Whether claims also read their rows.
    pub(super) reads: bool,
    /// Whether sequential scans are off for the whole session.
    pub(super) is_tuned: bool,
}

/// Writes the SQL for one connection.
#[derive(Debug)]
pub(super) enum Composer {
    /// So many transactions have run.
    Unprepared(u32),
    /// The names of the statements that were prepared, by label.
    Prepared(BTreeMap<&'static str, String>),
    /// The session lost its prepared statements, as behind a pooler that was not detected.
    Stateless,
}

impl Composer {
    pub(super) const NEW: Self = Self::Unprepared(0);

    /// The statements for operations with these tags.
    pub(super) fn compose<'a>(
        &mut self,
        context: Context<'_>,
        operations: impl Iterator<Item = (i64, &'a Operation)>,
    ) -> String {
        let Context {
            schema, sequence, ..
        } = context;
        let (mut statements, mut edits) = (Vec::new(), Vec::new());
        let mut sets: [Vec<Values<'_>>; 6] = Default::default();
        for (tag, operation) in operations {
            let mut add = |kind: Kind, row| sets[kind as usize].push(row);
            match operation {
                Operation::Read { key, create } => {
                    if *create {
                        add(Kind::Insert, (key, tag, 0, ""));
                    }
                    add(Kind::Select, (key, tag, 0, ""));
                }
                Operation::Claim {
                    key,
                    text,
                    deadline,
                } => {
                    add(Kind::Insert, (key, tag, 0, ""));
                    add(
                        Kind::Claim,
                        (key, tag, sequence.deadline(*deadline, context.now), text),
                    );
                    if context.reads {
                        add(Kind::Select, (key, tag, 0, ""));
                    }
                }
                Operation::Swap { key, seen, text } => match text {
                    Some(text) => add(Kind::Update, (key, tag, *seen, text)),
                    None => add(Kind::Delete, (key, tag, *seen, "")),
                },
                Operation::Edit { key, edit } => edits.push(((tag, key.as_str()), edit)),
                Operation::Reread { key } => add(Kind::Reread, (key, tag, 0, "")),
                Operation::Sql(sql) => statements.push(sql.clone()),
            }
        }
        // An insert waits for another of the same name: in one order, they cannot deadlock.
        sets[Kind::Insert as usize].sort_unstable();
        match self {
            Self::Unprepared(PREPARE_AFTER) => *self = Self::Prepared(BTreeMap::new()),
            Self::Unprepared(count) if context.keeps_session => *count += 1,
            _ => {}
        }
        // The table is often empty when it is analysed, and large a moment later.
        if !context.is_tuned {
            statements.push("SET LOCAL enable_seqscan = off".into());
        }
        for (kind, rows) in KINDS.into_iter().zip(sets) {
            if let Kind::Select = kind {
                let compose = |&(row, edit)| edits::compose(self, context, row, edit);
                statements.extend(edits.iter().map(compose));
            }
            if rows.is_empty() {
                continue;
            }
            let is_single = rows.len() == 1;
            let mut arguments: Vec<_> = (0..kind.arity()).map(|at| argument(&rows, at)).collect();
            if let Kind::Claim = kind {
                arguments.extend([sequence.salt, sequence.floor()].map(|it| format!("'{it}'")));
            }
            let sql = |it: &_| kind.sql(schema, is_single, it);
            statements.push(self.call(kind.label(is_single), &arguments, sql));
        }
        statements.join("; ")
    }

    /// Runs the statement that `sql` makes of `arguments`. One `label` always has the same `sql`.
    pub(super) fn call(
        &mut self,
        label: &'static str,
        arguments: &[String],
        sql: impl FnOnce(&[String]) -> String,
    ) -> String {
        let Self::Prepared(names) = self else {
            return sql(arguments);
        };
        let mut prepare = String::new();
        let name = names.entry(label).or_insert_with(|| {
            let parameters: Vec<_> = (1..=arguments.len()).map(|it| format!("${it}")).collect();
            let sql = sql(&parameters);
            // In a session that is shared after all, one name still means one statement.
            let mut hasher = DefaultHasher::new();
            sql.hash(&mut hasher);
            let name = format!("leasehold_{label}_{:x}", hasher.finish());
            prepare = format!("PREPARE {name} AS {sql}; ");
            name
        });
        match arguments {
            [] => format!("{prepare}EXECUTE {name}"),
            _ => format!("{prepare}EXECUTE {name}({})", arguments.join(", ")),
        }
    }

    /// Whether a transaction was rolled back because a prepared statement is missing, duplicate or
    /// outdated. Then none is used any more, and the transaction is to be composed again.
    pub(super) fn falls_back(&mut self, error: &Error) -> bool {
        let falls_back =
            matches!(self, Self::Prepared(_)) && error.is_any(&["26000", "42P05", "0A000"]);
        if falls_back {
            *self = Self::Stateless;
        }
        falls_back
    }
}

/// Name, tag, version and entry.
type Values<'a> = (&'a String, i64, i64, &'a str);

/// One column of `rows` as a literal: an array, unless there is only one row.
fn argument(rows: &[Values<'_>], column: usize) -> String {
    let is_array = rows.len() > 1;
    let mut sql = String::from(if is_array { "E'{" } else { "E'" });
    for (at, (name, tag, version, entry)) in rows.iter().enumerate() {
        sql += if at > 0 { "," } else { "" };
        match column {
            0 => escape(&mut sql, name, is_array),
            1 => _ = write!(sql, "{tag}"),
            2 => _ = write!(sql, "{version}"),
            _ => escape(&mut sql, entry, is_array),
        }
    }
    sql + if is_array { "}'" } else { "'" }
}

/// `text` in SQL, whatever the server's settings say of backslashes.
pub(super) fn literal(text: &str) -> String {
    let mut sql = String::from("E'");
    escape(&mut sql, text, false);
    sql + "'"
}

/// Appends `text` to an `E'…'` literal, with `is_element` as an element of the array in it.
fn escape(sql: &mut String, mut text: &str, is_element: bool) {
    let quote = if is_element { "\"" } else { "" };
    *sql += quote;
    while let Some(at) = text
        .bytes()
        .position(|it| matches!(it, b'\\' | b'\'' | b'"'))
    {
        *sql += &text[..at];
        *sql += match (text.as_bytes()[at], is_element) {
            (b'\'', _) => "''",
            (b'"', false) => "\"",
            (b'"', true) => r#"\\""#,
            (_, false) => r"\\",
            (_, true) => r"\\\\",
        };
        text = &text[at + 1..];
    }
    *sql += text;
    *sql += quote;
}
