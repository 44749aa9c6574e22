//! The URL and the options.

use std::{fmt, path::PathBuf};

use super::{exec::Runner, keys};
use crate::backend::{
    Failure,
    common::{
        login::files::Retained,
        settings::{
            setters::{config, setters},
            url::{Url, malformed},
        },
    },
};

config! {
    /// The namespace that holds the Leases, and where the credentials come from.
    required {
        /// `None`: that of the pod or of the kubeconfig's context.
        namespace: Option<String>,
    }
    optional {
        kubeconfig: Option<PathBuf> = None,
        context: Option<String> = None,
        prefix: String = String::new(),
        machine: Option<String> = None,
        files: Retained = Retained::default(),
        plugins: Runner = Runner::default(),
    }
}

impl Config {
    /// Parses `kubernetes://[NAMESPACE]`, with the options `kubeconfig`, `context`, `prefix` and
    /// `connect_timeout`. Files and environment variables are read only when connecting.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "kubernetes", |url| {
            let namespace = url.parts.nodes[0].text.trim_end_matches('/');
            if !namespace.is_empty() && !keys::is_namespace(namespace) {
                let form = "kubernetes://NAMESPACE, in lower case; the server and the login come \
                            from the pod or a kubeconfig";
                return Err(malformed("has an invalid namespace", form));
            }
            let mut config = Self::new((!namespace.is_empty()).then(|| namespace.into()));
            let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
            config.kubeconfig = url.parsed("kubeconfig", "a path", given)?.map(Into::into);
            config.context = url.parsed("context", "the name of a context", given)?;
            config.with_common(url)
        })
    }

    /// Uses this kubeconfig file, also in a pod.
    #[must_use]
    pub fn with_kubeconfig(mut self, path: impl Into<PathBuf>) -> Self {
        self.kubeconfig = Some(path.into());
        self
    }

    /// Uses this context of the kubeconfig instead of the current one.
    #[must_use]
    pub fn with_context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }

    setters!(prefix clock machine password);
}

/// The URL without its options.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace.as_deref().unwrap_or("");
        write!(f, "kubernetes://{namespace}")
    }
}
