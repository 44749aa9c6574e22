//! The file of `--secret-file`, which can change while the server runs.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    exit::Problem,
    output::{Level, Reporter},
    password,
};

#[derive(Debug)]
pub(super) struct SecretFile {
    /// `None` for a pipe, which can be read only once.
    path: Option<PathBuf>,
    last: Mutex<Last>,
    reporter: Reporter,
}

#[derive(Debug)]
struct Last {
    secret: String,
    has_failed: bool,
}

impl SecretFile {
    /// # Errors
    ///
    /// The file cannot be read, or has no secret.
    pub(super) fn open(path: &Path, reporter: &Reporter) -> Result<Arc<Self>, Problem> {
        let secret = password::read(path)?;
        warn_of_padding(&secret, reporter);
        Ok(Arc::new(Self {
            path: path.is_file().then(|| path.into()),
            last: Mutex::new(Last {
                secret,
                has_failed: false,
            }),
            reporter: reporter.clone(),
        }))
    }

    /// The secret that is in the file now, or the last one while the file is unreadable or empty.
    pub(super) async fn current(self: Arc<Self>) -> String {
        let read = tokio::task::spawn_blocking(move || self.read());
        match read.await {
            Ok(secret) => secret,
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    fn read(&self) -> String {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let current = self.path.as_deref().map(password::read);
        let had_failed = std::mem::replace(&mut last.has_failed, matches!(current, Some(Err(_))));
        match current {
            Some(Ok(secret)) if secret != last.secret => {
                warn_of_padding(&secret, &self.reporter);
                last.secret = secret;
            }
            Some(Err(problem)) if !had_failed => {
                let message = format!("the last secret stays valid: {}", problem.message);
                self.reporter.say(Level::Warning, message);
            }
            _ => {}
        }
        last.secret.clone()
    }
}

fn warn_of_padding(secret: &str, reporter: &Reporter) {
    if password::is_padded(secret) {
        let message = "the secret in --secret-file starts or ends with white space";
        let hint = "remove it, or logins must include it, which a bearer token cannot";
        reporter.say_hinted(Level::Warning, message, Some(hint));
    }
}
