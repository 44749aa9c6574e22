//! `jdbc:postgresql:` URLs, with the meaning that pgJDBC gives them. No `PG*` variable applies.

use std::path::PathBuf;

use tokio_postgres::config::ChannelBinding;

use super::{
    Security, Server,
    security::{MODES, default_file},
};
use crate::backend::{
    Failure,
    common::{
        login::files::{self, Retained},
        settings::url::{Url, form_decoded},
        sql::{jdbc::MYSQL_TUNING, ssl::Mode},
    },
};

/// Options that only tune the driver. Locks are always taken on the primary, and `currentSchema`
/// does not move them. A plain URL may have them too.
pub(super) const IGNORED: &str = "adaptiveFetch adaptiveFetchMaximum adaptiveFetchMinimum \
    allowEncodingChanges assumeMinServerVersion autosave binaryTransfer binaryTransferDisable \
    binaryTransferEnable cancelSignalTimeout cleanupSavepoints connectTimeout \
    convertBooleanToNumeric currentSchema databaseMetadataCacheFields \
    databaseMetadataCacheFieldsMiB defaultRowFetchSize disableColumnSanitiser escapeSyntaxCallMode \
    gssEncMode=allow gssEncMode=disable gssEncMode=prefer hideUnprivilegedObjects \
    hostRecheckSeconds loadBalanceHosts loggerFile loggerLevel loginTimeout logServerErrorDetail \
    logUnclosedConnections maxResultBuffer maxSendBufferSize preferQueryMode \
    preparedStatementCacheQueries preparedStatementCacheSizeMiB prepareThreshold queryTimeout \
    quoteReturningIdentifiers readOnly=false readOnlyMode receiveBufferSize reWriteBatchedInserts \
    reWriteBatchedInsertsSize sendBufferSize socketTimeout sslNegotiation=postgres \
    sslResponseTimeout stringtype targetServerType tcpKeepAlive tcpNoDelay unknownLength";

/// More options that pgJDBC ignores: its former ones, and MySQL's that ask for no security.
const UNKNOWN_TO_DRIVER: &str = "allowPublicKeyRetrieval charSet compatible loglevel logLevel \
    protocolVersion requireSSL=false useSSL=false verifyServerCertificate=false";

/// One for each host of `url`.
pub(super) fn servers(url: &mut Url<'_>) -> Result<Vec<Server>, Failure> {
    // Pool settings are often copied from an application on MySQL.
    url.ignore(MYSQL_TUNING);
    url.ignore(UNKNOWN_TO_DRIVER);
    let security = security(url)?;
    let named = (take(url, "user")?, take(url, "password")?);
    let (user, password) = url.login()?;
    let system_user = || whoami::username().unwrap_or_else(|_| "unknown".into());
    let user = user.or(named.0).unwrap_or_else(system_user);
    let password = password.or(named.1).unwrap_or_default();
    let database = text(url.path())?;
    let (application_name, options) = (take(url, "ApplicationName")?, take(url, "options")?);
    let server = |(host, port): (&str, u16)| Server {
        host: host.into(),
        address: None,
        port,
        user: user.clone(),
        password: Some(password.clone()),
        files: Retained::default(),
        database: database.clone(),
        application_name: application_name.clone(),
        options: options.clone(),
        security: security.clone(),
    };
    Ok(url.hosts(5432)?.into_iter().map(server).collect())
}

fn security(url: &mut Url<'_>) -> Result<Security, Failure> {
    let bindings = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    // An empty value counts as `true`.
    let switch = [("true ", Mode::VerifyFull), ("false", Mode::Prefer)];
    let switched = url.choice("ssl", &switch)?;
    let named_mode = url.choice("sslmode", &MODES)?;
    let mut mode = named_mode.or(switched).unwrap_or(Mode::Prefer);
    let binding = (url.choice("channelBinding", &bindings)?).unwrap_or(ChannelBinding::Prefer);
    if binding == ChannelBinding::Require {
        mode = mode.max(Mode::Require);
    }
    let mut path = |name| Ok::<_, Failure>(take(url, name)?.map(PathBuf::from));
    let (mut ca, cert, key) = (path("sslrootcert")?, path("sslcert")?, path("sslkey")?);
    let extension = key.as_ref().and_then(|it| it.extension()?.to_str());
    if matches!(extension, Some("p12" | "pfx")) {
        return Err(Failure::invalid("sslkey names a key store")
            .with_hint("export the certificate and the key as PEM files, for sslcert and sslkey"));
    }
    if ca.take_if(|it| it.as_os_str() == "system").is_some() {
        mode = Mode::VerifyFull;
    } else if mode >= Mode::VerifyCa {
        // The driver never falls back to the system's roots.
        let file = ca.or_else(|| default_file("root.crt")).ok_or_else(|| {
            Failure::invalid("this jdbc: URL verifies the server, but has no CA file")
                .with_hint("add sslrootcert=PATH, or sslrootcert=system for a public CA")
        })?;
        files::read(&file)?;
        ca = Some(file);
    }
    let mut security = Security::new(mode, [ca, cert, key]);
    security.binding = binding;
    security.allows_cleartext |= named_mode.is_some();
    Ok(security)
}

