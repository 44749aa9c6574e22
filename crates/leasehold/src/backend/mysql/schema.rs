//! Creates the tables, and checks the definition of existing ones.

use std::time::Duration;

use super::{
    failure::{Error, NO_SUCH_TABLE},
    health,
    link::Link,
    statement::Row,
};
use crate::backend::{
    CallContext, Cause, Failure, Finding, Sent,
    common::sql::lock_table::{self, Defect, Severity},
};

/// The statements that make everything, in their order.
const STATEMENTS: &str = include_str!("schema.sql");

const TABLES: &str = "SELECT 1 FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name IN ('leasehold_locks', 'leasehold_news')";

pub(super) const HAS_REMOVED: &str = "SELECT 1 FROM leasehold_locks WHERE name = '~removed'";

/// How long a connected client waits before it creates what has vanished. A dump that is being
/// restored drops the tables first, and fails if anybody else creates them or their rows.
pub(super) const RESTORE_GRACE: Duration = Duration::from_secs(1);

/// Pairs that describe the lock table: each column and its type, each unique key and its columns,
/// and the engine.
const DEFINITION: &str = "\
    SELECT CAST(column_name AS CHAR), CAST(column_type AS CHAR) FROM information_schema.columns \
    WHERE table_schema = DATABASE() AND table_name = 'leasehold_locks' UNION ALL \
    SELECT CAST(CONCAT('key ', index_name) AS CHAR), CAST(GROUP_CONCAT(column_name) AS CHAR) \
    FROM information_schema.statistics WHERE table_schema = DATABASE() \
    AND table_name = 'leasehold_locks' AND non_unique = 0 GROUP BY index_name UNION ALL \
    SELECT CAST('storage engine' AS CHAR), CAST(engine AS CHAR) FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name = 'leasehold_locks'";

/// Each column, the types that work, and what another type causes.
const COLUMNS: [(&str, &[&str], Severity, &str); 6] = [
    (
        "name",
        &["varbinary(768)"],
        Severity::Risk,
        "may confuse or reject names",
    ),
    (
        "version",
        &["bigint"],
        Severity::Fatal,
        "cannot store versions",
    ),
    (
        "written",
        &["datetime(6)", "timestamp(6)"],
        Severity::Risk,
        "makes ages inexact",
    ),
    (
        "token",
        &["bigint"],
        Severity::Fatal,
        "cannot store fencing tokens",
    ),
    (
        "is_free",
        &["tinyint"],
        Severity::Risk,
        "may hide locks from listings",
    ),
    (
        "entry",
        &["mediumtext", "longtext"],
        Severity::Risk,
        "may reject long queues",
    ),
];

/// Raises the token of the row `~removed`, and creates the row if it is missing.
pub(super) fn raise_removed(token: i64) -> String {
    format!(
        "INSERT INTO leasehold_locks (name, version, written, token, is_free, entry) \
         VALUES ('~removed', 0, UTC_TIMESTAMP(6), {token}, TRUE, '') \
         ON DUPLICATE KEY UPDATE token = GREATEST(token, {token})"
    )
}

/// Creates the tables if they are missing, and checks them and the server.
pub(super) async fn prepare(link: &Link) -> Result<(), Failure> {
    let cx = CallContext::NORMAL;
    let checks = [
        health::IDENTITY,
        health::SETTINGS,
        TABLES,
        DEFINITION,
        HAS_REMOVED,
    ];
    let (findings, has_removed) = match link.query_all(cx, checks).await {
        Ok([identity, settings, tables, definition, removed]) if tables.rows.len() == 2 => {
            let server = [
                health::identity(&identity.rows)?,
                health::settings(&settings.rows)?,
            ];
            let findings = [server.concat(), findings(&definition.rows)?];
            (findings, !removed.rows.is_empty())
        }
        Err(error) if !error.is_declined() => return Err(error.into()),
        // A table, a column, a privilege or a setting is missing.
        _ => {
            create(cx, link).await?;
            (
                [health::server(cx, link).await?, examine(cx, link).await?],
                false,
            )
        }
    };
    for finding in findings.iter().flatten() {
        link.config().acknowledged.log(finding, link.config());
    }
    // `insert_if_missing` adds no lock's row while this one is missing.
    if !has_removed && link.query(cx, HAS_REMOVED).await?.rows.is_empty() {
        link.execute(cx, &raise_removed(0)).await?;
    }
    Ok(())
}

