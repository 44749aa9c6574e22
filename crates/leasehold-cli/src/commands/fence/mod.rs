//! `leasehold fence KIND`

use leasehold::fence::{
    Pass, redis,
    sql::{MYSQL, POSTGRES, SQLITE, Statements},
};

use crate::{
    cli::{Database, Fence, Fenced},
    exit::{Exit, Problem},
    output,
};

mod models;

/// Prints what a resource needs that is to refuse a late holder.
///
/// # Errors
///
/// Stdout cannot be written to.
pub(crate) fn run(args: &Fence) -> Result<Exit, Problem> {
    let text = match args.resource {
        Fenced::Sql => sql(args.database),
        Fenced::Redis => redis_script(),
        Fenced::Http => include_str!("http.txt").to_owned(),
        Fenced::S3 => include_str!("s3.sh").to_owned(),
        Fenced::Sqlalchemy => models::sqlalchemy(args.database),
        Fenced::Prisma => models::prisma(args.database),
        Fenced::Drizzle => models::drizzle(args.database),
    };
    output::data(&text)?;
    Ok(Exit::YES)
}

fn sql(database: Database) -> String {
    let (name, statements) = match database {
        Database::Mysql => ("MySQL, MariaDB", MYSQL),
        Database::Postgres => ("PostgreSQL", POSTGRES),
        Database::Sqlite => ("SQLite", SQLITE),
    };
    let Statements {
        table, claim, seen, ..
    } = statements;
    let begin = statements
        .begin(Some(Pass::IDLE_TIMEOUT))
        .replace("; ", ";\n");
    let limit = match database {
        Database::Mysql | Database::Postgres => {
            "The server ends it after 15 idle minutes; raise that if the lock's TTL is longer"
        }
        Database::Sqlite => "a stopped process blocks all other writers until it is killed",
    };
    let verdict = if statements.claim_answers {
        "If no row is returned, your token is stale: ROLLBACK. The current token is"
    } else {
        "If this returns more than your fencing token, yours is stale: ROLLBACK"
    };
    let end = statements.lift.map_or(String::new(), |lift| {
        format!("\n-- Finally, in one round trip.\nCOMMIT; {lift};\n")
    });
    format!(
        "-- {name}\n\n\
         -- Once.\n{table};\n\n\
         -- In every transaction of a holder, before it reads: the resource, the fencing token.\n\
         -- {limit}.\n\
         {begin};\n{claim};\n\n\
         -- {verdict}\n{seen};\n{end}"
    )
}

fn redis_script() -> String {
    format!(
        "{}\n-- The second key never exists. It makes a cluster refuse the call while its slot moves.\n\
         -- Leave it out on Redis Enterprise or Redis Cloud if the reply is CROSSSLOT.\n\
         -- redis-cli -c -e --eval admit.lua 'fence:{{invoices/42}}' 'fence:{{invoices/42}}:{{moving}}' , \\\n\
         --   $LEASEHOLD_FENCING_TOKEN 4 HSET invoices/42 state charged\n",
        redis::SCRIPT
    )
}
