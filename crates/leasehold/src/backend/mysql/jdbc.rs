//! `jdbc:mysql:` and `jdbc:mariadb:` URLs, with the meaning that MySQL's and MariaDB's Connector/J
//! give them.

use super::endpoint::Endpoint;
use crate::backend::{
    Failure,
    common::{
        settings::{
            address::is_in,
            url::{Url, form_decoded},
        },
        sql::{jdbc::MYSQL_TUNING, ssl::Mode},
    },
};

/// The other options of MariaDB's driver that are understood.
const MARIADB: &str = "allowPublicKeyRetrieval disableSslHostnameVerification \
    fallbackToSystemTrustStore password serverRSAPublicKeyFile serverSslCert sslMode \
    trustServerCertificate user useSSL";

/// An option without a value is set.
const SWITCH: [(&str, bool); 2] = [("true yes 1 ", true), ("false no 0", false)];

/// Rewrites the driver's options as those of a plain URL, and reads that. A plain URL may have the
/// tuning options too.
pub(super) fn endpoint(url: &mut Url<'_>) -> Result<Endpoint, Failure> {
    if !url.parts.is_jdbc() {
        url.ignore(MYSQL_TUNING);
        return Endpoint::from_url(url);
    }
    let is_mariadb =
        url.parts.scheme == "mariadb" || url.options.iter().any(|it| it.0 == "permitMysqlScheme");
    if is_mariadb {
        // Its driver matches names in any case.
        for (key, _) in &mut url.options {
            let mut names = MYSQL_TUNING.split(' ').chain(MARIADB.split(' '));
            *key = names.find(|it| it.eq_ignore_ascii_case(key)).unwrap_or(key);
        }
    }
    url.ignore(MYSQL_TUNING);
    let mode = match is_mariadb {
        true => mariadb_mode(url)?,
        false => mysql_mode(url)?,
    };
    let may_use_system_roots = url.choice("fallbackToSystemTrustStore", &SWITCH)? != Some(false);
    let has = |names| url.options.iter().any(|it| is_in(names, it.0));
    if mode >= Mode::VerifyCa && !has("ssl-ca") && !may_use_system_roots {
        let hint = "add ssl-ca=PATH to the URL, with a PEM file; the lock store cannot use the \
                    trust store in javax.net.ssl.trustStore";
        let message = "this jdbc: URL verifies the server, but has no CA file";
        return Err(Failure::invalid(message).with_hint(hint));
    }
    let mode = match mode {
        Mode::Disable => "disabled",
        Mode::Allow | Mode::Prefer => "preferred",
        Mode::Require => "required",
        Mode::VerifyCa if has("ssl-ca") => "verify_ca",
        // The JVM may trust one private CA only, and the system's roots sign anybody's own name.
        Mode::VerifyCa | Mode::VerifyFull => "verify_identity",
    };
    // Under a name of its own, because the strictest of several modes counts.
    url.options.push(("ssl_mode", mode));
    url.options.insert(0, ("allowPublicKeyRetrieval", "false"));
    // MariaDB's driver decodes nothing, and MySQL's decodes as Java's `URLDecoder` does.
    let text = |it: &str| match is_mariadb {
        true => Ok(it.to_owned()),
        false => form_decoded(it),
    };
    let (user, password) = (url.take_all("user").pop(), url.take_all("password").pop());
    let (own_user, own_password) = url.parts.nodes[0].credentials();
    let mut endpoint = Endpoint::from_url(url)?;
    endpoint.database = text(url.path().trim())?;
    if let Some(user) = user.filter(|_| own_user.is_empty()) {
        endpoint.user = text(user)?;
    }
    if let Some(password) = password.filter(|_| own_password.is_none()) {
        endpoint.password = text(password)?;
    }
    if endpoint.user.contains('\0') {
        return Err(Failure::invalid("the URL has %00 in its user"));
    }
    Ok(endpoint)
}

/// `sslMode` overrides the older options.
fn mysql_mode(url: &mut Url<'_>) -> Result<Mode, Failure> {
    let modes = [
        ("disabled", Mode::Disable),
        ("preferred", Mode::Prefer),
        ("required", Mode::Require),
        ("verify_ca", Mode::VerifyCa),
        ("verify_identity", Mode::VerifyFull),
    ];
    let older = match (
        url.choice("useSSL", &SWITCH)?,
        url.choice("verifyServerCertificate", &SWITCH)?,
        url.choice("requireSSL", &SWITCH)?,
    ) {
        (Some(false), ..) => Mode::Disable,
        (_, Some(true), _) => Mode::VerifyCa,
        (.., Some(true)) => Mode::Require,
        _ => Mode::Prefer,
    };
    Ok(url.choice("sslMode", &modes)?.unwrap_or(older))
}

