//! Whether a failover can lose commits, as far as the primary shows it.

use super::{failure::Error, link::Link, semi_sync::SemiSync, server::Variables};
use crate::backend::{
    CallContext,
    health::{Check, Finding},
};

const REPLICAS: Check = Check::new(
    "replicas",
    "a failover to a replica that lacks a commit allows two holders",
    "use semi-synchronous replication, and semi_sync=require in the URL",
);
const PRIMARIES: Check = Check::new(
    "primaries",
    "two servers that both accept writes allow two holders",
    "set read_only on every server but the primary",
);

const SETTINGS: &str = "SHOW VARIABLES WHERE Variable_name LIKE 'rpl_semi_sync%' \
    OR Variable_name IN ('log_bin', 'sql_log_bin', 'wsrep_on', 'wsrep_cluster_name', \
    'wsrep_provider_options', 'group_replication_group_name')";
const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Rpl_semi_sync%' \
    OR Variable_name IN ('Slaves_connected', 'Slaves_running')";

/// A `rpl_semi_sync_master_timeout` of a day or more counts as none.
const ENDLESS_MS: u64 = 86_400_000;

/// What a server shows of its replication.
#[derive(Debug, Default)]
struct Topology {
    settings: Variables,
    status: Variables,
    /// How many replicas are connected, and from how many sources it replicates; `None` if hidden.
    replicas: Option<u64>,
    sources: Option<u64>,
    /// Whether this client checks that each write was acknowledged.
    is_required: bool,
}

pub(super) async fn examine(cx: &CallContext, link: &Link) -> Result<Vec<Finding>, Error> {
    super::health::or_unknown(survey(cx, link).await, REPLICAS)
}

async fn survey(cx: &CallContext, link: &Link) -> Result<Vec<Finding>, Error> {
    let settings = Variables::new(&link.query(cx, SETTINGS).await?.rows);
    let status = Variables::new(&link.query(cx, STATUS).await?.rows);
    // MariaDB shows the numbers to everybody.
    let replicas = match status.number("slaves_connected") {
        None => count(cx, link, ["SHOW REPLICAS", "SHOW SLAVE HOSTS"]).await?,
        known => known,
    };
    let sources = match status.number("slaves_running") {
        None => count(cx, link, ["SHOW REPLICA STATUS", "SHOW SLAVE STATUS"]).await?,
        known => known,
    };
    let topology = Topology {
        settings,
        status,
        replicas,
        sources,
        is_required: link.config().requires_semi_sync,
    };
    Ok([topology.replicas(), topology.primaries()]
        .into_iter()
        .flatten()
        .collect())
}

