//! What a server says about itself: who it is, and whether it is a primary.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use super::{semi_sync::SemiSync, statement::Row};

/// Unlike `SELECT @@name`, this skips variables that the server does not have. `GLOBAL` would
/// omit `wsrep_on` on Percona, where it is a session variable.
pub(super) const VARIABLES: &str = "SHOW VARIABLES WHERE Variable_name IN \
    ('server_id', 'server_uuid', 'wsrep_on', 'wsrep_cluster_name', 'wsrep_sync_wait', \
    'group_replication_group_name', 'read_only', 'innodb_read_only', 'completion_type', \
    'rpl_semi_sync_master_enabled', 'rpl_semi_sync_master_wait_no_slave', \
    'rpl_semi_sync_source_enabled', 'rpl_semi_sync_source_wait_no_replica')";

/// Two statements with rows like those of [`VARIABLES`]. In this order, they never overestimate
/// when the server started.
pub(super) const UPTIME: &str = "SELECT 'now', UNIX_TIMESTAMP(); SHOW GLOBAL STATUS LIKE 'Uptime'";

/// The rows of `SHOW VARIABLES` or `SHOW STATUS`, by their names in lower case.
#[derive(Debug, Default)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(super) fn new<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Self {
        let pairs = rows.into_iter().filter_map(|it| it.text(0).zip(it.text(1)));
        pairs.collect()
    }

    /// `None` if it is missing or empty. Also finds MySQL 8's spelling of a name.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let newer = || {
            let name = name.replace("master", "source");
            self.0.get(&name.replace("slave", "replica"))
        };
        Some(self.0.get(name).or_else(newer)?.as_str()).filter(|it| !it.is_empty())
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("ON")
    }

    /// The name of a Galera cluster or replication group.
    pub(super) fn cluster(&self) -> Option<&str> {
        let galera = self.get("wsrep_cluster_name");
        let galera = galera.filter(|_| self.is_on("wsrep_on"));
        galera.or_else(|| self.get("group_replication_group_name"))
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Variables {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        let pair = |(name, value): (&str, &str)| (name.to_ascii_lowercase(), value.into());
        Self(pairs.into_iter().map(pair).collect())
    }
}

/// Tells apart servers that may not have each other's commits. The nodes of a synchronous cluster
/// count as one, since a load balancer may use them all at once.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) identity: String,
    /// A non-negative hash of the identity, valid within this process.
    pub(super) salt: i64,
    /// When it started, in microseconds since 1970, up to two seconds early; 0 if unknown.
    pub(super) started: u64,
    pub(super) is_cluster: bool,
    /// A bare `COMMIT` would begin another transaction, or close the connection.
    has_completion_type: bool,
    pub(super) semi_sync: Option<SemiSync>,
    /// A statement that fails on a read-only server, where privileged users could still write, and
    /// where this description no longer holds. As a condition of the write itself, a
    /// statement-based replica would evaluate it differently.
    pub(super) guard: String,
}

impl Server {
    pub(super) fn new(variables: &Variables) -> Self {
        let (id, cluster) = (variables.number("server_id"), variables.cluster());
        let uuid = variables.get("server_uuid").unwrap_or("-");
        let identity = match cluster {
            Some(name) => format!("cluster {name}"),
            None => format!("server {} {uuid}", id.unwrap_or(0)),
        };
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);

        let mut changes = vec!["CAST(@@global.read_only AS CHAR) NOT IN ('0', 'OFF')".to_owned()];
        if variables.get("innodb_read_only").is_some() {
            changes.push("@@global.innodb_read_only".into());
        }
        if let (Some(id), None) = (id, cluster) {
            changes.push(format!("@@global.server_id <> {id}"));
        }
        for role in ["master", "source"] {
            let name = format!("rpl_semi_sync_{role}_enabled");
            if let Some(value) = variables.0.get(&name).filter(|_| cluster.is_none()) {
                changes.push(format!("@@global.{name} <> {}", value == "ON"));
            }
        }
        let changes = changes.join(" OR ");
        let started = || {
            variables
                .number("now")?
                .checked_sub(variables.number("uptime")?)
        };
        Self {
            started: started().unwrap_or(0).saturating_mul(1_000_000),
            identity,
            salt: (hasher.finish() >> 1).cast_signed(),
            is_cluster: cluster.is_some(),
            has_completion_type: (variables.get("completion_type"))
                .is_some_and(|it| !matches!(it, "NO_CHAIN" | "0")),
            semi_sync: SemiSync::of(variables),
            guard: format!("SELECT (SELECT 1 UNION ALL SELECT 1 FROM DUAL WHERE {changes})"),
        }
    }

    /// `COMMIT` or `ROLLBACK`, with its clauses only where they are needed: Vitess lacks them.
    pub(super) fn ending(&self, verb: &str) -> String {
        match self.has_completion_type {
            true => format!("{verb} AND NO CHAIN NO RELEASE"),
            false => verb.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_of_one_cluster_share_an_id() {
        let node = |server: &str, on, cluster, group| {
            let variables = [
                ("server_id", server),
                ("wsrep_on", on),
                ("wsrep_cluster_name", cluster),
                ("group_replication_group_name", group),
            ];
            Server::new(&variables.into_iter().collect()).salt
        };
        assert_eq!(node("1", "ON", "a", ""), node("2", "ON", "a", ""));
        assert_ne!(node("1", "ON", "a", ""), node("1", "ON", "b", ""));
        assert_ne!(node("1", "OFF", "a", ""), node("2", "OFF", "a", ""));
        assert_eq!(node("1", "", "", "a"), node("2", "", "", "a"));
        assert_ne!(node("1", "", "", "a"), node("1", "", "", "b"));
    }
}
