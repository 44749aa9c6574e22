//! The security settings of libpq: from the URL, else the environment, else the default files.

use std::{env, path::PathBuf};

use tokio_postgres::config::ChannelBinding;

use super::environment::{invalid, keyword, unread_service};
use crate::backend::{
    Failure, Finding,
    common::{
        connection::tls::{Tls, Verify},
        login::files,
        settings::{
            address::{self, is_in},
            url::Url,
        },
        sql::ssl::{self, Mode},
        warnings::{self, TLS},
    },
};

/// Settings that this client cannot honour: the variable, the URL option that overrides it, and
/// the values that ask for nothing more than it does.
const UNSUPPORTED: [(&str, &str, &str); 6] = [
    ("PGGSSENCMODE", "gssencmode", "disable prefer"),
    ("PGREQUIREAUTH", "require_auth", ""),
    ("PGREQUIREPEER", "requirepeer", ""),
    ("PGSSLCERTMODE", "sslcertmode", "allow"),
    (
        "PGSSLMINPROTOCOLVERSION",
        "ssl_min_protocol_version",
        "tlsv1 tlsv1.1 tlsv1.2",
    ),
    ("PGSSLSNI", "sslsni", "1"),
];

/// How connections are secured.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    pub(super) mode: Mode,
    pub(super) binding: ChannelBinding,
    /// Whether a server on TCP may ask for the password itself. Under the default mode, anybody
    /// on the way could read it or pose as the server.
    pub(super) allows_cleartext: bool,
    tls: Tls,
    /// Nobody has named the client certificate: it is libpq's default file.
    is_cert_implied: bool,
    /// The settings that are not enforced.
    pub(crate) findings: Vec<Finding>,
}

impl Security {
    /// Takes the security options of `url`.
    pub(super) fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        refuse_unsupported(url)?;
        let (mut options, binding) = (ssl::options(url)?, channel_binding(url)?);
        let has_service = keyword("PGSERVICE")?.is_some();
        // The service may ask for verification.
        if has_service && options.mode.or(options.least).is_none() {
            return Err(unread_service());
        }
        if options.is_ca_guessed && default_file("postgresql.key").is_some() {
            options.cert = options.ca.take();
        }
        let named_mode = match options.mode {
            None => mode_of_environment()?,
            named => named,
        };
        let mut mode = options.mode_or(named_mode.unwrap_or(Mode::Prefer));
        if binding == ChannelBinding::Require {
            mode = mode.max(Mode::Require);
        }
        let mut ca = options.ca.or_else(|| path_in("PGSSLROOTCERT"));
        if options.is_system || ca.as_ref().is_some_and(|it| it.as_os_str() == "system") {
            (mode, ca) = (Mode::VerifyFull, None);
        } else if mode > Mode::Require || mode == Mode::Require && !options.is_lenient {
            ca = ca.or_else(|| default_file("root.crt"));
        }
        let mode = mode.with_ca(ca.as_ref());
        let list = path_in("PGSSLCRL").or_else(|| path_in("PGSSLCRLDIR"));
        if let Some(list) = list.or_else(|| default_file("root.crl"))
            && mode >= Mode::VerifyCa
        {
            let message = format!("the certificate revocation list {list:?} is not supported");
            let hint = "unset PGSSLCRL and PGSSLCRLDIR, or move the file, for this process";
            return Err(Failure::invalid(message).with_hint(hint));
        }
        let named = options.cert.or_else(|| path_in("PGSSLCERT"));
        let is_cert_implied = named.is_none();
        let cert = named.or_else(|| default_file("postgresql.crt"));
        let key = options.key.or_else(|| path_in("PGSSLKEY"));
        let key = key.or_else(|| default_file("postgresql.key"));
        let mut this = Self::new(mode, [ca, cert, key]);
        if has_service {
            let finding = TLS.risk("PGSERVICE is set, and service files are not read");
            (this.findings).push(finding.with_fix("put the service's settings into the URL"));
        }
        Ok(Self {
            binding,
            allows_cleartext: this.allows_cleartext || named_mode.is_some(),
            is_cert_implied,
            ..this
        })
    }

    pub(super) fn new(mode: Mode, [ca, cert, key]: [Option<PathBuf>; 3]) -> Self {
        let (mode, mut tls) = (mode.with_ca(ca.as_ref()), Tls::default());
        tls.verify = match mode {
            Mode::VerifyCa if ca.is_some() => Verify::Chain,
            // Anybody can get a certificate from one of the system's roots, for a name of their own.
            Mode::VerifyCa | Mode::VerifyFull => Verify::Full,
            _ => Verify::None,
        };
        (tls.ca, tls.key) = (ca, key.filter(|_| cert.is_some()));
        (tls.cert, tls.prefers_p256) = (cert, true);
        Self {
            mode,
            binding: ChannelBinding::Disable,
            allows_cleartext: mode != Mode::Prefer,
            tls,
            is_cert_implied: false,
            findings: Vec::new(),
        }
    }

    /// The TLS settings for one connection, from the current files.
    pub(super) async fn client_config(&self) -> Result<rustls::ClientConfig, Failure> {
        match self.tls.client_config().await {
            // The default certificate may be for other servers, with a key that needs a passphrase.
            Err(failure) if self.is_cert_implied && self.tls.cert.is_some() => {
                let mut tls = self.tls.clone();
                (tls.cert, tls.key) = (None, None);
                let config = tls.client_config().await?;
                warnings::advise(format!("sending no client certificate: {failure}"));
                Ok(config)
            }
            config => config,
        }
    }
}

