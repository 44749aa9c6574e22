//! Creates the table, and checks the definition of an existing one.

use std::net::SocketAddr;

use super::{
    config::{Config, PUBLIC},
    connection::{Connection, Row, last},
    failure::{self, Error, Remedy},
    health::{self, IS_NEON},
    sequence::{LOCK_CLASS, NOW},
};
use crate::{
    backend::{
        Cause, Failure, Finding, Sent,
        common::{
            sql::lock_table::{self, Defect, Severity},
            text::one_line,
        },
        health::Check,
    },
    error::ErrorKind,
};

const SCHEMA: Check = Check::new(
    "schema",
    "clients that use different lock tables do not exclude each other",
    "give clients that share locks the same LEASEHOLD_SCHEMA; give an unrelated application a role \
     and schema of its own, or the same schema and another ?prefix=",
);

const SHARED_SCHEMA: Check = Check::new(
    "shared schema",
    "a migration tool may drop the lock table, which allows two holders",
    "stop every client, wait until no lock or minimum hold is left and every cron job's deadline \
     has passed, drop the view who, the table locks and the sequence numbers, and start them all \
     with LEASEHOLD_SCHEMA=leasehold, which overrides the ?schema= of Prisma's URLs",
);

/// What a client learns about a server when it checks the table.
pub(super) struct Prepared {
    /// The server itself answers. What else does may be a pooler that swallows notifications.
    pub(super) is_direct: bool,
    /// Both ends of the server's TCP connection are those of the client's, so no pooler can pass
    /// the session on.
    pub(super) is_exclusive: bool,
    /// The login has announced another process than the one that answers.
    pub(super) is_pooled: bool,
    /// `synchronous_standby_names` is set.
    pub(super) awaits_standbys: bool,
    /// The `synchronous_commit` for grants.
    pub(super) durability: &'static str,
    pub(super) privileges: Privileges,
    /// The [other schema](Config::other_schema) has a lock table too.
    pub(super) has_other_table: bool,
}

/// What the user may do beyond reading the table and drawing numbers.
#[derive(Clone, Copy)]
pub(super) struct Privileges {
    pub(super) writes_table: bool,
    pub(super) sets_sequence: bool,
}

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

/// The query for [`examine`]: `tag`, the user, the [`Privileges`], other schemas with a lock table,
/// and whether each rule holds. No table, no row.
///
/// A table that this role cannot write is another application's, unless the two schemas are the
/// defaults of Leasehold and of Prisma, which nobody has chosen.
pub(super) fn definition(schema: &str, tag: i64) -> String {
    let rules = RULES.map(|it| format!("({}) IS TRUE", it.holds)).join(", ");
    // `to_regclass` fails without `USAGE` on the schema, which matters only if the table is there.
    let [locks, numbers] = ["locks", "numbers"].map(|it| {
        format!(
            "to_regclass((SELECT '{schema}.{it}' FROM pg_class WHERE relname = '{it}' \
             AND relnamespace = to_regnamespace('{schema}')))"
        )
    });
    format!(
        "SELECT {tag}::int8, quote_ident(current_user), \
         has_table_privilege(locks.oid, 'INSERT') AND has_table_privilege(locks.oid, 'UPDATE'), \
         has_sequence_privilege(seqrelid, 'UPDATE'), \
         (SELECT string_agg(it.relnamespace::regnamespace::text, ', ') FROM pg_class AS it \
         JOIN pg_class AS numbers USING (relnamespace) WHERE it.relname = 'locks' \
         AND numbers.relname = 'numbers' AND numbers.relkind = 'S' AND it.oid <> locks.oid \
         AND (has_table_privilege(it.oid, 'INSERT') \
         OR ARRAY['{schema}', it.relnamespace::regnamespace::text] <@ '{{leasehold,public}}')), \
         {rules} FROM pg_class AS locks \
         LEFT JOIN pg_attribute AS name ON attrelid = locks.oid AND attname = 'name' \
         LEFT JOIN pg_sequence ON seqrelid = {numbers}, \
         LATERAL (SELECT jsonb_object_agg(attname, format_type(atttypid, NULL)) AS types \
         FROM pg_attribute WHERE attrelid = locks.oid) AS columns \
         WHERE locks.oid = {locks}"
    )
}

