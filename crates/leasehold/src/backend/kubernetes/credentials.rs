//! Finds the cluster and the credentials: in a pod's service account, or in kubeconfig files.
//!
//! Everything here blocks. No error repeats a secret.

use std::{
    env,
    ffi::OsString,
    fmt,
    path::{self, Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use reqwest::Url;
use serde_json::Value;

use super::{config::Config, exec::Plugin, keys, yaml};
use crate::backend::{
    Failure,
    common::{
        connection::tls::{Pem, Verify},
        login::files::{self, Retained},
        warnings,
    },
};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Where the credentials come from. It is read again while the client runs.
#[derive(Clone, Debug)]
pub(super) enum Source {
    Pod {
        server: String,
        folder: PathBuf,
    },
    Kubeconfig {
        files: Vec<PathBuf>,
        /// Set by the first read, so that `kubectl config use-context` moves no running client.
        context: Option<String>,
        /// The last usable content.
        last: Kubeconfig,
    },
}

/// How to reach the API server and log in.
#[derive(Clone)]
pub(super) struct Access {
    /// The source, for messages.
    pub(super) origin: String,
    pub(super) server: Url,
    pub(super) server_name: Option<String>,
    pub(super) proxy: Option<String>,
    /// Empty if the source names none.
    pub(super) namespace: String,
    pub(super) verify: Verify,
    pub(super) pem: Pem,
    pub(super) token: Option<String>,
    pub(super) plugin: Option<Plugin>,
}

impl Access {
    /// The server's name or address, without brackets.
    pub(super) fn host(&self) -> &str {
        self.server
            .host_str()
            .unwrap_or("")
            .trim_matches(['[', ']'])
    }

    /// Whether the connections of one can serve the other.
    pub(super) fn connects_like(&self, other: &Self) -> bool {
        (&self.pem, self.verify) == (&other.pem, other.verify)
            && (&self.server_name, &self.proxy) == (&other.server_name, &other.proxy)
    }
}

impl Source {
    /// The first of: the URL's kubeconfig, `KUBECONFIG`, the pod, `~/.kube/config`.
    pub(super) fn find(config: &Config) -> Result<Self, Failure> {
        let variable = |name: &str| env::var_os(name);
        Self::find_in(config, variable, SERVICE_ACCOUNT.as_ref(), env::home_dir())
    }

    fn find_in(
        config: &Config,
        variable: impl Fn(&str) -> Option<OsString>,
        account: &Path,
        home: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        let variable = |name: &str| variable(name).filter(|it| !it.is_empty());
        let text = |name: &str| variable(name)?.into_string().ok();
        let kubeconfig = |files: Vec<PathBuf>| {
            // The program may change its working directory.
            let absolute = |file: PathBuf| path::absolute(&file).unwrap_or(file);
            Ok(Self::Kubeconfig {
                files: files.into_iter().map(absolute).collect(),
                context: config.context.clone(),
                last: Kubeconfig {
                    documents: Vec::new(),
                    files: config.files.clone(),
                },
            })
        };
        if let Some(file) = &config.kubeconfig {
            return kubeconfig(vec![file.clone()]);
        }
        if let Some(list) = variable("KUBECONFIG") {
            let files: Vec<_> = env::split_paths(&list).filter(|it| may_exist(it)).collect();
            if files.is_empty() {
                let message = format!("KUBECONFIG names no existing file: {list:?}");
                return Err(Failure::invalid(message).with_hint("correct it, or unset it"));
            }
            return kubeconfig(files);
        }
        let host = text("KUBERNETES_SERVICE_HOST").filter(|_| config.context.is_none());
        if let Some(host) = host.as_ref().filter(|_| account.join("token").exists()) {
            let port = text("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".into());
            let server = match host.contains(':') {
                true => format!("https://[{host}]:{port}"),
                false => format!("https://{host}:{port}"),
            };
            let folder = account.into();
            return Ok(Self::Pod { server, folder });
        }
        match (home.map(|it| it.join(".kube/config")), host) {
            (Some(file), _) if may_exist(&file) => kubeconfig(vec![file]),
            (_, Some(_)) => Err(Failure::invalid(format!(
                "this pod has no service account token in {account:?}"
            ))
            .with_hint("set automountServiceAccountToken: true in the pod's spec")),
            _ => Err(Failure::invalid("no Kubernetes credentials were found")
                .with_hint("run in a pod, create ~/.kube/config, or set KUBECONFIG")),
        }
    }

    pub(super) fn read(&mut self) -> Result<Access, Failure> {
        match self {
            Self::Pod { server, folder } => pod(server, folder),
            Self::Kubeconfig {
                files,
                context,
                last,
            } => last.reload(files, context),
        }
    }
}

/// The URL's namespace, or else kubectl's: that of the context, of the pod, or `default`.
pub(super) fn namespace(config: &Config, access: &Access) -> Result<String, Failure> {
    let variable = |name: &str| env::var(name).ok();
    let found = || namespace_in(access, variable, SERVICE_ACCOUNT.as_ref());
    config.namespace.clone().map_or_else(found, Ok)
}

fn namespace_in(
    access: &Access,
    variable: impl Fn(&str) -> Option<String>,
    account: &Path,
) -> Result<String, Failure> {
    let variable = |name: &str| variable(name).filter(|it| !it.is_empty());
    let is_in_pod = || variable("KUBERNETES_SERVICE_HOST").is_some() && account.exists();
    let namespace = match &*access.namespace {
        "" if is_in_pod() => {
            let file = || files::read_secret(&account.join("namespace"));
            variable("POD_NAMESPACE").map_or_else(file, Ok)?
        }
        "" => "default".into(),
        named => named.into(),
    };
    match keys::is_namespace(&namespace) {
        true => Ok(namespace),
        false => Err(invalid(format!("invalid namespace {namespace:?}"))),
    }
}

/// An unreadable file is not skipped, or another cluster would be used.
fn may_exist(path: &Path) -> bool {
    !matches!(path.try_exists(), Ok(false))
}

fn pod(server: &str, folder: &Path) -> Result<Access, Failure> {
    let origin = "the pod's service account".to_owned();
    Ok(Access {
        server: server_url(server, "KUBERNETES_SERVICE_HOST")?,
        server_name: None,
        proxy: None,
        namespace: String::new(),
        verify: Verify::Full,
        pem: Pem {
            ca: Some(files::read(&folder.join("ca.crt"))?),
            ..Pem::default()
        },
        token: Some(files::read_secret(&folder.join("token"))?),
        plugin: None,
        origin,
    })
}

/// Files with their content. The first that defines something wins.
#[derive(Clone)]
pub(super) struct Kubeconfig {
    documents: Vec<(PathBuf, Value)>,
    files: Retained,
}

/// A context, cluster or user, and the folder that its paths are relative to.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    pub(super) fields: &'a Value,
    pub(super) folder: &'a Path,
    files: &'a Retained,
}

/// Without the content.
impl fmt::Debug for Kubeconfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kubeconfig")
    }
}

