//! The databases that can be claimed, and how each gets its table.

use super::{MYSQL, POSTGRES, SQLITE, Statements, Steps};

/// A database's kind of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL, and databases that are compatible with it.
    Postgres,
    /// MySQL and MariaDB.
    Mysql,
    /// SQLite.
    Sqlite,
    /// For the tests of Java applications.
    H2,
}

const H2: Statements = Statements {
    table: "\
CREATE TABLE IF NOT EXISTS fences (
  resource VARCHAR(512) PRIMARY KEY,
  fence BIGINT NOT NULL
)",
    limit: None,
    lift: None,
    claim: "\
MERGE INTO fences
USING (VALUES (CAST(? AS VARCHAR), CAST(? AS BIGINT))) AS claim (resource, fence)
ON fences.resource = claim.resource
WHEN MATCHED THEN UPDATE SET fence = GREATEST(fences.fence, claim.fence)
WHEN NOT MATCHED THEN INSERT (resource, fence) VALUES (claim.resource, claim.fence)",
    ..MYSQL
};

/// Each returns 1 if the server can run a `DO` block. Compatible databases may refuse one, which
/// would abort the caller's transaction, and may lack the second's catalog.
const HAS_PLPGSQL: [&str; 2] = [
    "SELECT CAST(1 AS bigint) WHERE version() ~ '^PostgreSQL .*compiled by'",
    "SELECT CAST(1 AS bigint) FROM pg_language \
     WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')",
];

impl Dialect {
    /// Creates the table `fences` unless it exists. Several processes may do so at once.
    #[must_use]
    pub fn create_table(self) -> Steps {
        Steps::new(move |session| async move {
            let mut has_plpgsql = self == Self::Postgres;
            for probe in HAS_PLPGSQL {
                // A migration's callback may return no rows, and an emulator may lack a function.
                has_plpgsql = has_plpgsql
                    && (session.run(probe, Vec::new()).await)
                        .is_ok_and(|row| row == [Some("1".into())]);
            }
            let table = self.statements().table;
            // IF NOT EXISTS fails if another transaction commits the table meanwhile. The block
            // keeps the caller's transaction usable, and its second attempt reports a conflict that
            // was not this race. It has no dollar quotes, because Sequelize turns $$ into $.
            let block = format!(
                "DO 'BEGIN {table}; \
                 EXCEPTION WHEN unique_violation OR duplicate_table OR duplicate_object \
                 THEN {table}; END'"
            );
            let create = if has_plpgsql { &block } else { table };
            session.run(create, Vec::new()).await.map(drop)
        })
    }

    pub(in crate::fence) const fn statements(self) -> &'static Statements {
        match self {
            Self::Postgres => &POSTGRES,
            Self::Mysql => &MYSQL,
            Self::Sqlite => &SQLITE,
            Self::H2 => &H2,
        }
    }
}