/// The number of rows of the first spelling that the server knows and permits.
async fn count(cx: &CallContext, link: &Link, spellings: [&str; 2]) -> Result<Option<u64>, Error> {
    for statement in spellings {
        match link.query(cx, statement).await {
            Ok(reply) => return Ok(Some(reply.rows.len() as u64)),
            Err(it) if it.is_declined() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

pub(super) fn fallen_back() -> Finding {
    let finding = REPLICAS.risk("semi-synchronous replication has fallen back to asynchronous");
    finding.with_fix("reconnect a replica; semi_sync=require refuses such writes")
}

impl Topology {
    fn replicas(&self) -> Vec<Finding> {
        let Self { settings, .. } = self;
        if let Some(name) = settings.cluster() {
            return vec![REPLICAS.good(format!("a node of the synchronous cluster {name}"))];
        }
        if !settings.is_on("log_bin") {
            return vec![REPLICAS.good("none: there is no binary log")];
        }
        if !settings.is_on("sql_log_bin") {
            let finding = REPLICAS.risk("sql_log_bin is off, so locks are not replicated");
            return vec![finding.with_fix("do not switch it off in init_connect")];
        }
        if let Some(semi_sync) = SemiSync::of(settings) {
            return self.semi_sync(semi_sync);
        }
        vec![match self.replicas {
            Some(0) => REPLICAS.good("none"),
            Some(count) => REPLICAS.risk(format!("{count}, all asynchronous")),
            None => REPLICAS.unknown("any are asynchronous; listing them needs REPLICATION SLAVE"),
        }]
    }

    fn semi_sync(&self, semi_sync: SemiSync) -> Vec<Finding> {
        let Self { settings, .. } = self;
        let setting = |name| settings.get(&format!("rpl_semi_sync_master_{name}"));
        let number = |name| setting(name).and_then(|it| it.parse::<u64>().ok());
        let acking = self.status.number("rpl_semi_sync_master_clients");
        let acking = acking.unwrap_or(0);
        let awaited = number("wait_for_slave_count");
        let all = self.replicas.unwrap_or(0).max(acking);
        let awaited = awaited.unwrap_or(1);
        let mut findings = Vec::new();
        let mut risk = |seen: String, fix: &'static str| {
            findings.push(REPLICAS.risk(seen).with_fix(fix));
        };
        if all > awaited {
            let seen = format!("commits wait for {awaited} of {all}, {acking} semi-synchronous");
            risk(seen, "promote only the replica that has received the most");
        }
        let timeout = if semi_sync.waits_alone {
            number("timeout")
        } else {
            Some(0)
        };
        if let Some(timeout) = timeout.filter(|it| *it < ENDLESS_MS && !self.is_required) {
            let seen = format!("without a replica, commits stop waiting after {timeout} ms");
            risk(
                seen,
                "add semi_sync=require to the URL, or make the server wait for days",
            );
        }
        if setting("wait_point") == Some("AFTER_COMMIT") {
            let seen = "a hand-off is visible before a replica has it".into();
            risk(seen, "set the semi-synchronous wait point to AFTER_SYNC");
        }
        if !semi_sync.is_active(&self.status) {
            findings.push(fallen_back());
        } else if findings.is_empty() {
            findings.push(REPLICAS.good(format!("{all}, and commits wait for each")));
        }
        findings
    }

    fn primaries(&self) -> Vec<Finding> {
        let options = self.settings.get("wsrep_provider_options").unwrap_or("");
        let splits = ["pc.ignore_sb = true", "pc.ignore_quorum = true"];
        if let Some(option) = splits.into_iter().find(|it| options.contains(it)) {
            let finding = PRIMARIES.danger(format!("Galera runs with {option}"));
            return vec![finding.with_fix("remove it from wsrep_provider_options")];
        }
        let follows = self.settings.cluster().is_none() && self.sources.unwrap_or(0) > 0;
        let seen = "this server is writable, and replicates from another";
        Vec::from_iter(follows.then(|| PRIMARIES.risk(seen)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::health::Verdict::{self, Danger, Good, Risk, Unknown};

    /// `changes` apply to a MySQL 8.4 source that waits for its only replica.
    fn verdicts(changes: &[(&str, &str)], replicas: Option<u64>) -> Vec<Verdict> {
        let safe = [
            ("log_bin", "ON"),
            ("sql_log_bin", "ON"),
            ("rpl_semi_sync_source_enabled", "ON"),
            ("rpl_semi_sync_source_timeout", "4294967295"),
            ("Rpl_semi_sync_source_status", "ON"),
            ("Rpl_semi_sync_source_clients", "1"),
        ];
        let variables = || safe.iter().chain(changes).copied().collect();
        let topology = Topology {
            settings: variables(),
            status: variables(),
            replicas,
            ..Topology::default()
        };
        let findings = [topology.replicas(), topology.primaries()].concat();
        findings.iter().map(|it| it.verdict).collect()
    }

    #[test]
    fn each_way_to_lose_a_commit_is_a_risk() {
        assert_eq!(verdicts(&[], Some(1)), [Good]);
        assert_eq!(verdicts(&[], Some(2)), [Risk]);
        let both = ("rpl_semi_sync_source_wait_for_replica_count", "2");
        assert_eq!(verdicts(&[both], Some(2)), [Good]);
        let disabled = ("rpl_semi_sync_source_enabled", "OFF");
        assert_eq!(verdicts(&[disabled], None), [Unknown]);
        for change in [
            disabled,
            ("sql_log_bin", "OFF"),
            ("rpl_semi_sync_source_timeout", "10000"),
            ("rpl_semi_sync_source_wait_no_replica", "OFF"),
            ("rpl_semi_sync_source_wait_point", "AFTER_COMMIT"),
            ("Rpl_semi_sync_source_status", "OFF"),
            ("Rpl_semi_sync_source_clients", "2"),
        ] {
            assert_eq!(verdicts(&[change], Some(1)), [Risk], "{change:?}");
        }
        let split = (
            "wsrep_provider_options",
            "a = 1; pc.ignore_sb = true; b = 2",
        );
        assert_eq!(verdicts(&[split], Some(1)), [Good, Danger]);
    }
}
