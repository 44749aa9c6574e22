//! The environment variables as the host language sees them.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
};

use leasehold::{
    Error,
    backend::{check_prefix_variable, store_of},
};

use crate::failure::{Failure, Result};

#[cfg(feature = "bucket")]
mod bucket;

const PREFIX: &str = "LEASEHOLD_PREFIX";
const TOKEN_BASE: &str = "LEASEHOLD_TOKEN_BASE";

/// `os.environ` or `process.env`. In workers, Jest and Bun it is a copy, and changes to it never
/// reach the environment of the process, which the stores read.
pub(crate) struct Environment<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Environment<'a> {
    /// Parses `NAME=VALUE` pairs that NUL characters separate.
    pub(crate) fn parse(text: &'a str) -> Self {
        Self(
            text.split('\0')
                .filter_map(|it| it.split_once('='))
                .collect(),
        )
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).copied()
    }

    pub(crate) fn url(&self) -> Result<&'a str> {
        let url = self.get("LEASEHOLD_URL").filter(|it| !it.is_empty());
        url.ok_or_else(|| {
            let hint = "set it, or pass a URL such as file: or redis://127.0.0.1:6379";
            Failure::new("invalid", "LEASEHOLD_URL is not set").with("hint", hint)
        })
    }

    pub(crate) fn prefix(&self) -> Result<Option<&'a str>> {
        let prefix = self.get(PREFIX);
        prefix
            .map_or(Ok(()), check_prefix_variable)
            .map_err(Error::from)?;
        Ok(prefix)
    }

    pub(crate) fn token_base(&self) -> Result<Option<u64>> {
        let refuse = |_| Failure::new("invalid", format!("{TOKEN_BASE} is not an integer"));
        let base = self.get(TOKEN_BASE).map(str::parse);
        base.transpose().map_err(refuse)
    }

    /// Fails if the store at `url` would read another value than the host sees.
    pub(crate) fn check(&self, url: &str, has_password: bool) -> Result<()> {
        let lossy = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
        let real = env::vars_os().map(|(name, value)| (lossy(name), lossy(value)));
        let real: BTreeMap<_, _> = real.collect();
        let names = real.keys().map(String::as_str);
        let differing: Vec<_> = BTreeSet::from_iter(names.chain(self.0.keys().copied()))
            .into_iter()
            .filter(|name| self.get(name) != real.get(*name).map(String::as_str))
            .filter(|name| self.is_read(name, url.trim(), has_password))
            .collect();
        if differing.is_empty() {
            return Ok(());
        }
        let names = differing.join(", ");
        let message = format!("the store cannot see this program's change to {names}");
        let hint = "workers, Jest and Bun change only a copy of the environment: set variables \
                    before the process starts, or put the setting in the URL";
        Err(Failure::new("invalid", message).with("hint", hint))
    }

    /// Whether a changed variable matters. Logs one that is read, but safe to ignore.
    #[cfg_attr(not(feature = "postgres"), allow(unused_variables))]
    fn is_read(&self, name: &str, url: &str, has_password: bool) -> bool {
        match &*store_of(url) {
            "file" => {
                let path = url.split_once(':').unwrap_or_default().1;
                let has_state_home = self.get("XDG_STATE_HOME").is_some_and(|it| !it.is_empty());
                match name {
                    "XDG_STATE_HOME" => path.is_empty(),
                    "HOME" => path.starts_with('~') || path.is_empty() && !has_state_home,
                    _ => false,
                }
            }
            "etcd" | "memory" | "redis" | "redlock" | "unix" | "valkey" | "zookeeper" => false,
            _ if matches!(name, "SSL_CERT_DIR" | "SSL_CERT_FILE") => true,
            #[cfg(feature = "bucket")]
            scheme @ ("s3" | "gs" | "az") => bucket::is_read(name, scheme, url),
            "kubernetes" => {
                let is_source = matches!(name, "HOME" | "KUBECONFIG");
                (is_source || name.starts_with("KUBERNETES_SERVICE_"))
                    && !url.contains("kubeconfig=")
            }
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => {
                use leasehold::backend::postgres::{self, Influence};
                let influence = postgres::influence(name, url, has_password);
                if influence == Influence::Minor {
                    tracing::warn!(
                        target: "leasehold::advice",
                        "the store cannot see this program's change to {name}, and ignores it"
                    );
                }
                influence == Influence::Decisive
            }
            _ => false,
        }
    }
}
