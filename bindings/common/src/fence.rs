//! The steps of a SQL claim, which a package runs on its user's connection.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use leasehold::{
    FencingToken,
    fence::{
        Error,
        sql::{self, Dialect, Hints, IdleTimeout, Request, Row, Stop},
    },
};
use serde_json::{Value, json};

use crate::{
    failure::{Failure, Result},
    fork::lock,
    guard::Guard,
    options::{Language, Options},
};

/// A claim or the creation of its table. `bindings/node/lib/native.ts` has the types of the JSON.
#[derive(Debug)]
pub struct Steps(Mutex<sql::Steps>);

impl Steps {
    /// Validates a claim, with the user's `options`.
    pub fn claim(language: Language, request: &str, options: &str) -> Result<Self> {
        let request = request_of(language, &parse(request)?, options)?;
        Ok(Self(Mutex::new(request.steps())))
    }

    /// The steps before the work of a call that locks and commits under `guard`, or those after it.
    pub fn transaction(guard: &Guard, request: &str, options: &str) -> Result<Self> {
        let fields = parse(request)?;
        let request = request_of(guard.language(), &fields, options)?;
        let transaction = guard.transaction(request)?;
        let transaction = transaction.restartable(fields["canRestart"] == true);
        Ok(Self(Mutex::new(match fields["isAfterWork"] == true {
            true => transaction.check(),
            false => transaction.claim(),
        })))
    }

    /// Creates the table `fences` unless it exists.
    pub fn create_table(name: &str) -> Result<Self> {
        Ok(Self(Mutex::new(dialect(name)?.create_table())))
    }

    /// Takes the `outcome` of the last statement, and returns the next step.
    pub fn next(&self, outcome: &str) -> Result<String> {
        let outcome = parse(outcome)?;
        let columns = outcome["row"].as_array().into_iter().flatten();
        let row: Row = columns.map(|it| it.as_str().map(Into::into)).collect();
        let result = outcome["error"]
            .as_str()
            .map_or(Ok(row), |it| Err(it.to_owned()));
        let mut steps = lock(&self.0);
        steps.set_in_transaction(outcome["inTransaction"].as_bool());
        let step = match steps.advance(result, String::clone) {
            Ok(Some(it)) if it.restarts => it.sql.to_lowercase().into(),
            Ok(Some(it)) => json!([it.sql, it.values.into_iter().map(value).collect::<Value>()]),
            Ok(None) => "done".into(),
            Err(Stop::Failed(_)) => "rethrow".into(),
            Err(Stop::Refused(error)) => return Err(refusal(&error)),
            Err(Stop::Busy(error)) => return Err(error.into()),
        };
        Ok(step.to_string())
    }
}

fn request_of(language: Language, request: &Value, options: &str) -> Result<Request> {
    let options = Options::parse(language, options, &["check_isolation", "idle_timeout"])?;
    let ttl = request["ttl"].as_f64();
    let ttl = ttl.and_then(|millis| Duration::try_from_secs_f64(millis / 1000.0).ok());
    Ok(Request {
        dialect: dialect(request["dialect"].as_str().unwrap_or_default())?,
        tokens: tokens(&request["tokens"])?,
        idle_timeout: IdleTimeout::of(options.duration("idle_timeout")?, ttl),
        is_fresh: request["isFresh"] == true,
        check_isolation: options.flag("check_isolation")?.unwrap_or(true),
        hints: hints(language),
    })
}

fn parse(json: &str) -> Result<Value> {
    serde_json::from_str(json).map_err(|_| Failure::new("invalid", "a name is not valid Unicode"))
}

fn dialect(name: &str) -> Result<Dialect> {
    match name {
        "postgres" => Ok(Dialect::Postgres),
        "mysql" => Ok(Dialect::Mysql),
        "sqlite" => Ok(Dialect::Sqlite),
        "h2" => Ok(Dialect::H2),
        _ => Err(Failure::new(
            "type",
            format!("dialect must be postgres, mysql or sqlite, not {name:?}"),
        )),
    }
}

fn tokens(pairs: &Value) -> Result<BTreeMap<String, FencingToken>> {
    let read = |pair: &Value| {
        let (name, number) = (pair[0].as_str().unwrap_or_default(), &pair[1]);
        let token = number.as_u64().and_then(|it| FencingToken::new(it).ok());
        token.map(|it| (name.into(), it)).ok_or_else(|| {
            let message = format!("{number} is not a fencing token: they range from 1 to 2^53");
            Failure::new("invalid", message)
        })
    };
    pairs.as_array().into_iter().flatten().map(read).collect()
}

fn value(value: sql::Value) -> Value {
    match value {
        sql::Value::Text(text) => text.into(),
        sql::Value::Bytes(text) => json!({ "bytes": text }),
        sql::Value::Number(number) => number.into(),
    }
}

/// The code `stale` stands for the error that each package's Redis fence has too.
fn refusal(error: &Error) -> Failure {
    let failure = match error {
        Error::Stale {
            resource,
            shown,
            seen,
            ..
        } => Failure::new("stale", error.to_string())
            .with("lock", resource.as_str())
            .with("fencing_token", shown.get())
            .with("seen", seen.get()),
        Error::Invalid { .. } => Failure::new("invalid", error.to_string()),
        _ => Failure::new("internal", error.to_string()),
    };
    failure.with("hint", error.hint())
}

const fn hints(language: Language) -> &'static Hints {
    match language {
        Language::Python => &Hints {
            create_table: "create_table()",
            begin: "claim inside the transaction that does the work, such as \
                    `with connection.transaction():` or Django's `with transaction.atomic():`",
            skip_isolation_check: "check_isolation=False",
        },
        Language::JavaScript => &Hints {
            create_table: "createTable()",
            begin: "take one connection, run BEGIN on it, and claim before the first read",
            skip_isolation_check: "{ checkIsolation: false }",
        },
        Language::Java => &Hints {
            create_table: "Fences.createTable()",
            begin: "call setAutoCommit(false), and claim inside the transaction that does the work",
            skip_isolation_check: "ClaimOption.SKIP_ISOLATION_CHECK",
        },
    }
}
