//! The TLS options of PostgreSQL and MySQL URLs, as libpq, Prisma and SQLAlchemy spell them.

use std::path::PathBuf;

use super::{
    address::variable,
    files,
    url::{Url, decoded},
};
use crate::backend::Failure;

/// An SSL mode, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// What a URL says about TLS. Defaults and the environment are left to the store.
#[derive(Debug)]
pub(crate) struct Options {
    /// The strictest of the SSL modes that it names.
    pub(crate) mode: Option<Mode>,
    /// The mode that its other options demand, such as `sslaccept=strict`.
    pub(crate) least: Option<Mode>,
    /// Whether it asks not to verify, or names the CA as Prisma does. Then a CA file alone does not
    /// turn verification on.
    pub(crate) is_lenient: bool,
    /// Whether it has `sslrootcert=system`.
    #[allow(dead_code)]
    pub(crate) is_system: bool,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
}

impl Options {
    /// The mode in effect, if it is `default` where the URL names none.
    pub(crate) fn mode_or(&self, default: Mode) -> Mode {
        let mode = self.mode.unwrap_or(default);
        self.least.map_or(mode, |least| least.max(mode))
    }
}

/// Takes the TLS options.
pub(crate) fn options(url: &mut Url<'_>) -> Result<Options, Failure> {
    let modes = [
        ("disable disabled false", (Mode::Disable, false)),
        ("allow", (Mode::Allow, false)),
        ("prefer preferred", (Mode::Prefer, false)),
        ("require required", (Mode::Require, false)),
        ("no-verify", (Mode::Require, true)),
        ("verify-ca verify_ca", (Mode::VerifyCa, false)),
        (
            "verify-full verify_identity true",
            (Mode::VerifyFull, false),
        ),
    ];
    let (mut mode, mut least, mut is_lenient) = (None, None, false);
    for name in ["sslmode", "ssl-mode", "ssl_mode", "ssl"] {
        if let Some((named, declines)) = url.choice(name, &modes)? {
            mode = mode.max(Some(named));
            is_lenient |= declines;
        }
    }
    for (name, demanded) in [
        ("sslaccept", Mode::VerifyFull),
        ("ssl_verify_cert", Mode::VerifyCa),
        ("ssl_verify_identity", Mode::VerifyFull),
    ] {
        let choices = [("true strict", true), ("false accept_invalid_certs", false)];
        match url.choice(name, &choices)? {
            Some(true) => least = least.max(Some(demanded)),
            Some(false) => is_lenient |= name != "ssl_verify_identity",
            None => {}
        }
    }
    let mut path = |names| {
        let path = url.take_all(names).pop().map(decoded).transpose();
        path.map(|it| it.map(PathBuf::from))
    };
    let mut ca = path("sslrootcert ssl-ca ssl_ca sslca")?;
    let mut cert = path("sslcert ssl-cert ssl_cert")?;
    let key = path("sslkey ssl-key ssl_key")?;
    let is_system = ca.take_if(|it| it.as_os_str() == "system").is_some();
    if is_system {
        least = Some(Mode::VerifyFull);
    } else if let Some(ca) = &ca {
        files::read(ca)?;
    } else if key.is_none() && std::env::var_os("PGSSLKEY").is_none() {
        // Without a key it is no client certificate: Prisma names the CA so.
        ca = cert.take();
        is_lenient |= ca.is_some();
    }
    for path in [&ca, &cert, &key].into_iter().flatten() {
        files::check_size(path)?;
    }
    Ok(Options {
        mode,
        least,
        is_lenient,
        is_system,
        ca,
        cert,
        key,
    })
}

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