/// Reports how the table differs from `schema.sql`. Fails if it cannot work.
pub(super) fn examine(schema: &str, definition: &Row) -> Result<Vec<Finding>, Failure> {
    let user = definition.text(1);
    let fill = |text: &str| {
        text.replace("{schema}", schema)
            .replace("{now}", NOW)
            .replace("{user}", user)
    };
    let mut defects = Vec::new();
    for (column, rule) in (5..).zip(RULES) {
        if !definition.is(column) {
            defects.push(Defect {
                severity: rule.severity,
                problem: fill(rule.problem),
                fix: fill(rule.fix),
            });
        }
    }
    let mut findings = lock_table::table_findings(defects)?;
    let others = one_line(definition.text(4));
    if !others.is_empty() {
        let seen = format!("this client uses {schema}.locks, and {others} has a lock table too");
        findings.push(SCHEMA.risk(seen));
    }
    Ok(findings)
}

/// The query for [`examine_neighbours`]: `tag`, and one of the application's tables in `schema`.
pub(super) fn neighbours(schema: &str, tag: i64) -> String {
    format!(
        "SELECT {tag}::int8, coalesce(min(tablename::text), '') FROM pg_tables \
         WHERE schemaname = '{schema}' AND tablename NOT IN ('locks', 'locks_old', 'fences')"
    )
}

/// Reports a lock table in the application's schema. Only `doctor` asks, and it does not fail,
/// because the server cannot tell whether a migration tool manages that schema.
pub(super) fn examine_neighbours(schema: &str, neighbours: &Row) -> Option<Finding> {
    let table = one_line(neighbours.text(1));
    let seen = match (schema, &*table) {
        (PUBLIC, "") => "the lock table is in the schema public".to_owned(),
        (Config::SCHEMA, _) | (_, "") => return None,
        _ => format!("the lock table is beside {table} in the schema {schema}"),
    };
    Some(SHARED_SCHEMA.unknown(seen + ", which a migration tool may manage"))
}

/// Checks the server and the table. A missing one is created, in a transaction that starts with
/// `begin`.
pub(super) async fn prepare(
    connection: &mut Connection,
    config: &Config,
    begin: &str,
) -> Result<Prepared, Error> {
    let schema = &config.schema;
    let look = check_query(config, &definition(schema, 0));
    let mut refusal = Failure::unavailable(format!("the table {schema}.locks keeps disappearing"));
    // Of several that make it at the same time, one does, and the others see it then.
    for _ in 0..3 {
        let rows = connection.query(&look).await?;
        if let Some(prepared) = evaluate(connection, config, &rows)? {
            return Ok(prepared);
        }
        let server = last(&rows)?;
        // `IF NOT EXISTS` would need the permission to create schemas.
        let first = match server.is(2) {
            true => "",
            false => "CREATE SCHEMA {schema};\n\n",
        };
        let create = [first, include_str!("schema.sql")].concat();
        let create = create
            .replace("{schema}", schema)
            .replace("{start}", &server.number::<i64>(3)?.to_string());
        // Clients with the two default schemas take turns, and the later one fails here.
        let guard = match config.other_schema() {
            Some(_) => format!(
                "SELECT pg_advisory_xact_lock({LOCK_CLASS}, 0); SELECT 1 / (NOT {})::int; ",
                has_other_table(config)
            ),
            None => String::new(),
        };
        match connection.query(&format!("{begin}{guard}{create}")).await {
            Err(error) if error.remedy == Remedy::Reconnect || error.is_any(&["55P03"]) => {
                return Err(error);
            }
            Err(error) => refusal = not_created(&error.failure, config, &create),
            Ok(_) => {}
        }
    }
    Err(refusal.into())
}

/// Whether a [`recorded_check`] in this transaction has passed, with all [`Privileges`].
pub(super) const HAS_PASSED: &str = "current_setting('leasehold.passed', true) = 'true'";

/// The query for [`evaluate`], which also sets [`HAS_PASSED`].
pub(super) fn recorded_check(config: &Config) -> String {
    let mut columns = String::from("tag, login, writes, advances, schemas");
    let mut passes = String::from("writes AND advances");
    for (at, rule) in RULES.iter().enumerate() {
        columns += &format!(", rule{at}");
        if rule.severity == Severity::Fatal {
            passes += &format!(" AND rule{at}");
        }
    }
    // `OFFSET` keeps the planner from evaluating each rule twice.
    let recorded = format!(
        "SELECT *, set_config('leasehold.passed', \
         ({passes} AND NOT current_setting('transaction_read_only')::bool)::text, true) \
         FROM ({} OFFSET 0) AS it ({columns})",
        definition(&config.schema, 0)
    );
    check_query(config, &recorded)
}