/// Runs `request`, and again after creating the tables if they have been dropped.
pub(super) async fn with_tables<T, F>(
    cx: &CallContext,
    link: &Link,
    request: impl Fn() -> F + Send,
) -> Result<T, Failure>
where
    T: Send,
    F: Future<Output = Result<T, Error>> + Send,
{
    match request().await {
        Err(error) if error.number == Some(NO_SUCH_TABLE) => {}
        answer => return Ok(answer?),
    }
    let clock = &link.config().clock;
    clock.sleep_until(clock.now().after(RESTORE_GRACE)).await;
    create(cx, link).await?;
    Ok(request().await?)
}

async fn create(cx: &CallContext, link: &Link) -> Result<(), Failure> {
    if link.query(cx, TABLES).await?.rows.len() < 2 {
        for statement in STATEMENTS.split(";\n") {
            let created = link.execute(cx, statement).await;
            created.map_err(|error| refused(error.failure))?;
        }
    }
    Ok(())
}

/// Reports how the lock table differs from `schema.sql`. Fails if it cannot work.
pub(super) async fn examine(cx: &CallContext, link: &Link) -> Result<Vec<Finding>, Failure> {
    findings(&link.query(cx, DEFINITION).await?.rows)
}

fn findings(rows: &[Row]) -> Result<Vec<Finding>, Failure> {
    let parts = rows.iter().filter_map(|it| it.text(0).zip(it.text(1)));
    let parts: Vec<(&str, &str)> = parts.collect();
    let part = |name: &str| Some(parts.iter().find(|it| it.0.eq_ignore_ascii_case(name))?.1);
    let mut defects = Vec::new();
    let mut report = |severity, problem: &str, change: &str| {
        defects.push(Defect {
            severity,
            problem: format!("the table leasehold_locks {problem}"),
            fix: format!("ALTER TABLE leasehold_locks {change}"),
        });
    };
    let mut position = "FIRST".to_owned();
    for (name, types, severity, effect) in COLUMNS {
        let column = format!("{name} {} NOT NULL", types[0]);
        match part(name) {
            Some(found) if types.iter().any(|it| found.starts_with(it)) => {}
            Some(found) => {
                let problem = format!("has {name} as {found}, which {effect}");
                report(severity, &problem, &format!("MODIFY {column}"));
            }
            None => {
                let problem = format!("has no column {name}");
                report(
                    Severity::Fatal,
                    &problem,
                    &format!("ADD {column} {position}"),
                );
            }
        }
        position = format!("AFTER {name}");
    }
    if !parts
        .iter()
        .any(|(key, of)| key.starts_with("key ") && *of == "name")
    {
        let change = part("key PRIMARY").map_or("ADD PRIMARY KEY (name)", |_| "ADD UNIQUE (name)");
        report(Severity::Fatal, "has no unique key on name", change);
    }
    if let Some(engine) = part("storage engine").filter(|it| *it != "InnoDB") {
        let problem = format!("uses {engine}; atomic and durable writes need InnoDB");
        report(Severity::Danger, &problem, "ENGINE = InnoDB");
    }
    lock_table::table_findings(defects)
}

fn refused(failure: Failure) -> Failure {
    if failure.is_transient() {
        return failure;
    }
    let message = format!(
        "cannot see or create the lock tables: {}",
        failure.message()
    );
    let grants = failure
        .hint()
        .filter(|_| failure.is_caused_by(Cause::MissingPermission));
    let grants = grants.unwrap_or("ask an administrator");
    let hint = format!("{grants}\nIf the tables are missing, this comes first:\n{STATEMENTS};");
    Failure::new(failure.kind(), Sent::No, message).with_hint(hint)
}
