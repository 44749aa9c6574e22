//! Creates the table, and checks the definition of an existing one.

use std::net::{Ipv4Addr, SocketAddr};

use sqlx::{
    AssertSqlSafe, FromRow, Row,
    postgres::{PgConnectOptions, PgListener, PgRow},
};

use super::{config::Config, failure, health, sequence::NOW};
use crate::{
    backend::{
        Failure, Finding, Sent,
        common::sql::{self, Defect, Severity},
    },
    error::ErrorKind,
};

/// Something that must be true of the table. `{schema}`, `{user}` and `{now}` are placeholders.
struct Rule {
    /// A condition on the `FROM` clause of [`definition`].
    holds: &'static str,
    severity: Severity,
    problem: &'static str,
    fix: &'static str,
}

const RULES: [Rule; 8] = [
    Rule {
        holds: r#"types ?& '{name,entry}'
            AND types @> '{"version": "bigint", "written": "timestamp with time zone"}'"#,
        severity: Severity::Fatal,
        problem: "the table {schema}.locks does not have the columns of a lock table \
            (name text, version bigint, written timestamptz, entry text)",
        fix: "DROP VIEW IF EXISTS {schema}.who; ALTER TABLE {schema}.locks RENAME TO locks_old",
    },
    Rule {
        holds: "EXISTS (SELECT FROM pg_index WHERE indrelid = locks.oid AND indisunique \
            AND indisvalid AND indimmediate AND indpred IS NULL AND indnkeyatts = 1 \
            AND indkey[0] = name.attnum)",
        severity: Severity::Fatal,
        problem: "the table {schema}.locks has no unique key on name",
        fix: "ALTER TABLE {schema}.locks ADD UNIQUE (name)",
    },
    Rule {
        holds: "seqrelid IS NOT NULL",
        severity: Severity::Fatal,
        problem: "the table {schema}.locks lacks its sequence {schema}.numbers",
        fix: "CREATE SEQUENCE {schema}.numbers INCREMENT BY 64; \
            SELECT setval('{schema}.numbers', {now}); \
            GRANT USAGE, UPDATE ON {schema}.numbers TO {user}",
    },
    Rule {
        holds: "seqincrement >= 64 AND seqcache = 1 AND seqmax >= 9007199254740992",
        severity: Severity::Fatal,
        problem: "the sequence {schema}.numbers would not give rising fencing tokens",
        fix: "ALTER SEQUENCE {schema}.numbers AS bigint INCREMENT BY 64 CACHE 1 NO MAXVALUE",
    },
    Rule {
        holds: "locks.relpersistence = 'p'",
        severity: Severity::Danger,
        problem: "the table {schema}.locks is unlogged, so a crash or failover empties it",
        fix: "ALTER TABLE {schema}.locks SET LOGGED",
    },
    Rule {
        // By way of JSON, because PostgreSQL 11 lacks the column.
        holds: "types->>'name' = 'text' AND (SELECT to_jsonb(it)->>'collisdeterministic' \
            FROM pg_collation AS it WHERE it.oid = name.attcollation) IS DISTINCT FROM 'false'",
        severity: Severity::Risk,
        problem: "the type or collation of {schema}.locks.name may confuse or reject names",
        fix: "DROP VIEW IF EXISTS {schema}.who; \
            ALTER TABLE {schema}.locks ALTER name TYPE text COLLATE \"C\"",
    },
    Rule {
        holds: "types->>'entry' = 'text'",
        severity: Severity::Risk,
        problem: "the type of {schema}.locks.entry may reject long queues",
        fix: "DROP VIEW IF EXISTS {schema}.who; ALTER TABLE {schema}.locks ALTER entry TYPE text",
    },
    Rule {
        holds: "has_sequence_privilege(seqrelid, 'UPDATE')",
        severity: Severity::Risk,
        problem: "without UPDATE on {schema}.numbers, fencing tokens can repeat after a failover",
        fix: "GRANT UPDATE ON {schema}.numbers TO {user}",
    },
];

/// The query for [`examine`]: `tag`, the user, and whether each rule holds. No table, no row.
pub(super) fn definition(schema: &str, tag: i64) -> String {
    let rules = RULES.map(|it| format!("({}) IS TRUE", it.holds)).join(", ");
    format!(
        "SELECT {tag}::int8, quote_ident(current_user), {rules} FROM pg_class AS locks \
         LEFT JOIN pg_attribute AS name ON attrelid = locks.oid AND attname = 'name' \
         LEFT JOIN pg_sequence ON seqrelid = to_regclass('{schema}.numbers'), \
         LATERAL (SELECT jsonb_object_agg(attname, format_type(atttypid, NULL)) AS types \
         FROM pg_attribute WHERE attrelid = locks.oid) AS columns \
         WHERE locks.oid = to_regclass('{schema}.locks')"
    )
}

