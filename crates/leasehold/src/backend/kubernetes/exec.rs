//! Runs a kubeconfig's credential plugin, such as `aws eks get-token`.

use std::{
    io::{self, Read},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::SystemTime,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use reqwest::Url;
use serde_json::{Value, json};

use super::credentials::Section;
use crate::{
    backend::{
        Failure, Sent,
        common::{connection::net, login::fetcher::Fetcher, text::one_line},
    },
    clock::Clock,
    error::ErrorKind,
    sync::Mutex,
};

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Plugin {
    program: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    install_hint: Option<String>,
}

/// What a plugin has printed.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) token: Option<String>,
    pub(super) cert: Option<Vec<u8>>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) expiry: Option<SystemTime>,
}

/// The runs of the current plugin, which all connection attempts with one `Config` share.
#[derive(Clone, Default)]
pub(super) struct Runner(Arc<Mutex<Option<Runs>>>);

type Runs = (Plugin, Url, Arc<Fetcher<Credential>>);

/// A plugin that is killed when this is dropped.
struct Running(Child);

impl Runner {
    /// Another plugin or server never gets the credentials of the one before.
    pub(super) fn of(
        &self,
        plugin: &Plugin,
        server: &Url,
        clock: &Clock,
    ) -> Arc<Fetcher<Credential>> {
        let mut runs = self.0.lock();
        runs.take_if(|it| (&it.0, &it.1) != (plugin, server));
        let (.., fetcher) = runs.get_or_insert_with(|| {
            let name = format!("the exec plugin {:?}", plugin.program);
            let fetcher = Fetcher::new(name, clock.clone());
            (plugin.clone(), server.clone(), Arc::new(fetcher))
        });
        Arc::clone(fetcher)
    }

    /// Discards an unusable credential, so that the next login runs the plugin again.
    pub(super) fn reset(&self) {
        *self.0.lock() = None;
    }
}

impl Plugin {
    pub(super) fn new(
        exec: Section<'_>,
        cluster: Section<'_>,
        ca: Option<&[u8]>,
    ) -> Result<Self, Failure> {
        let refuse = |problem| {
            Failure::invalid(format!("the kubeconfig's exec plugin {problem}"))
                .with_hint("give it a command, and interactiveMode: Never or IfAvailable")
        };
        let command = exec
            .text("command")
            .ok_or_else(|| refuse("has no command"))?;
        if exec.text("interactiveMode") == Some("Always") {
            return Err(refuse("requires a terminal"));
        }
        let mut request = json!({
            "kind": "ExecCredential",
            "apiVersion": exec.text("apiVersion"),
            "spec": { "interactive": false },
        });
        if exec.flag("provideClusterInfo") {
            let mut extensions = items(&cluster.fields["extensions"]);
            let own = extensions.find(|it| it["name"] == "client.authentication.k8s.io/exec");
            request["spec"]["cluster"] = json!({
                "server": cluster.text("server"),
                "tls-server-name": cluster.text("tls-server-name"),
                "proxy-url": cluster.text("proxy-url"),
                "insecure-skip-tls-verify": cluster.flag("insecure-skip-tls-verify"),
                "certificate-authority-data": ca.map(|it| BASE64_STANDARD.encode(it)),
                "config": own.map(|it| &it["extension"]),
            });
        }
        let text = |it: &Value| match it {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            _ => it.to_string(),
        };
        let variables =
            items(&exec.fields["env"]).map(|it| (text(&it["name"]), text(&it["value"])));
        let request = ("KUBERNETES_EXEC_INFO".into(), request.to_string());
        Ok(Self {
            program: match command.contains(std::path::is_separator) {
                true => exec.folder.join(command),
                false => command.into(),
            },
            arguments: items(&exec.fields["args"]).map(text).collect(),
            variables: variables.chain([request]).collect(),
            install_hint: exec.text("installHint").map(one_line),
        })
    }

    /// As in kubectl, the plugin writes its own errors to this process's standard error.
    pub(super) async fn run(self) -> Result<Credential, Failure> {
        let mut command = Command::new(&self.program);
        #[cfg(unix)]
        unblock_signals(&mut command);
        let child = command
            .args(&self.arguments)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn();
        let mut running = Running(child.map_err(|error| self.not_started(&error))?);
        let stdout = running.0.stdout.take();
        // The output decides, not the exit status: the program may reap all children itself.
        let read = move || {
            let json = |it| serde_json::from_reader(io::BufReader::new(it).take(1 << 20)).ok();
            Ok(stdout.and_then(json).unwrap_or(Value::Null))
        };
        let output = net::off_runtime(read).await?;
        let field = |name: &str| output["status"][name].as_str().filter(|it| !it.is_empty());
        let credential = Credential {
            token: field("token").map(Into::into),
            cert: field("clientCertificateData").map(Into::into),
            key: field("clientKeyData").map(Into::into),
            expiry: field("expirationTimestamp").and_then(|it| humantime::parse_rfc3339(it).ok()),
        };
        if credential.token.is_none() && credential.cert.is_none() {
            let message = format!("the exec plugin {:?} gave no credentials", self.program);
            return Err(Failure::new(ErrorKind::Denied, Sent::No, message)
                .with_hint("see its own error message, and log in to the provider again"));
        }
        Ok(credential)
    }

    fn not_started(&self, error: &io::Error) -> Failure {
        let message = format!("cannot run the exec plugin {:?}: {error}", self.program);
        let hint = self.install_hint.as_deref();
        Failure::invalid(message).with_hint(hint.unwrap_or("install it, or correct the kubeconfig"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // An error means that the child was reaped, and its id may be another process's.
        if let Ok(None) = self.0.try_wait() {
            let _ = (self.0.kill(), self.0.wait());
        }
    }
}

/// A child inherits its parent's signal mask, and passes it on to any agent that it starts.
#[cfg(unix)]
#[allow(unsafe_code)] // the standard library has no safe way
fn unblock_signals(command: &mut Command) {
    use std::{mem::MaybeUninit, os::unix::process::CommandExt, ptr};

    // SAFETY: both calls are async-signal-safe, and the first initializes the set.
    unsafe {
        command.pre_exec(|| {
            let mut none = MaybeUninit::uninit();
            libc::sigemptyset(none.as_mut_ptr());
            libc::sigprocmask(libc::SIG_SETMASK, none.as_ptr(), ptr::null_mut());
            Ok(())
        });
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
