//! What is risky about a valid URL: logged on connect, and reported by `doctor`.

use std::{collections::BTreeSet, sync::Mutex};

use super::address::{Parts, entries, is_in, options, variable};
use crate::backend::{Finding, health::Check};

const HOST: Check = Check::new(
    "host",
    "each machine locks in a store of its own",
    "name the host in the URL; is a variable unset?",
);
pub(crate) const TLS: Check = Check::new(
    "tls",
    "a security setting is not enforced",
    "authenticate the server with sslmode=verify-full (MySQL: ssl-mode=VERIFY_IDENTITY) instead",
);

pub(crate) fn of(url: &str) -> Vec<Finding> {
    let parts = Parts::of(url);
    let option = |names| {
        let last = options(parts.query).filter(|it| is_in(names, it.0)).last();
        last.map(|it| it.1.to_ascii_lowercase())
            .filter(|it| !it.is_empty())
    };
    let libpq = |name| variable(name).filter(|_| parts.scheme.starts_with("postgres"));
    let is_path = ["file", "kubernetes", "unix", "socket"]
        .iter()
        .any(|it| parts.scheme.ends_with(it));
    let elsewhere = option("host hostaddr socket unix_socket");
    let elsewhere = elsewhere.or(libpq("PGHOST")).or(libpq("PGHOSTADDR"));
    let mut hosts = parts.nodes.iter().flat_map(|node| entries(node.hosts));
    let mut findings = Vec::new();
    if !is_path && elsewhere.is_none() && hosts.any(|it| it.is_empty() || it.starts_with(':')) {
        findings.push(HOST.risk("an empty host in the URL means this machine, 127.0.0.1"));
    }
    findings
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
