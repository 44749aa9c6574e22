//! Server settings that can cost a lock.

use super::connection::{Row, last};
use crate::backend::{
    Failure,
    common::sql::lock_table,
    health::{Check, Finding},
};

const COMMITS: Check = Check::new(
    "commits",
    "a crash can lose committed locks, which allows two holders",
    "set fsync = on",
);
const STANDBYS: Check = Check::new(
    "standbys",
    "a failover to a standby that commits do not wait for can lose locks, which allows two holders",
    "make synchronous_standby_names wait for every standby that can be promoted",
);
const QUORUM: Check = Check::new(
    "quorum",
    "no lock is granted or renewed while commits wait for a synchronous standby",
    "start the standby, or remove it from synchronous_standby_names",
);
const TOKENS: Check = Check::new(
    "tokens",
    "after a failover that loses commits, fencing tokens rise only if the new server's clock is right",
    "permit pg_control_system, pg_current_wal_lsn and pg_walfile_name, if the server has them",
);
const POOLER: Check = Check::new(
    "pooler",
    "after a restart or a failover, PgBouncer keeps holders out for its server_login_retry, 15 s by \
     default, which can outlast a short TTL or the grace period",
    "set server_login_retry = 1",
);
const VERSION: Check = Check::new(
    "version",
    "end-of-life versions get no bug fixes",
    "upgrade the server",
);

/// Whether the server is Neon's, which acknowledges a commit once its own storage has it.
pub(super) const IS_NEON: &str = "current_setting('neon.timeline_id', true) <> ''";

/// The query for [`server`]. Every write sets `synchronous_commit` for itself.
pub(super) fn server_query(tag: i64) -> String {
    format!(
        "SELECT {tag}, current_setting('server_version'), version(), \
         current_setting('fsync')::bool, {IS_NEON}"
    )
}

pub(super) fn server(row: &Row) -> Vec<Finding> {
    let version = VERSION.good(format!("PostgreSQL {}", row.text(1)));
    let mut findings = vec![version, commits(row.is(3), row.is(4))];
    // Every build of PostgreSQL names its compiler.
    let banner = row.text(2);
    if !(banner.starts_with("PostgreSQL ") && banner.contains(", compiled by ")) {
        findings.push(lock_table::imitation(banner));
    }
    findings
}

/// The query for [`replication`]: a row for each standby, and at least one. Only privileged roles
/// see `sync_state`, so names are compared.
pub(super) fn replication_query(tag: i64) -> String {
    format!(
        "SELECT {tag}, current_setting('synchronous_standby_names'), pid IS NOT NULL, \
         it.application_name, datid IS NULL FROM (SELECT) AS server \
         LEFT JOIN (pg_stat_replication AS it JOIN pg_stat_activity USING (pid)) ON true"
    )
}

pub(super) fn replication(reply: Result<Vec<Row>, Failure>) -> Result<Vec<Finding>, Failure> {
    let rows = match reply {
        Err(refusal) if !refusal.is_transient() => {
            return Ok(vec![STANDBYS.unknown(refusal.message())]);
        }
        rows => rows?,
    };
    let connected = rows.iter().filter(|row| row.is(2));
    let connected: Vec<_> = connected.map(|row| (row.text(3), row.is(4))).collect();
    Ok(standbys(last(&rows)?.text(1), &connected))
}

/// Whether commits survive a crash.
pub(super) fn commits(fsync: bool, is_neon: bool) -> Finding {
    match (fsync, is_neon) {
        (true, _) => COMMITS.good("fsync is on, and locks are committed synchronously"),
        (false, true) => COMMITS.good("fsync is off, because Neon's own storage keeps commits"),
        (false, false) => COMMITS.danger("fsync is off"),
    }
}

/// For a server on which a failover begins no epoch.
pub(super) fn hidden_timeline() -> Finding {
    TOKENS.unknown("the server does not show its timeline")
}

/// A pooler tells its settings only to its own administrators.
pub(super) fn pooler() -> Finding {
    POOLER.unknown("a pooler does not show its server_login_retry")
}

/// Judges the `connected` receivers: each has a name, and is a physical standby or a logical one.
fn standbys(setting: &str, connected: &[(&str, bool)]) -> Vec<Finding> {
    let (needed, names) = awaited(setting);
    let is_listed =
        |name: &str| (names.iter()).any(|it| it == "*" || it.eq_ignore_ascii_case(name));
    let listed = connected.iter().filter(|it| is_listed(it.0)).count();
    let physical = connected.iter().filter(|it| it.1);
    let count = physical.clone().count();
    // With more candidates than it needs, a commit may wait for other ones.
    let certain = physical.filter(|it| is_listed(it.0) && listed <= needed);
    let mut findings = vec![match (count, count - certain.count()) {
        (0, _) => STANDBYS.good("none"),
        (_, 0) => STANDBYS.good(format!("{count}, with synchronous replication")),
        _ if listed == 0 => STANDBYS.risk(format!("{count}, all asynchronous")),
        _ if listed > needed => STANDBYS.risk(format!("{count}, and commits wait for {needed}")),
        (_, behind) => STANDBYS.risk(format!("{count}, of which {behind} asynchronous")),
    }];
    if listed < needed {
        let seen = format!("{listed} of {needed} synchronous standbys connected");
        findings.push(QUORUM.danger(seen));
    }
    findings
}

/// How many standbys a commit waits for, and among which. The setting is `[FIRST | ANY] n (names)`
/// or only `names`.
fn awaited(setting: &str) -> (usize, Vec<String>) {
    let counted = setting.split_once('(').and_then(|(head, list)| {
        let digits = head.trim_matches(|c: char| c.is_ascii_alphabetic() || c.is_whitespace());
        Some((digits.parse().ok()?, list.trim_end().strip_suffix(')')?))
    });
    let (needed, list) = counted.unwrap_or((usize::from(!setting.is_empty()), setting));
    let mut is_quoted = false;
    let names = list.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let names = names.map(|it| it.trim().trim_matches('"').replace("\"\"", "\""));
    (needed, names.filter(|it| !it.is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::health::Verdict::{Danger, Good, Risk};

    #[test]
    fn a_standby_is_safe_only_if_every_commit_waits_for_it() {
        let (a, b, logical) = (("a", true), ("b", true), ("cdc", false));
        for (setting, connected, expected) in [
            ("", &[][..], &[Good][..]),
            ("", &[logical], &[Good]),
            ("", &[a], &[Risk]),
            ("", &[("", true)], &[Risk]),
            ("A", &[a, logical], &[Good]),
            ("a", &[a, b], &[Risk]),
            ("a", &[b], &[Risk, Danger]),
            ("a", &[], &[Good, Danger]),
            ("*", &[a], &[Good]),
            ("*", &[a, b], &[Risk]),
            ("a, b", &[a, b], &[Risk]),
            ("ANY 1 (a, b)", &[a, b], &[Risk]),
            ("FIRST 2(a,\"b\")", &[a, b], &[Good]),
            ("2 (a, b)", &[a], &[Good, Danger]),
            ("\"x (1), y\"", &[("x (1), y", true)], &[Good]),
        ] {
            let findings = standbys(setting, connected);
            let verdicts: Vec<_> = findings.iter().map(|it| it.verdict).collect();
            assert_eq!(verdicts, expected, "{setting} {connected:?}");
        }
    }
}