/// The stricter of `sslMode` and the older options.
fn mariadb_mode(url: &mut Url<'_>) -> Result<Mode, Failure> {
    let modes = [
        ("disable disabled 0 false", Mode::Disable),
        ("trust required", Mode::Require),
        ("verify-ca verify_ca", Mode::VerifyCa),
        (
            "verify-full verify_full verify_identity 1 true",
            Mode::VerifyFull,
        ),
    ];
    if let Some(ca) = url.take_all("serverSslCert").pop() {
        if ca.starts_with("classpath:") {
            return Err(Failure::invalid("serverSslCert is on the class path")
                .with_hint("name a PEM file in the file system"));
        }
        url.options.push(("ssl-ca", ca));
    }
    // The driver takes no other value as set.
    let mut is_set = |name| (url.take_all(name).pop()).map(|it| matches!(it, "" | "1" | "true"));
    let older = match (
        is_set("trustServerCertificate"),
        is_set("disableSslHostnameVerification"),
    ) {
        (Some(true), _) => Mode::Require,
        (_, Some(true)) => Mode::VerifyCa,
        _ => Mode::VerifyFull,
    };
    let older = (url.choice("useSSL", &SWITCH)?).map(|it| if it { older } else { Mode::Disable });
    let mode = url.choice("sslMode", &modes)?.max(older);
    Ok(mode.unwrap_or(Mode::Prefer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::mysql::{Config, endpoint::KeySource};

    fn endpoint(driver: &str, query: &str) -> Result<Endpoint, Failure> {
        Ok(Config::from_url(&format!("jdbc:{driver}://h/shop?{query}"))?.endpoint)
    }

    #[test]
    fn the_login_is_decoded_as_by_each_driver() {
        for (driver, password) in [("mysql", "a b@"), ("mariadb", "a+b%40")] {
            let it = endpoint(driver, "user=al&password=a+b%40&useUnicode=true").unwrap();
            assert_eq!(
                [it.user, it.password, it.database],
                ["al", password, "shop"]
            );
            assert!(matches!(it.public_key, KeySource::None));
        }
        let own = Config::from_url("jdbc:mariadb://:a%40@h/shop?password=old").unwrap();
        assert_eq!(own.endpoint.password, "a@");
        let plain = Config::from_url("mysql://h/shop?password=a+b%40&useUnicode=true").unwrap();
        assert_eq!(plain.endpoint.password, "a+b@");
    }

    #[test]
    fn tls_is_at_least_as_strict_as_the_drivers() {
        use Mode::{Disable, Prefer, Require, VerifyCa, VerifyFull};
        for (driver, query, mode) in [
            ("mysql", "", Prefer),
            ("mysql", "useSSL=false", Disable),
            ("mysql", "useSSL=true", Prefer),
            ("mysql", "requireSSL=true", Require),
            ("mysql", "verifyServerCertificate=true", VerifyFull),
            ("mysql", "useSSL=false&sslMode=REQUIRED", Require),
            ("mysql", "sslMode=VERIFY_CA", VerifyFull),
            ("mysql", "sslMode=VERIFY_CA&ssl-ca=Cargo.toml", VerifyCa),
            ("mysql", "sslMode=REQUIRED&ssl-mode=DISABLED", Require),
            ("mysql", "ssl-mode=VERIFY_IDENTITY", VerifyFull),
            ("mysql", "useSSL=true&permitMysqlScheme", VerifyFull),
            ("mariadb", "", Prefer),
            ("mariadb", "sslMode=disable", Disable),
            ("mariadb", "SSLMODE=trust", Require),
            ("mariadb", "useSsl=true", VerifyFull),
            ("mariadb", "useSsl&sslMode=trust", VerifyFull),
            ("mariadb", "useSSL&trustServerCertificate=true", Require),
            ("mariadb", "useSSL&trustServerCertificate=yes", VerifyFull),
            (
                "mariadb",
                "sslMode=verify-ca&serverSslCert=Cargo.toml",
                VerifyCa,
            ),
        ] {
            let found = endpoint(driver, query).unwrap().mode;
            assert_eq!(found, mode, "{driver} {query}");
        }
    }

    #[test]
    fn verifying_without_the_systems_roots_needs_a_ca_file() {
        for (driver, query, is_usable) in [
            ("mysql", "sslMode=VERIFY_CA", false),
            ("mysql", "sslMode=VERIFY_CA&ssl-ca=Cargo.toml", true),
            ("mysql", "sslMode=REQUIRED&verifyServerCertificate", true),
            ("mariadb", "useSsl", false),
            ("mariadb", "useSsl&serverSslCert=Cargo.toml", true),
            ("mariadb", "useSsl&trustServerCertificate", true),
        ] {
            let query = format!("{query}&fallbackToSystemTrustStore=false");
            assert_eq!(endpoint(driver, &query).is_ok(), is_usable, "{query}");
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for option in [
            "socketFactory=com.example.Factory",
            "trustCertificateKeyStoreUrl=file:ca.jks",
            "keyStore=client.p12",
            "serverSslCert=classpath:ca.pem",
            "tlsVersions=TLSv1.3",
            "socksProxyHost=proxy",
            "credentialType=AWS-IAM",
        ] {
            for driver in ["mysql", "mariadb"] {
                let failure = endpoint(driver, option).err().expect(option).to_string();
                let name = option.split('=').next().unwrap();
                assert!(failure.contains(name), "{failure}");
            }
        }
        let several = Config::from_url("jdbc:mysql://a,b/shop").unwrap_err();
        assert!(several.to_string().contains("several hosts"));
    }
}