/// Follows the row of `definition` with one about the server.
fn check_query(config: &Config, definition: &str) -> String {
    let (schema, has_other_table) = (&config.schema, has_other_table(config));
    format!(
        "{definition}; SELECT current_setting('transaction_read_only')::bool, \
         current_setting('fsync')::bool, to_regnamespace('{schema}') IS NOT NULL, {NOW}, \
         host(inet_server_addr()), coalesce(inet_server_port(), current_setting('port')::int), \
         current_setting('synchronous_standby_names') <> '', current_setting('synchronous_commit'), \
         host(inet_client_addr()), inet_client_port(), {IS_NEON}, {has_other_table}, \
         pg_backend_pid()"
    )
}

/// Whether the [other schema](Config::other_schema) has a lock table. It needs no permission.
fn has_other_table(config: &Config) -> String {
    let Some(other) = config.other_schema() else {
        return "false".into();
    };
    format!(
        "((SELECT count(*) FROM pg_class WHERE (relname, relkind) IN (('locks', 'r'), ('numbers', 'S')) \
         AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = '{other}')) = 2)"
    )
}

/// Both default schemas have a lock table, and nobody has chosen one.
pub(super) fn two_tables() -> Failure {
    let message = "there are two lock tables, leasehold.locks and public.locks, whose clients do \
                   not exclude each other";
    Failure::invalid(message).with_hint(
        "choose one with LEASEHOLD_SCHEMA=leasehold or LEASEHOLD_SCHEMA=public, the same for all \
         clients that share locks; then drop the other schema's view who, table locks and \
         sequence numbers",
    )
}

/// Fails if locks cannot work on this server and table. `None` if there is no table.
pub(super) fn evaluate(
    connection: &Connection,
    config: &Config,
    rows: &[Row],
) -> Result<Option<Prepared>, Failure> {
    if last(rows)?.is(0) {
        return Err(failure::read_only());
    }
    let [definition, server] = rows else {
        if last(rows)?.is(11) {
            let message = format!("the lock table has left the schema {}", config.schema);
            let failure = Failure::invalid(message).with_hint("restart this client");
            return Err(failure.with_cause(Cause::TableElsewhere));
        }
        return Ok(None);
    };
    config
        .acknowledged
        .log(&health::commits(server.is(1), server.is(10)), config);
    for finding in examine(&config.schema, definition)? {
        config.acknowledged.log(&finding, config);
    }
    Ok(Some(prepared(connection, definition, server)))
}

fn prepared(connection: &Connection, definition: &Row, server: &Row) -> Prepared {
    let address = |at: usize| {
        let (ip, port) = (server.text(at).parse().ok()?, server.number(at + 1).ok()?);
        Some(SocketAddr::new(ip, port))
    };
    let is_direct = match connection.ends {
        Some([_, remote]) => address(4) == Some(remote),
        // Over a Unix socket only the port tells them apart.
        None => server.number(5).ok() == Some(connection.port),
    };
    Prepared {
        is_direct,
        is_pooled: server.number(12).ok() != connection.process_id,
        is_exclusive: is_direct && (connection.ends).is_some_and(|it| address(8) == Some(it[0])),
        awaits_standbys: server.is(6),
        has_other_table: server.is(11),
        durability: match server.text(7) {
            "remote_apply" => "remote_apply",
            _ => "on",
        },
        privileges: Privileges {
            writes_table: definition.is(2),
            sets_sequence: definition.is(3),
        },
    }
}

/// Adds the statements that grant access to an error about a missing privilege.
pub(super) fn explain(mut error: Error, config: &Config) -> Error {
    if error.is_any(&["42501"]) {
        error.failure = error.failure.with_hint(ask_administrator(config, ""));
    }
    error
}

fn not_created(cause: &Failure, config: &Config, create: &str) -> Failure {
    let message = format!("cannot create the table {}.locks: {cause}", config.schema);
    let failure = Failure::new(cause.kind(), Sent::No, message);
    match cause.kind() {
        ErrorKind::Denied => failure.with_hint(format!(
            "set LEASEHOLD_SCHEMA for every client to a schema in which this role may create \
             tables and that no migration tool manages, or {}",
            ask_administrator(config, &format!("{create}\n"))
        )),
        ErrorKind::Invalid => {
            failure.with_hint("choose another schema with ?leasehold_schema=NAME")
        }
        _ => failure,
    }
}

fn ask_administrator(config: &Config, first: &str) -> String {
    let schema = &config.schema;
    let user = format!("\"{}\"", config.server(0).user.replace('"', "\"\""));
    format!(
        "ask an administrator to run this once:\n{first}\
         GRANT USAGE ON SCHEMA {schema} TO {user};\n\
         GRANT USAGE, UPDATE ON {schema}.numbers TO {user};\n\
         GRANT SELECT, INSERT, UPDATE, DELETE ON {schema}.locks TO {user};\n\
         GRANT SELECT ON {schema}.who TO {user};"
    )
}