impl Kubeconfig {
    /// Adopts the content of `paths`, unless that no longer has a login for the same server.
    fn reload(
        &mut self,
        paths: &[PathBuf],
        context: &mut Option<String>,
    ) -> Result<Access, Failure> {
        let has_login =
            |it: &Access| it.token.is_some() || it.pem.cert.is_some() || it.plugin.is_some();
        let next = self
            .load(paths)
            .and_then(|it| Ok((it.access(context)?, it)));
        if let Ok(last) = self.access(context) {
            let problem = match &next {
                Err(failure) => Some(failure.message()),
                Ok((it, _)) if it.server != last.server => Some("it now names another server"),
                Ok((it, _)) if has_login(&last) && !has_login(it) => Some("it now has no login"),
                Ok(_) => None,
            };
            if let Some(problem) = problem {
                warnings::log_once(format!("using the previous kubeconfig: {problem}"));
                return Ok(last);
            }
        }
        let (access, next) = next?;
        *self = next;
        Ok(access)
    }

    fn load(&self, paths: &[PathBuf]) -> Result<Self, Failure> {
        let load = |path: &PathBuf| {
            let document = yaml::parse(&self.files.read(path)?);
            let document = document.map_err(|reason| invalid(format!("{path:?} {reason}")))?;
            Ok((path.clone(), document))
        };
        Ok(Self {
            documents: paths.iter().map(load).collect::<Result<_, Failure>>()?,
            files: self.files.clone(),
        })
    }

