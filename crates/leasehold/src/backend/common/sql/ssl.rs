//! The TLS options of PostgreSQL and MySQL URLs, as libpq, Prisma and SQLAlchemy spell them.

use std::path::PathBuf;

use crate::backend::{
    Failure,
    common::{
        login::files,
        settings::url::{Url, decoded},
    },
};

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

impl Mode {
    /// The mode for a named CA file, which is always verified unless TLS is off. Without that, an
    /// impostor would get the password, also by offering no TLS.
    pub(crate) fn with_ca(self, ca: Option<&PathBuf>) -> Self {
        match ca {
            Some(_) if self > Self::Disable => self.max(Self::VerifyCa),
            _ => self,
        }
    }
}

/// What a URL says about TLS. Defaults and the environment are left to the store.
#[derive(Debug)]
pub(crate) struct Options {
    /// The strictest of the SSL modes that it names.
    pub(crate) mode: Option<Mode>,
    /// The mode that its other options demand, such as `sslaccept=strict`.
    pub(crate) least: Option<Mode>,
    /// Whether it asks not to verify. Then libpq's default CA file does not turn verification on.
    pub(crate) is_lenient: bool,
    /// Whether `ca` is an `sslcert` that came without a key.
    pub(crate) is_ca_guessed: bool,
    /// Whether it has `sslrootcert=system`.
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
    let mut is_ca_guessed = false;
    if is_system {
        least = Some(Mode::VerifyFull);
    } else if let Some(ca) = &ca {
        files::read(ca)?;
    } else if key.is_none() && std::env::var_os("PGSSLKEY").is_none() {
        // Without a key it is no client certificate: Prisma names the CA so.
        ca = cert.take();
        is_ca_guessed = ca.is_some();
    }
    for path in [&ca, &cert, &key].into_iter().flatten() {
        files::check_size(path)?;
    }
    Ok(Options {
        mode,
        least,
        is_lenient,
        is_ca_guessed,
        is_system,
        ca,
        cert,
        key,
    })
}
