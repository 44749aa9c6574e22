//! Where to log in and how.

use std::{
    net::IpAddr,
    path::{self, Path, PathBuf},
};

use crate::backend::{
    Failure,
    common::{
        connection::tls::{Tls, Verify},
        login::files::{self, Retained},
        settings::url::{Url, decoded, malformed},
        sql::ssl::{self, Mode},
    },
};

const DEFAULT_PORT: u16 = 3306;

const SWITCH: [(&str, bool); 2] = [("true 1 on", true), ("false 0 off", false)];

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    /// Takes precedence over the host and port.
    pub(super) socket: Option<PathBuf>,
    pub(super) user: String,
    /// Empty if there is none.
    pub(super) password: String,
    pub(super) database: String,
    pub(super) mode: Mode,
    pub(super) tls: Tls,
    /// The name in the server's certificate; `None` if a pool's cannot be determined.
    pub(super) server_name: Option<String>,
    pub(super) allows_cleartext: bool,
    pub(super) public_key: KeySource,
}

/// The source of the server's RSA key, which encrypts a password on a connection without TLS.
#[derive(Clone)]
pub(super) enum KeySource {
    None,
    File(PathBuf, Retained),
    Server,
    /// The server, with a warning: nothing allows or forbids it.
    Unspecified,
}

impl Endpoint {
    pub(super) fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        let form = "mysql://USER@HOST:PORT/DATABASE";
        let [(host, port)] = url.hosts(DEFAULT_PORT)?[..] else {
            return Err(malformed("has several hosts", form));
        };
        let database = decoded(url.path().trim_start_matches('/').trim_ascii_end())?;
        if database.is_empty() {
            return Err(malformed("has no database", form));
        }
        let (user, password) = url.login()?;
        let user = user.unwrap_or_else(|| "root".into());
        // The server would read only what precedes it.
        if user.contains('\0') || database.contains('\0') {
            return Err(malformed("has %00 in its user or database", form));
        }
        let socket = url.take("socket unix_socket")?.map(PathBuf::from);
        let ssl = assign_lone_file(ssl::options(url)?);
        let mode = ssl.mode_or(Mode::Prefer).with_ca(ssl.ca.as_ref());
        let paths = [ssl.ca, ssl.cert, ssl.key].map(|it| it.map(absolute));
        let names = "enable-cleartext-plugin enable_cleartext_plugin allowCleartextPasswords";
        let allows_cleartext = url.choice(names, &SWITCH)?;
        Ok(Self {
            host: host.into(),
            port,
            socket,
            user,
            password: password.unwrap_or_default(),
            database,
            mode,
            tls: configure(Tls::default(), mode, paths),
            server_name: Some(host.into()),
            allows_cleartext: allows_cleartext.unwrap_or(mode >= Mode::Require),
            public_key: KeySource::from_url(url)?,
        })
    }

    /// Whether a cleartext password could cross a network without TLS.
    pub(super) fn may_expose_password(&self) -> bool {
        let address = self.host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = address.map_or(self.host == "localhost", |it| it.is_loopback());
        self.allows_cleartext && self.mode < Mode::Require && self.socket.is_none() && !is_local
    }
}

impl KeySource {
    fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        let path = url.take("server-public-key-path serverRSAPublicKeyFile")?;
        let fetches = url.choice("get-server-public-key allowPublicKeyRetrieval", &SWITCH)?;
        Ok(match (path, fetches) {
            (Some(path), _) => Self::File(absolute(path.into()), Retained::default()),
            (None, Some(true)) => Self::Server,
            (None, Some(false)) => Self::None,
            (None, None) => Self::Unspecified,
        })
    }
}

/// A file with a certificate and its key is the client's, under either option. A certificate
/// without a key is the CA, as Prisma names it. So is any lone `ssl-cert` in a mode that verifies,
/// which would otherwise trust the system's roots.
fn assign_lone_file(mut ssl: ssl::Options) -> ssl::Options {
    // A pipe can be read only once.
    let has = |path: &Path, label: &str| {
        path.is_file() && files::read(path).is_ok_and(|it| files::text(&it).contains(label))
    };
    if ssl.is_ca_guessed {
        ssl.cert = ssl.ca.take();
    }
    if ssl.cert.is_none() {
        ssl.cert = ssl.key.take_if(|it| has(it, "CERTIFICATE-----"));
    } else if ssl.key.is_none() && ssl.ca.is_none() && !ssl.is_system {
        let verifies = ssl.mode_or(Mode::Prefer) >= Mode::VerifyCa;
        ssl.ca = ssl
            .cert
            .take_if(|it| verifies || !has(it, "PRIVATE KEY-----"));
    }
    ssl
}

pub(super) fn configure(mut tls: Tls, mode: Mode, paths: [Option<PathBuf>; 3]) -> Tls {
    [tls.ca, tls.cert, tls.key] = paths;
    tls.verify = match mode {
        Mode::VerifyFull => Verify::Full,
        Mode::VerifyCa => Verify::Chain,
        _ => Verify::None,
    };
    tls
}

/// Files are read again later, perhaps in another working directory.
fn absolute(path: PathBuf) -> PathBuf {
    path::absolute(&path).unwrap_or(path)
}