    fn section(&self, kind: &str, name: &str) -> Result<Section<'_>, Failure> {
        let found = self.documents.iter().find_map(|(path, file)| {
            let mut entries = file[format!("{kind}s")].as_array()?.iter();
            Some(Section {
                fields: &entries.find(|it| it["name"] == name)?[kind],
                folder: path.parent()?,
                files: &self.files,
            })
        });
        found.ok_or_else(|| self.lacks(&format!("{kind} {name:?}")))
    }

    fn lacks(&self, what: &str) -> Failure {
        let paths: Vec<_> = self.documents.iter().map(|it| &it.0).collect();
        invalid(format!("there is no {what} in the kubeconfig {paths:?}"))
    }

    fn access(&self, name: &mut Option<String>) -> Result<Access, Failure> {
        let mut current = self
            .documents
            .iter()
            .filter_map(|it| it.1["current-context"].as_str());
        *name = name
            .take()
            .or(current.find(|it| !it.is_empty()).map(Into::into));
        let name = name.as_ref().ok_or_else(|| self.lacks("current-context"))?;
        let origin = format!("the kubeconfig context {name:?}");
        let context = self.section("context", name)?;
        let cluster = self.section("cluster", context.text("cluster").unwrap_or(""))?;
        let mut access = Access {
            server: server_url(cluster.text("server").unwrap_or(""), &origin)?,
            server_name: cluster.text("tls-server-name").map(Into::into),
            proxy: cluster.text("proxy-url").map(Into::into),
            namespace: context.text("namespace").unwrap_or("").into(),
            verify: match cluster.flag("insecure-skip-tls-verify") {
                true => Verify::None,
                false => Verify::Full,
            },
            pem: Pem {
                ca: cluster.pem("certificate-authority")?,
                ..Pem::default()
            },
            token: None,
            plugin: None,
            origin,
        };
        if access.verify == Verify::None && access.pem.ca.is_some() {
            let both = "both a certificate-authority and insecure-skip-tls-verify";
            return Err(invalid(format!("{} has {both}", access.origin)));
        }
        // As in kubectl, no credentials are sent without TLS.
        if let (Some(user), "https") = (context.text("user"), access.server.scheme()) {
            self.section("user", user)?.log_in(cluster, &mut access)?;
        }
        Ok(access)
    }
}

impl<'a> Section<'a> {
    pub(super) fn text(self, field: &str) -> Option<&'a str> {
        self.fields[field].as_str().filter(|it| !it.is_empty())
    }

    pub(super) fn flag(self, field: &str) -> bool {
        yaml::is_true(&self.fields[field])
    }

    /// The content of `FIELD-data`, or else of the file that `field` names.
    fn pem(self, field: &str) -> Result<Option<Vec<u8>>, Failure> {
        let Some(data) = self.text(&format!("{field}-data")) else {
            let read = |file| self.files.read(&self.folder.join(file));
            return self.text(field).map(read).transpose();
        };
        let decoded = BASE64_STANDARD.decode(data.split_whitespace().collect::<String>());
        let malformed = |_| invalid(format!("{field}-data in the kubeconfig is not base64"));
        decoded.map(Some).map_err(malformed)
    }

    fn log_in(self, cluster: Self, access: &mut Access) -> Result<(), Failure> {
        for field in ["as", "auth-provider", "username"] {
            if !self.fields[field].is_null() && self.fields[field] != "" {
                let message = format!("{} uses `{field}`, which is not supported", access.origin);
                let hint = "log in with a token, a client certificate or an exec plugin";
                return Err(Failure::invalid(message).with_hint(hint));
            }
        }
        access.pem.cert = self.pem("client-certificate")?;
        access.pem.key = self.pem("client-key")?;
        access.token = match self.text("tokenFile") {
            Some(file) => Some(self.files.read_secret(&self.folder.join(file))?),
            None => self.text("token").map(Into::into),
        };
        let fields = &self.fields["exec"];
        if fields.is_object() && access.token.is_none() && access.pem.cert.is_none() {
            let exec = Self { fields, ..self };
            access.plugin = Some(Plugin::new(exec, cluster, access.pem.ca.as_deref())?);
        }
        Ok(())
    }
}

fn server_url(text: &str, origin: &str) -> Result<Url, Failure> {
    let is_plain = |url: &Url| url.username().is_empty() && url.password().is_none();
    let url = Url::parse(text).ok().filter(is_plain);
    url.filter(|url| matches!(url.scheme(), "https" | "http"))
        .ok_or_else(|| invalid(format!("{origin} has no server of the form https://HOST")))
}

fn invalid(message: String) -> Failure {
    Failure::invalid(message).with_hint("check the settings with kubectl config view --minify")
}

#[cfg(test)]
mod tests;
