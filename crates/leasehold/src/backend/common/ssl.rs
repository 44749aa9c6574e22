//! The TLS options of PostgreSQL and MySQL URLs, as libpq, Prisma and SQLAlchemy spell them.

use super::{
    address::variable,
    files,
    url::{Url, decoded},
};
use crate::backend::Failure;

/// Takes the TLS options, and returns them as a query for `sqlx`. `modes` are the store's names
/// for disable, allow, prefer, require, verify-ca and verify-full.
pub(crate) fn query(url: &mut Url<'_>, modes: [&str; 6]) -> Result<String, Failure> {
    const REQUIRE: usize = 3;
    const VERIFY_CA: usize = 4;
    const VERIFY_FULL: usize = 5;
    let levels = [
        ("disable disabled false", 0),
        ("allow", 1),
        ("prefer preferred", 2),
        ("require required no-verify", REQUIRE),
        ("verify-ca verify_ca", VERIFY_CA),
        ("verify-full verify_identity true", VERIFY_FULL),
    ];
    // Of several options the strictest counts.
    let mut level = None;
    for name in ["sslmode", "ssl-mode", "ssl_mode", "ssl"] {
        level = level.max(url.choice(name, &levels)?);
    }
    if url.parts.scheme.starts_with("postgres") {
        // `sqlx` would take a value that it cannot parse for `prefer`.
        if let (None, Some(mode)) = (level, variable("PGSSLMODE")) {
            let known = modes.iter().position(|it| *it == mode);
            let invalid = Failure::invalid("invalid value of PGSSLMODE");
            let invalid = invalid.with_hint(format!("expected {}", modes.join(" or ")));
            level = Some(known.ok_or(invalid)?);
        }
        let choices = [("disable", false), ("prefer", false), ("require", true)];
        let by_default = variable("PGCHANNELBINDING").is_some_and(|it| it == "require");
        let binds = url.choice("channel_binding", &choices)?;
        level = level.max(binds.unwrap_or(by_default).then_some(REQUIRE));
    }
    for (name, asked) in [
        ("sslaccept", VERIFY_FULL),
        ("ssl_verify_cert", VERIFY_CA),
        ("ssl_verify_identity", VERIFY_FULL),
    ] {
        let choices = [
            ("true strict", Some(asked)),
            ("false accept_invalid_certs", None),
        ];
        level = level.max(url.choice(name, &choices)?.flatten());
    }
    let mut ca = url.take_all("sslrootcert ssl-ca ssl_ca sslca").pop();
    let mut cert = url.take_all("sslcert ssl-cert ssl_cert").pop();
    let key = url.take_all("sslkey ssl-key ssl_key").pop();
    if ca.take_if(|it| *it == "system").is_some() {
        level = Some(VERIFY_FULL);
    } else if let Some(ca) = ca {
        files::read(decoded(ca)?.as_ref())?;
    } else if key.is_none() && std::env::var_os("PGSSLKEY").is_none() {
        // Without a key it is no client certificate: Prisma names the CA so.
        ca = cert.take();
    }
    let mut query = level.map_or(String::new(), |it| format!("sslmode={}", modes[it]));
    for (name, path) in [("ssl-ca", ca), ("ssl-cert", cert), ("ssl-key", key)] {
        if let Some(path) = path {
            files::check_size(decoded(path)?.as_ref())?;
            query.push_str(&format!("&{name}={path}"));
        }
    }
    Ok(query)
}
