//! Warnings about settings, and the URL option that acknowledges them.

use std::{
    collections::BTreeSet,
    fmt::Display,
    sync::{Arc, Mutex},
};

use super::settings::url::{Url, decoded};
use crate::backend::{
    Failure, Finding,
    health::{Check, Verdict},
};

pub(crate) const TLS: Check = Check::new(
    "tls",
    "a security setting is not enforced",
    "authenticate the server with sslmode=verify-full (MySQL: ssl-mode=VERIFY_IDENTITY) instead",
);

const ACKNOWLEDGE: Check = Check::new(
    "acknowledge",
    "a name that matches no finding silences nothing",
    "correct it in the URL's option acknowledge, or remove it if the finding is gone",
);

/// The topic of a warning about a lock's name, for which `doctor` has no finding.
const DOUBLE_PREFIX: &str = "double prefix";

/// The topics in the URL option `acknowledge`. Their findings are not logged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acknowledged(Arc<BTreeSet<String>>);

impl Acknowledged {
    pub(crate) fn from_url(url: &mut Url<'_>) -> Result<Self, Failure> {
        let lists = decoded(&url.take_all("acknowledge").join(","))?;
        let topic = |name: &str| name.replace(['-', '_', '+'], " ").trim().to_lowercase();
        let topics = lists.split(',').map(topic).filter(|it| !it.is_empty());
        Ok(Self(Arc::new(topics.collect())))
    }

    pub(crate) fn covers(&self, finding: &Finding) -> bool {
        self.0.contains(finding.topic)
    }

    /// Warns of a risk or a danger at `server`, unless it is acknowledged.
    pub(crate) fn log(&self, finding: &Finding, server: &impl Display) {
        if finding.verdict >= Verdict::Risk && !self.covers(finding) {
            tracing::warn!(%server, "{finding}");
        }
    }

    /// Warns if `name` begins with the store's `prefix`, once for each prefix in this process.
    pub(crate) fn check_name(&self, prefix: &str, name: &str) {
        static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        let Some(rest) = name.strip_prefix(prefix).filter(|_| !prefix.is_empty()) else {
            return;
        };
        let splits_word =
            prefix.ends_with(char::is_alphanumeric) && rest.starts_with(char::is_alphanumeric);
        // The user cannot change a reserved name.
        if splits_word || is_reserved(name) || self.0.contains(DOUBLE_PREFIX) {
            return;
        }
        // Never waits: in a forked child the mutex may stay locked.
        if (WARNED.try_lock()).is_ok_and(|mut it| !it.contains(prefix) && it.insert(prefix.into()))
        {
            tracing::warn!(
                target: "leasehold",
                "the name {name:?} begins with the store's prefix {prefix:?}, which is added again, \
                 so it does not exclude a program that locks the key {name:?}: prefix plus name \
                 must equal that full key; remove the prefix from the name in all clients at \
                 once, or add acknowledge=double-prefix to the URL"
            );
        }
    }

    /// Marks the findings that it covers, and adds one for the names that match none.
    pub(crate) fn mark(&self, findings: &mut Vec<Finding>) {
        for finding in findings.iter_mut() {
            finding.is_acknowledged = finding.verdict > Verdict::Good && self.covers(finding);
        }
        let is_unused =
            |name: &&String| *name != DOUBLE_PREFIX && findings.iter().all(|it| it.topic != *name);
        let unused = Vec::from_iter(self.0.iter().filter(is_unused));
        if !unused.is_empty() {
            findings.push(ACKNOWLEDGE.unknown(format!("matches no finding: {unused:?}")));
        }
    }
}

/// Logs `warning` once in this process, however often connecting is retried.
pub(crate) fn log_once(warning: String) {
    if is_new(&warning) {
        tracing::warn!("{warning}");
    }
}

/// The same for standing advice, such as a setting that is ignored. It has its own target, so that
/// a program which runs from cron can leave it out.
pub(crate) fn advise(advice: String) {
    if is_new(&advice) {
        tracing::warn!(target: "leasehold::advice", "{advice}");
    }
}

fn is_new(message: &str) -> bool {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    // Never waits: in a forked child the mutex may stay locked.
    (LOGGED.try_lock()).map_or(true, |mut it| it.insert(message.into()))
}

/// Whether `name` is that of a job's record or of a marker.
pub(crate) fn is_reserved(name: &str) -> bool {
    let reserved = ["leasehold-job.", "leasehold-run.", "leasehold-adopted."];
    reserved.iter().any(|it| name.starts_with(it))
}