fn take(url: &mut Url<'_>, name: &'static str) -> Result<Option<String>, Failure> {
    text(url.take_all(name).pop().unwrap_or(""))
}

/// Decodes as Java's `URLDecoder` does. `None` if it is empty.
fn text(encoded: &str) -> Result<Option<String>, Failure> {
    Ok(Some(form_decoded(encoded)?).filter(|it| !it.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{
        common::settings::address::with_password,
        postgres::{Config, Influence, influence},
    };

    fn server(query: &str) -> Result<Server, Failure> {
        Ok(Config::from_url(&format!("jdbc:postgresql://h/shop?{query}"))?.server(0))
    }

    #[test]
    fn it_names_the_locks_of_the_plain_url() {
        let url = "jdbc:postgresql://a,b:6432/my+shop?currentSchema=app&prefix=a+b&tcpNoDelay=true";
        let plain = "postgres://a:5432,b:6432/my%20shop?prefix=a+b";
        let locks = |url: &str| {
            let config = Config::from_url(url).unwrap();
            (config.to_string(), config.schema, config.prefix)
        };
        assert_eq!(locks(url), locks(plain));
        let copied = format!("{plain}&currentSchema=app&ApplicationName=shop");
        assert_eq!(locks(&copied), locks(plain));
    }

    #[test]
    fn the_login_is_decoded_as_by_the_driver() {
        let login = |it: Server| (it.user, it.password.unwrap());
        let own = server("user=al@db&password=a+b%2B").unwrap();
        assert_eq!(login(own), ("al@db".into(), "a b+".into()));
        let url = with_password("jdbc:postgresql://h/shop?user=al&password=old", "a+b").unwrap();
        let replaced = Config::from_url(&url).unwrap().server(0);
        assert_eq!(login(replaced), ("al".into(), "a+b".into()));
    }

    #[test]
    fn tls_is_at_least_as_strict_as_the_drivers() {
        for (query, mode) in [
            ("", Mode::Prefer),
            ("ssl=false", Mode::Prefer),
            ("ssl", Mode::VerifyFull),
            ("ssl=TRUE", Mode::VerifyFull),
            ("ssl=true&sslmode=require", Mode::Require),
            ("ssl=false&sslmode=verify-ca", Mode::VerifyCa),
            ("channelBinding=require", Mode::Require),
            ("sslmode=prefer", Mode::VerifyCa),
            ("sslmode=require", Mode::VerifyCa),
            ("sslmode=disable&sslrootcert=Cargo.toml", Mode::Disable),
            ("sslmode=require&sslrootcert=system", Mode::VerifyFull),
        ] {
            let ca = if mode >= Mode::VerifyCa {
                "Cargo.toml"
            } else {
                ""
            };
            let server = server(&format!("sslrootcert={ca}&{query}")).unwrap();
            assert_eq!(server.security.mode, mode, "{query}");
        }
    }

    #[test]
    fn options_that_the_driver_ignores_are_ignored() {
        let copied = "useUnicode=true&cachePrepStmts=true&useSSL=false&charSet=UTF8";
        let server = server(&format!("{copied}&sslmode=require")).unwrap();
        assert_eq!(server.security.mode, Mode::Require);
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for option in [
            "socketFactory=com.example.Factory",
            "sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory",
            "sslhostnameverifier=com.example.Verifier",
            "sslkey=client.p12",
            "gssEncMode=require",
            "requireAuth=scram-sha-256",
            "service=shop",
            "host=elsewhere",
            "SSLMODE=disable",
            "useSSL=true",
        ] {
            let failure = server(option).err().expect(option).to_string();
            let name = option.split('=').next().unwrap();
            assert!(failure.contains(name), "{failure}");
        }
    }

    #[test]
    fn only_our_own_variable_has_an_influence() {
        let found = |name| influence(name, "jdbc:postgresql://h/shop", false);
        assert_eq!(found("PGPORT"), Influence::None);
        assert_eq!(found("LEASEHOLD_SCHEMA"), Influence::Decisive);
    }
}
