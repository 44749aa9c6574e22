//! Client certificates that tests rotate, and those that a server must refuse.

use std::{fs, path::PathBuf};

use leasehold::ErrorKind;
use leasehold_testkit::servers::{Authority, Identity};
use tokio::time::timeout;

use crate::common::{SOON, assert_error, patient};

/// A server's certificate, and a client's from a CA of its own.
pub(crate) struct Pki {
    authority: Authority,
    pub(crate) server: Identity,
    client: Identity,
    /// The CAs that the server trusts.
    pub(crate) trusted: PathBuf,
}

impl Pki {
    pub(crate) fn new() -> Self {
        let authority = Authority::new();
        let pki = Self {
            server: authority.server(),
            client: authority.client("app"),
            trusted: authority.dir().join("trusted.pem"),
            authority,
        };
        pki.rotate();
        pki
    }

    /// Replaces the client's files. After a restart, the server refuses the old ones.
    pub(crate) fn rotate(&self) {
        self.install(&self.trust_another_ca());
    }

    /// Takes effect when the server restarts.
    pub(crate) fn trust_another_ca(&self) -> Authority {
        let next = Authority::new();
        let both = [self.ca(), next.ca()].map(|it| fs::read(it).unwrap());
        fs::write(&self.trusted, both.concat()).unwrap();
        next
    }

    pub(crate) fn install(&self, from: &Authority) {
        from.client("app").install(&self.client);
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.authority.ca()
    }

    pub(crate) fn query(&self) -> String {
        self.authority.query(&self.client)
    }

    /// Asserts that no wrong certificate is retried as an outage at `url`, which has no options.
    pub(crate) async fn assert_refusals(&self, url: &str) {
        let (own, other) = (&self.authority, Authority::new());
        for (query, cause) in [
            (format!("ca={}", own.ca().display()), "client certificate"),
            (own.query(&other.client("app")), "client certificate"),
            (own.query(&own.issue("app", "", -1)), "client certificate"),
            (other.query(&self.client), "not signed by a trusted CA"),
        ] {
            let lazy = patient().connect_lazy(&format!("{url}?{query}")).unwrap();
            let connected = timeout(SOON * 2, lazy.get_within(SOON * 100)).await;
            let error = connected.expect("it is not retried").unwrap_err();
            assert_error(&error, ErrorKind::Denied, cause);
            assert!(error.hint().is_some(), "{error}");
        }
    }
}
