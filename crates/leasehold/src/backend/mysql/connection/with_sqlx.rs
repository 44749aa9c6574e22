//! Connections that `sqlx` makes.

use std::{future::poll_fn, mem};

use sqlx::{
    AssertSqlSafe, ConnectOptions, Either, MySqlConnection, Row as _, mysql::MySqlDatabaseError,
};

use super::Target;
use crate::{
    backend::{
        Failure, Sent,
        common::{text::one_line, tls},
        mysql::{
            failure::Error,
            statement::{ResultSet, Row},
        },
    },
    error::ErrorKind,
};

pub(super) async fn connect(target: Target<'_>) -> Result<MySqlConnection, Error> {
    let mut options = target.options.clone();
    if let Some(address) = target.address {
        options = options.host(&address.ip().to_string());
        // A pool may have a server name of its own, which has no getter.
        if !format!("{options:?}").contains("tls_sni_servername: Some") {
            let host = target.options.get_host().trim_matches(['[', ']']);
            options = options.tls_sni_servername(host);
        }
    }
    if let Some(password) = target.password {
        options = options.password(password);
    }
    // Setting the paths again makes `sqlx` read the files again.
    if let Some(cert) = &target.config.tls.cert {
        let key = target.config.tls.key.as_ref().unwrap_or(cert);
        options = options.ssl_client_cert(cert).ssl_client_key(key);
    }
    options.connect().await.map_err(convert)
}

pub(super) async fn run(
    connection: &mut MySqlConnection,
    script: String,
    results: &mut Vec<ResultSet>,
) -> Result<(), Error> {
    let mut replies = sqlx::raw_sql(AssertSqlSafe(script)).fetch_many(connection);
    let mut rows = Vec::new();
    while let Some(reply) = poll_fn(|context| replies.as_mut().poll_next(context)).await {
        match reply.map_err(convert)? {
            Either::Left(done) => results.push(ResultSet {
                rows: mem::take(&mut rows),
                affected: done.rows_affected(),
            }),
            Either::Right(row) => {
                let values = (0..row.len()).map(|at| row.try_get_unchecked(at));
                rows.push(Row(values.collect::<Result<_, _>>().map_err(convert)?));
            }
        }
    }
    Ok(())
}

fn convert(source: sqlx::Error) -> Error {
    let text = one_line(&source.to_string());
    let denied = |message: &str| Failure::new(ErrorKind::Denied, Sent::No, message);
    let reply = source.as_database_error();
    let reply = reply.and_then(|it| it.try_downcast_ref::<MySqlDatabaseError>());
    let mut error = match (&source, reply) {
        (_, Some(reply)) => Error::server(reply.number(), reply.message()),
        _ if text.contains("server does not support TLS") => Error::no_tls(),
        _ if text.contains("cleartext") || text.contains("RSA auth") => Error::login_needs_tls(),
        (sqlx::Error::Io(cause), _) => {
            let outage = || Failure::unavailable(one_line(&cause.to_string()));
            Error::unknown(tls::refusal(cause).unwrap_or_else(outage))
        }
        (sqlx::Error::Tls(_), _) => tls::refusal(&source)
            .unwrap_or_else(|| denied(&text))
            .into(),
        _ => Error::protocol(text),
    };
    error.failure = error.failure.with_source(source);
    error
}
