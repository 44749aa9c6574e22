//! The environment variables and option files of the `mysql` and `mariadb` clients.
//!
//! Drivers do not read them, and they may be meant for another server. So they are not applied, but
//! a URL gets a warning if they ask for more security, or for a part of the address that it omits.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use super::endpoint::{DEFAULT_PORT, Endpoint};
use crate::backend::{
    Finding,
    common::{
        address::{host_and_port, variable},
        files,
        ssl::Mode,
        warnings::TLS,
    },
    health::Check,
};

const ADDRESS: Check = Check::new(
    "host",
    "the mysql client may reach another server than this URL",
    "MYSQL_* variables and option files are not applied; put the host and port in the URL",
);

const VARIABLES: [(&str, &str); 4] = [
    ("MYSQL_HOST", "host"),
    ("MARIADB_HOST", "host"),
    ("MYSQL_TCP_PORT", "port"),
    ("MYSQL_UNIX_PORT", "socket"),
];
const GROUPS: [&str; 5] = [
    "[client]",
    "[client-server]",
    "[client-mariadb]",
    "[mysql]",
    "[mariadb-client]",
];
const INCLUDE_DEPTH: u8 = 3;

struct Setting {
    /// A variable or a file.
    source: String,
    name: String,
    /// In lower case.
    value: String,
}

/// Warnings about settings that the vendors' clients would apply. `address` is as the URL has it.
pub(super) fn ignored(endpoint: &Endpoint, address: &str) -> Vec<Finding> {
    let settings = settings();
    let mut findings = Vec::new();
    let seen = |it: &Setting| format!("{} sets {}", it.source, it.name);
    if endpoint.socket.is_none() {
        let other = settings.iter().find(|it| it.completes(address));
        findings.extend(other.map(|it| ADDRESS.risk(seen(it))));
    }
    if endpoint.mode != Mode::Disable {
        let stricter = settings.iter().find(|it| it.mode() > Some(endpoint.mode));
        let fix = "option files are not applied; set ssl-mode and ssl-ca in the URL";
        findings.extend(stricter.map(|it| TLS.risk(seen(it)).with_fix(fix)));
    }
    findings
}

fn settings() -> Vec<Setting> {
    let read = |(source, name)| Some(Setting::new(source, name, &variable(source)?));
    let mut settings: Vec<Setting> = VARIABLES.into_iter().filter_map(read).collect();
    let below = |variable, name| Some(PathBuf::from(env::var_os(variable)?).join(name));
    let paths = [
        below("HOME", ".my.cnf"),
        below("MARIADB_HOME", "my.cnf"),
        below("MYSQL_HOME", "my.cnf"),
        Some("/etc/mysql/my.cnf".into()),
        Some("/etc/my.cnf".into()),
    ];
    for path in paths.into_iter().flatten() {
        scan(&path, 0, &mut settings);
    }
    settings
}

fn scan(path: &Path, depth: u8, settings: &mut Vec<Setting>) {
    if depth > INCLUDE_DEPTH || !path.is_file() {
        return;
    }
    let mut is_client = false;
    for line in String::from_utf8_lossy(&files::read(path).unwrap_or_default()).lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if let Some(folder) = line.strip_prefix("!includedir ") {
            let entries = fs::read_dir(folder.trim()).into_iter().flatten().flatten();
            let paths = entries.map(|it| it.path());
            for path in paths.filter(|it| it.extension().is_some_and(|it| it == "cnf")) {
                scan(&path, depth + 1, settings);
            }
        } else if let Some(file) = line.strip_prefix("!include ") {
            scan(file.trim().as_ref(), depth + 1, settings);
        } else if line.starts_with('[') {
            is_client = GROUPS.iter().any(|it| it.eq_ignore_ascii_case(line));
        } else if is_client && !line.is_empty() {
            let (name, value) = line.split_once('=').unwrap_or((line, "on"));
            settings.push(Setting::new(&path.to_string_lossy(), name, value));
        }
    }
}

impl Setting {
    fn new(source: &str, name: &str, value: &str) -> Self {
        Self {
            source: source.into(),
            name: name
                .trim()
                .replace('_', "-")
                .trim_start_matches("loose-")
                .into(),
            value: value.trim().trim_matches(['"', '\'']).to_ascii_lowercase(),
        }
    }

    /// Whether it replaces a default that `address` relies on.
    fn completes(&self, address: &str) -> bool {
        let (host, port) = host_and_port(address).unwrap_or_default();
        match &*self.name {
            "host" => host.is_empty() && !["localhost", "127.0.0.1"].contains(&&*self.value),
            "port" => port.is_none() && self.value.parse() != Ok(DEFAULT_PORT),
            "socket" => address.is_empty(),
            _ => false,
        }
    }

    /// The mode that it asks for, if it asks for TLS.
    fn mode(&self) -> Option<Mode> {
        let Self { name, value, .. } = self;
        let is_security = name.starts_with("ssl") || name.starts_with("tls-");
        let is_off = ["", "0", "off", "false", "disabled", "preferred"].contains(&&**value);
        let verifies = ["ssl-ca", "ssl-crl", "ssl-fp", "ssl-verify"];
        let verifies =
            verifies.iter().any(|it| name.starts_with(it)) || value.starts_with("verify");
        (is_security && !is_off).then_some(if verifies {
            Mode::VerifyCa
        } else {
            Mode::Require
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_url_omits_is_reported() {
        for (name, value, address, expected) in [
            ("port", "3307", "db", true),
            ("port", "3306,3307", "[::1]", true),
            ("port", "3306\r", "db", false),
            ("port", "3307", "db:3306", false),
            ("host", "other", ":3307", true),
            ("host", "localhost", "", false),
            ("host", "other", "db", false),
            ("socket", "/s", "", true),
            ("socket", "/s", "db", false),
        ] {
            let is_reported = Setting::new("", name, value).completes(address);
            assert_eq!(is_reported, expected, "{name}={value} for {address}");
        }
    }
}
