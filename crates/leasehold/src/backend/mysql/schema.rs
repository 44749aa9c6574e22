//! Creates the tables, and checks the definition of existing ones.

use super::{health, link::Link};
use crate::backend::{
    Failure, Finding, Sent,
    common::sql::{self, Defect, Severity},
};

/// The statements that make everything, in their order.
const STATEMENTS: &str = include_str!("schema.sql");

const TABLES: &str = "SELECT 1 FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name IN ('leasehold_locks', 'leasehold_news')";

const HAS_REMOVED: &str = "SELECT 1 FROM leasehold_locks WHERE name = '~removed'";

/// Raises the token of the row `~removed`, and creates the row if it is missing.
pub(super) const RAISE_REMOVED: &str = "INSERT INTO leasehold_locks \
    (name, version, written, token, is_free, entry) \
    VALUES ('~removed', 0, UTC_TIMESTAMP(6), ?, TRUE, '') \
    ON DUPLICATE KEY UPDATE token = GREATEST(token, VALUES(token))";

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

/// Creates the tables if they are missing, and checks them and the server.
pub(super) async fn prepare(link: &Link) -> Result<(), Failure> {
    let mut findings = health::examine(link).await?;
    if link.fetch::<()>(|| sqlx::query(TABLES)).await?.len() < 2 {
        for statement in STATEMENTS.split(";\n") {
            link.execute(|| sqlx::query(statement))
                .await
                .map_err(refused)?;
        }
    }
    findings.extend(examine(link).await?);
    findings.iter().for_each(|it| it.log(&link.config));
    // Clients of version 0.1.0 panic without this row.
    if link
        .fetch::<()>(|| sqlx::query(HAS_REMOVED))
        .await?
        .is_empty()
    {
        link.execute(|| sqlx::query(RAISE_REMOVED).bind(0)).await?;
    }
    Ok(())
}

/// Reports how the lock table differs from `schema.sql`. Fails if it cannot work.
pub(super) async fn examine(link: &Link) -> Result<Vec<Finding>, Failure> {
    let parts: Vec<(String, Option<String>)> = link.fetch(|| sqlx::query(DEFINITION)).await?;
    let part = |name: &str| {
        parts
            .iter()
            .find(|it| it.0.eq_ignore_ascii_case(name))?
            .1
            .as_deref()
    };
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
        .any(|(key, of)| key.starts_with("key ") && of.as_deref() == Some("name"))
    {
        let change = part("key PRIMARY").map_or("ADD PRIMARY KEY (name)", |_| "ADD UNIQUE (name)");
        report(Severity::Fatal, "has no unique key on name", change);
    }
    if let Some(engine) = part("storage engine").filter(|it| *it != "InnoDB") {
        let problem = format!("uses {engine}; atomic and durable writes need InnoDB");
        report(Severity::Danger, &problem, "ENGINE = InnoDB");
    }
    sql::table_findings(defects)
}

fn refused(failure: Failure) -> Failure {
    if failure.is_passing() {
        return failure;
    }
    let message = format!("cannot create the lock tables: {}", failure.message());
    Failure::new(failure.kind(), Sent::No, message).with_hint(format!(
        "ask an administrator to run this, and to grant SELECT, INSERT, UPDATE and DELETE on both \
         tables:\n{STATEMENTS};"
    ))
}