/// Reports how the table differs from `schema.sql`. Fails if it cannot work.
pub(super) fn examine(schema: &str, definition: &PgRow) -> Result<Vec<Finding>, Failure> {
    let user = definition.try_get(1).map_err(sql::malformed)?;
    let fill = |text: &str| {
        text.replace("{schema}", schema)
            .replace("{now}", NOW)
            .replace("{user}", user)
    };
    let mut defects = Vec::new();
    for (column, rule) in (2_usize..).zip(RULES) {
        if !definition
            .try_get::<bool, _>(column)
            .map_err(sql::malformed)?
        {
            defects.push(Defect {
                severity: rule.severity,
                problem: fill(rule.problem),
                fix: fill(rule.fix),
            });
        }
    }
    sql::table_findings(defects)
}

/// Makes the table if it is missing, and checks the server. Answers where that one listens; without
/// an address where it was reached over a socket in the file system.
pub(super) async fn prepare(
    connection: &mut PgListener,
    config: &Config,
    options: &PgConnectOptions,
) -> Result<SocketAddr, Failure> {
    let schema = &config.schema;
    let look = format!(
        "SELECT current_setting('transaction_read_only')::bool, current_setting('fsync')::bool, \
         to_regnamespace('{schema}') IS NOT NULL, coalesce(host(inet_server_addr()), ''), \
         coalesce(inet_server_port(), current_setting('port')::int), {NOW}; {}",
        definition(schema, 0)
    );
    let mut refusal = Failure::unavailable(format!("the table {schema}.locks keeps disappearing"));
    // Of several that make it at the same time, one does, and the others see it then.
    for _ in 0..3 {
        let rows = fetch(connection, look.clone()).await?;
        let server = rows.first().ok_or(sqlx::Error::RowNotFound);
        let (is_read_only, fsync, has_schema, ip, port, now): (bool, bool, bool, &str, i32, i64) =
            server.and_then(FromRow::from_row).map_err(sql::malformed)?;
        if is_read_only {
            return Err(Failure::unavailable("the server is a standby or read-only")
                .with_hint("connect to the primary, with default_transaction_read_only off"));
        }
        if let Some(definition) = rows.get(1) {
            health::commits(fsync).log(config);
            examine(schema, definition)?
                .iter()
                .for_each(|it| it.log(config));
            let ip = ip.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
            return Ok(SocketAddr::new(ip, port.try_into().unwrap_or(0)));
        }
        // `IF NOT EXISTS` would need the permission to create schemas.
        let first = if has_schema {
            ""
        } else {
            "CREATE SCHEMA {schema};\n\n"
        };
        let create = [first, include_str!("schema.sql")].concat();
        let create = create
            .replace("{schema}", schema)
            .replace("{start}", &now.to_string());
        if let Err(failure) = fetch(connection, create.clone()).await {
            refusal = not_created(&failure, schema, options.get_username(), &create);
        }
    }
    Err(refusal)
}

async fn fetch(connection: &mut PgListener, sql: String) -> Result<Vec<PgRow>, Failure> {
    let rows = sqlx::raw_sql(AssertSqlSafe(sql))
        .fetch_all(connection)
        .await;
    rows.map_err(|error| failure::from(error, Sent::No).0)
}

fn not_created(cause: &Failure, schema: &str, user: &str, create: &str) -> Failure {
    let message = format!("cannot create the table {schema}.locks: {cause}");
    let failure = Failure::new(cause.kind(), Sent::No, message);
    let user = format!("\"{}\"", user.replace('"', "\"\""));
    match cause.kind() {
        ErrorKind::Denied => failure.with_hint(format!(
            "ask an administrator to run this once:\n{create}\n\
             GRANT USAGE ON SCHEMA {schema} TO {user};\n\
             GRANT USAGE, UPDATE ON {schema}.numbers TO {user};\n\
             GRANT SELECT, INSERT, UPDATE, DELETE ON {schema}.locks TO {user};\n\
             GRANT SELECT ON {schema}.who TO {user};"
        )),
        ErrorKind::Invalid => failure.with_hint("choose another schema with ?schema=NAME"),
        _ => failure,
    }
}
