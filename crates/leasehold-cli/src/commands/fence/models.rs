//! The table `fences` as an ORM model. A migration tool drops a table that it has no model for.

use crate::cli::Database;

pub(super) fn sqlalchemy(database: Database) -> String {
    let (resource, fence, options) = match database {
        Database::Postgres => ("Text", "BigInteger", ""),
        Database::Mysql => (
            "VARBINARY(512)",
            "BigInteger",
            "    mysql_engine=\"InnoDB\",\n",
        ),
        Database::Sqlite => ("Text", "Integer", "    sqlite_with_rowid=False,\n"),
    };
    format!(
        r#"# Leasehold's fencing tokens. This belongs with your models, after the definition of Base.
import sqlalchemy as sa

fences = sa.Table(
    "fences",
    Base.metadata,
    sa.Column("resource", sa.{resource}, primary_key=True),
    sa.Column("fence", sa.{fence}, nullable=False),
{options})
"#
    )
}

pub(super) fn prisma(database: Database) -> String {
    let resource = match database {
        Database::Postgres | Database::Sqlite => "String @id",
        Database::Mysql => "Bytes  @id @db.VarBinary(512)",
    };
    format!(
        r#"// Leasehold's fencing tokens. This belongs in schema.prisma.
model Fence {{
  resource {resource}
  fence    BigInt

  @@map("fences")
}}
"#
    )
}

pub(super) fn drizzle(database: Database) -> String {
    let (dialect, integer, string, options) = match database {
        Database::Postgres => ("pg", "bigint", "text", ""),
        Database::Mysql => ("mysql", "bigint", "varbinary", ", { length: 512 }"),
        Database::Sqlite => ("sqlite", "integer", "text", ""),
    };
    format!(
        "// Leasehold's fencing tokens. List this file under `schema` in drizzle.config.ts.
import {{ {integer}, {dialect}Table, {string} }} from 'drizzle-orm/{dialect}-core'

export const fences = {dialect}Table('fences', {{
  resource: {string}('resource'{options}).primaryKey(),
  fence: {integer}('fence', {{ mode: 'number' }}).notNull(),
}})
"
    )
}
