//! TLS settings in the option files of the `mysql` and `mariadb` clients.
//!
//! Drivers do not read these files, and they may be meant for another server. So their settings are
//! not applied, but a URL that asks for less gets a warning.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use crate::backend::{
    Finding,
    common::{files, ssl::Mode, warnings::TLS},
};

const GROUPS: [&str; 4] = [
    "[client]",
    "[client-mariadb]",
    "[mysql]",
    "[mariadb-client]",
];
const INCLUDE_DEPTH: u8 = 3;

/// A warning if an option file asks for more than `mode`.
pub(super) fn ignored(mode: Mode) -> Option<Finding> {
    let below = |variable, name| Some(PathBuf::from(env::var_os(variable)?).join(name));
    let paths = [
        below("HOME", ".my.cnf"),
        below("MARIADB_HOME", "my.cnf"),
        below("MYSQL_HOME", "my.cnf"),
        Some("/etc/mysql/my.cnf".into()),
        Some("/etc/my.cnf".into()),
    ];
    let mut paths = paths.into_iter().flatten();
    paths.find_map(|path| scan(&path, mode, INCLUDE_DEPTH))
}

fn scan(path: &Path, mode: Mode, depth: u8) -> Option<Finding> {
    let bytes = path.is_file().then(|| files::read(path).ok())??;
    let mut is_client = false;
    String::from_utf8_lossy(&bytes).lines().find_map(|line| {
        let line = line.split('#').next()?.trim();
        if let Some(folder) = line.strip_prefix("!includedir ") {
            let paths = fs::read_dir(folder.trim())
                .ok()?
                .flatten()
                .map(|it| it.path());
            let mut paths = paths.filter(|it| it.extension().is_some_and(|it| it == "cnf"));
            return paths.find_map(|path| scan(&path, mode, depth.checked_sub(1)?));
        }
        if let Some(file) = line.strip_prefix("!include ") {
            return scan(file.trim().as_ref(), mode, depth.checked_sub(1)?);
        }
        if line.starts_with('[') {
            is_client = GROUPS.iter().any(|it| it.eq_ignore_ascii_case(line));
        }
        let (name, _) = demand(line).filter(|it| is_client && it.1 > mode)?;
        let finding = TLS.risk(format!("{} sets {name}", path.display()));
        Some(finding.with_mend("option files are not applied; set ssl-mode and ssl-ca in the URL"))
    })
}

/// The name of the option in `line` and the mode that it asks for, if it asks for TLS.
fn demand(line: &str) -> Option<(String, Mode)> {
    let (name, value) = line.split_once('=').unwrap_or((line, "on"));
    let name = name.trim().trim_start_matches("loose-").replace('_', "-");
    let value = value.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
    let is_security = name.starts_with("ssl") || name.starts_with("tls-");
    let is_off = ["", "0", "off", "false", "disabled", "preferred"].contains(&&*value);
    let verifies = ["ssl-ca", "ssl-crl", "ssl-fp", "ssl-verify"];
    let verifies = verifies.iter().any(|it| name.starts_with(it)) || value.starts_with("verify");
    let mode = if verifies {
        Mode::VerifyCa
    } else {
        Mode::Require
    };
    (is_security && !is_off).then_some((name, mode))
}