fn refuse_unsupported(url: &Url<'_>) -> Result<(), Failure> {
    files::check_variables("PGPASSFILE PGSSLCERT PGSSLKEY PGSSLROOTCERT")?;
    for (name, option, harmless) in UNSUPPORTED {
        let is_overridden = address::options(url.parts.query).any(|it| it.0 == option);
        if !is_overridden && keyword(name)?.is_some_and(|it| !is_in(harmless, &it)) {
            let failure = Failure::invalid(format!("this value of {name} is not supported"));
            return Err(failure.with_hint(
                "unset it for this process, and authenticate the server with sslmode=verify-full",
            ));
        }
    }
    Ok(())
}

/// The values of `sslmode`.
pub(super) const MODES: [(&str, Mode); 6] = [
    ("disable", Mode::Disable),
    ("allow", Mode::Allow),
    ("prefer", Mode::Prefer),
    ("require", Mode::Require),
    ("verify-ca", Mode::VerifyCa),
    ("verify-full", Mode::VerifyFull),
];

fn mode_of_environment() -> Result<Option<Mode>, Failure> {
    let is_required = keyword("PGREQUIRESSL")?.is_some_and(|it| it.starts_with('1'));
    Ok(choice_in("PGSSLMODE", &MODES)?.or(is_required.then_some(Mode::Require)))
}

fn channel_binding(url: &mut Url<'_>) -> Result<ChannelBinding, Failure> {
    let choices = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    match url.choice("channel_binding", &choices)? {
        Some(binding) => Ok(binding),
        None => Ok(choice_in("PGCHANNELBINDING", &choices)?.unwrap_or(ChannelBinding::Prefer)),
    }
}

fn choice_in<T: Copy>(name: &str, choices: &[(&str, T)]) -> Result<Option<T>, Failure> {
    let Some(value) = keyword(name)? else {
        return Ok(None);
    };
    let choice = choices.iter().find(|it| it.0 == value).ok_or_else(|| {
        let words: Vec<_> = choices.iter().map(|it| it.0).collect();
        invalid(name, &words.join(" or "))
    })?;
    Ok(Some(choice.1))
}

/// The path in an environment variable.
pub(super) fn path_in(name: &str) -> Option<PathBuf> {
    let value = env::var_os(name).filter(|it| !it.is_empty());
    value.map(PathBuf::from)
}

/// A file in libpq's own directory, if it exists.
pub(super) fn default_file(name: &str) -> Option<PathBuf> {
    let directory = match cfg!(windows) {
        true => path_in("APPDATA")?.join("postgresql"),
        false => env::home_dir()?.join(".postgresql"),
    };
    Some(directory.join(name)).filter(|it| it.exists())
}
