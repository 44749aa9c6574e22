//! Where to log in and how, from a URL or from a `sqlx` pool.

use std::{
    net::IpAddr,
    path::{self, Path, PathBuf},
};

use sqlx::{
    ConnectOptions,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use crate::backend::{
    Failure,
    common::{
        files::{self, Retained},
        ssl::{self, Mode},
        tls::{Tls, Verify},
        url::{Url, decoded, malformed},
    },
};

pub(super) const DEFAULT_PORT: u16 = 3306;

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
    /// As in the `mysql` client, a CA file without a mode means `VERIFY_CA`.
    pub(super) fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        let form = "mysql://USER@HOST:PORT/DATABASE";
        let [(mut host, port)] = url.hosts(DEFAULT_PORT)?[..] else {
            return Err(malformed("has several hosts", form));
        };
        if url.parts.nodes[0].hosts.is_empty() {
            // It may stand for `::1` too.
            host = "localhost";
        }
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
        let verifies = ssl.ca.is_some() && !ssl.is_lenient;
        let mode = ssl.mode_or(if verifies {
            Mode::VerifyCa
        } else {
            Mode::Prefer
        });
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

    /// `tls` has the files that were last valid.
    pub(super) fn from_pool(options: &MySqlConnectOptions, mut tls: Tls) -> Self {
        let mode = match options.get_ssl_mode() {
            MySqlSslMode::Disabled => Mode::Disable,
            MySqlSslMode::Preferred => Mode::Prefer,
            MySqlSslMode::Required => Mode::Require,
            MySqlSslMode::VerifyCa => Mode::VerifyCa,
            MySqlSslMode::VerifyIdentity => Mode::VerifyFull,
        };
        // `to_url_lossy` panics on unusual hosts and users. Setting the mode detaches the copy from
        // the pool's TLS cache, which could change its `Debug` output.
        let copy = options.clone().host("h").username("u");
        let copy = copy.ssl_mode(MySqlSslMode::Disabled);
        let url = copy.to_url_lossy();
        let paths = ["ssl-ca", "ssl-cert", "ssl-key"].map(|name| {
            let (_, value) = url.query_pairs().find(|it| it.0 == name)?;
            // Without the prefix it is the PEM text itself.
            Some(PathBuf::from(value.trim_start_matches("file: ")))
        });
        let (host, shown) = (options.get_host(), format!("{copy:?}"));
        let marked = format!("{:?}", copy.clone().tls_sni_servername(MARKER));
        let has_cleartext = shown != format!("{:?}", copy.enable_cleartext_plugin(false));
        let password = url.password().and_then(|it| decoded(it).ok());
        let is_pinned = mode >= Mode::VerifyCa && paths[0].is_some();
        // The pool may rely on the roots that `sqlx` bundles.
        tls.fallback_roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
        // It may also rely on `native-tls`, which follows the vendors' clients in this.
        tls.accepts_common_name = true;
        Self {
            host: host.into(),
            port: options.get_port(),
            socket: options.get_socket().cloned(),
            user: options.get_username().into(),
            password: password.unwrap_or_default(),
            database: options.get_database().unwrap_or_default().into(),
            mode,
            tls: configure(tls, mode, paths),
            server_name: server_name(&shown, &marked, host)
                .or((mode < Mode::VerifyFull).then_some(host))
                .map(Into::into),
            allows_cleartext: has_cleartext || is_pinned,
            public_key: KeySource::Unspecified,
        }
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

const MARKER: &str = "marker.invalid";

/// A pool's TLS server name has no getter. `shown` is the `Debug` output of its options, and `marked`
/// the same with [`MARKER`] as that name. Returns `None` unless they differ exactly as expected.
fn server_name<'a>(shown: &'a str, marked: &str, host: &'a str) -> Option<&'a str> {
    let (before, after) = marked.split_once(&format!("{:?}", Some(MARKER)))?;
    match shown.strip_prefix(before)?.strip_suffix(after)? {
        "None" => Some(host),
        name => name.strip_prefix("Some(\"")?.strip_suffix("\")"),
    }
}

/// A file with a certificate and its key is the client's, under either option. A certificate
/// without a key is the CA, as Prisma names it. So is any lone `ssl-cert` in a mode that verifies,
/// which would otherwise trust the system's roots.
fn assign_lone_file(mut ssl: ssl::Options) -> ssl::Options {
    // A pipe can be read only once.
    let has = |path: &Path, label: &str| {
        path.is_file()
            && files::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(label))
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
        ssl.is_lenient = true;
    }
    ssl
}

fn configure(mut tls: Tls, mode: Mode, paths: [Option<PathBuf>; 3]) -> Tls {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_without_a_getter_are_those_of_the_pool() {
        let options = MySqlConnectOptions::new().host("::1").password("p@ %41");
        let read = |options: &MySqlConnectOptions| Endpoint::from_pool(options, Tls::default());
        assert_eq!(read(&options).password, "p@ %41");
        assert!(!read(&options).allows_cleartext);
        assert!(read(&options.clone().enable_cleartext_plugin(true)).allows_cleartext);

        let options = options.ssl_mode(MySqlSslMode::VerifyIdentity);
        assert_eq!(read(&options).server_name.as_deref(), Some("::1"));
        let named = read(
            &options
                .ssl_ca("/a b/ca.pem")
                .tls_sni_servername("db.internal"),
        );
        assert_eq!(named.tls.ca, Some("/a b/ca.pem".into()));
        assert_eq!(named.server_name.as_deref(), Some("db.internal"));
    }

    #[test]
    fn an_unknown_debug_format_yields_no_server_name() {
        for (format, expected) in [
            ("{ renamed: Some(\"$\") }", Some("db")),
            ("{ .. }", None),
            ("{ tls_sni_servername: Some(Name(\"$\")) }", None),
        ] {
            let [shown, marked] = ["db", MARKER].map(|it| format.replace('$', it));
            assert_eq!(server_name(&shown, &marked, "host"), expected, "{format}");
        }
    }
}
