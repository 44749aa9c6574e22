//! What a server says of itself that can cost a lock. Locks are given all the same: whoever checks
//! fencing tokens may accept it.

use std::time::Duration;

use leasehold_core::Ttl;
use redis::Value;

use super::{
    recovery::Protection,
    replication::Replicas,
    reply::{entry, field},
    topology::Topology,
};
use crate::backend::{
    common::settings::duration::rounded,
    health::{Check, Finding, Verdict},
};

const EVICTION: Check = Check::new(
    "eviction",
    "the server evicts locks when its memory is full",
    "set maxmemory-policy to noeviction",
);
const PERSISTENCE: Check = Check::new(
    "persistence",
    "a restart skips the jobs that fall due during it, and a crash forgets recent runs, pauses, and \
     the locks of holders that reconnect late",
    "set appendonly to yes",
);
const FSYNC: Check = Check::new(
    "fsync",
    "a host crash loses the locks of the last 30 s",
    "set appendfsync to everysec or always",
);
const DISK: Check = Check::new(
    "disk",
    "a server that cannot save its data refuses locks",
    "free disk space on the server, and check its log",
);
const MEMORY: Check = Check::new(
    "memory",
    "a server whose memory is full grants no new locks",
    "raise maxmemory, or remove other data",
);
const REPLICAS: Check = Check::new(
    "replicas",
    "a failover or a partitioned primary can leave a lock with two holders",
    "require all replicas in the URL of every client",
);
const SENTINELS: Check = Check::new(
    "sentinels",
    "with one Sentinel down, the others have no majority for a failover",
    "run three Sentinels on separate machines",
);
const LISTED: Check = Check::new(
    "listed sentinels",
    "a holder that is cut off with the primary and the listed Sentinels keeps running",
    "list all Sentinels in the URL",
);
pub(super) const PARTITION: Check = Check::new(
    "partition",
    "a holder that is cut off with the primary keeps running beside its successor",
    "grant the user +wait",
);
const GRACE: Check = Check::new(
    "grace period",
    "holders cannot restore the locks that a crash or a failover loses",
    "grant the user all keys of the prefix, and remove grace=0 from the URL",
);
const RUN_ID: Check = Check::new(
    "grace period",
    "a crash can repeat a job, and a failover that keeps the scripts can lose locks",
    "grant the user +info; if the service hides the run_id, use fences and idempotent jobs",
);
pub(super) const GROUP: Check = Check::new(
    "sentinel group",
    "clients that follow different primaries do not exclude each other",
    "list the Sentinels of one primary; if a failover is in progress, run doctor again",
);
const FAILOVER_TIMEOUT: Check = Check::new(
    "failover timeout",
    "if a promotion hangs, nothing is acquired or renewed until the Sentinels abort it",
    "set failover-timeout to at most a third of the shortest TTL, or use longer TTLs",
);
const FAILURE_DETECTION: Check = Check::new(
    "failure detection",
    "if a primary crashes, locks can expire before a replica takes over",
    "lower down-after-milliseconds or cluster-node-timeout, or use longer TTLs",
);
pub(super) const SLOTS: Check = Check::new(
    "slots",
    "locks in a slot without a primary cannot be acquired",
    "assign the slots with `redis-cli --cluster fix`",
);
pub(super) const SHARD: Check = Check::new(
    "shard",
    "locks in the slots of an unavailable shard cannot be acquired or renewed",
    "restart its primary, or promote a replica with CLUSTER FAILOVER FORCE",
);
pub(super) const REPLICA_CLOCK: Check = Check::new(
    "replica clock",
    "after a failover to a server whose clock is ahead, leases expire early: two holders",
    "synchronize the clocks of primary and replicas to within 1% of the shortest TTL",
);
const CLOCK: Check = Check::new(
    "clock",
    "fencing tokens may decrease after data loss, and a clock step expires leases early",
    "synchronize the server's clock and this machine's with NTP",
);
pub(super) const RIGHTS: Check = Check::new(
    "rights",
    "waiters are not notified, and poll every 100 ms",
    "enable and grant PUBLISH, SUBSCRIBE and PUBSUB on the channels of the prefix",
);
pub(super) const ROLE: Check = Check::new(
    "role",
    "a replica is noticed only at the first write, and a Redlock node's replicas are not noticed",
    "allow ROLE or INFO replication, or check the topology by other means",
);
const VERSION: Check = Check::new(
    "version",
    "old servers lack commands that locks need",
    "use Redis 6.2 or Valkey 7.2, or later ones",
);

/// Of a server that refuses INFO, or leaves a part of it out.
const NOT_TOLD: &str = "INFO is denied or omits this";

/// By how much the server's clock and this machine's may differ.
const CLOCKS_APART: u64 = 5000;

/// Whether the server throws locks away, by what INFO memory says.
pub(super) fn eviction(info: &str) -> Finding {
    let Some(policy) = field(info, "maxmemory_policy") else {
        return EVICTION.unknown(NOT_TOLD);
    };
    let limit = field(info, "maxmemory").unwrap_or("0");
    let evicts = limit != "0" && policy != "noeviction";
    let seen = match limit {
        "0" => format!("maxmemory-policy {policy}, and no maxmemory"),
        limit => format!("maxmemory-policy {policy}, maxmemory {limit}"),
    };
    EVICTION.found(verdict(evicts, Verdict::Danger), seen)
}

pub(super) fn persistence(info: &str, fsync: &Value) -> Vec<Finding> {
    match field(info, "aof_enabled") {
        None => vec![PERSISTENCE.unknown(NOT_TOLD)],
        Some("0") => vec![PERSISTENCE.risk("appendonly no")],
        Some(_) => vec![PERSISTENCE.good("appendonly yes"), how_synced(fsync)],
    }
}

/// Whether locks survive a crash.
pub(super) fn grace(length: Duration, protection: Protection) -> Finding {
    match protection {
        _ if length.is_zero() => GRACE.risk("the URL turns it off"),
        Protection::NoEpoch => GRACE.risk("none: the server refuses the epoch key"),
        Protection::NoCache => GRACE
            .risk("a new client gets none on an emptied server, which refuses SCRIPT EXISTS")
            .with_fix("grant the user +script|exists and +script|load"),
        Protection::NoRunId => RUN_ID.risk(format!("{length:?}, but the server tells no run_id")),
        Protection::Full => GRACE.good(format!("{length:?} after a restart or a failover")),
    }
}

pub(super) fn listed_sentinels(listed: usize, watchers: usize) -> Finding {
    let seen = format!(
        "the URL lists {listed} of {} Sentinels",
        watchers.max(listed)
    );
    LISTED.found(verdict(listed < watchers, Verdict::Risk), seen)
}

/// Whether waiters can be told, or which rights that takes are `missing`.
pub(super) fn rights(missing: &[&str]) -> Finding {
    match missing {
        [] => RIGHTS.good("all required permissions"),
        _ => RIGHTS.risk(format!("denied or missing: {}", missing.join(", "))),
    }
}

/// Whether the clocks agree, here and at the server, in milliseconds.
pub(super) fn clock(here: u64, server: u64) -> Finding {
    let off = here.abs_diff(server);
    let seen = match off {
        0..1000 => "the server's clock and this machine's agree within a second".into(),
        _ => {
            let off = Duration::from_secs(off / 1000);
            format!("the server's clock and this machine's differ by {off:?}")
        }
    };
    CLOCK.found(verdict(is_apart(here, server), Verdict::Risk), seen)
}

/// Judges the skew between a replica and its primary by the drift allowance of the default TTL.
pub(super) fn replica_clock(skew: Duration) -> Finding {
    let shortest = skew * 100;
    let seen = match skew {
        Duration::ZERO => "no measurable skew".into(),
        _ => {
            let [skew, shortest] = [skew, shortest].map(rounded);
            format!("{skew:?} off the primary's: unsafe for TTLs below {shortest:?}")
        }
    };
    REPLICA_CLOCK.found(verdict(shortest > Ttl::DEFAULT.get(), Verdict::Risk), seen)
}

/// Whether two clocks differ by more than is harmless, in milliseconds.
pub(super) const fn is_apart(here: u64, server: u64) -> bool {
    here.abs_diff(server) > CLOCKS_APART
}

pub(super) fn version(info: &str) -> Finding {
    let name = |field_name| field(info, field_name);
    match (name("valkey_version"), name("redis_version")) {
        (Some(version), _) => VERSION.good(format!("Valkey {version}")),
        (_, Some(version)) => VERSION.good(format!("Redis {version}")),
        _ => VERSION.unknown(NOT_TOLD),
    }
}

pub(super) fn disk(info: &str) -> Finding {
    let fields = ["aof_last_write_status", "rdb_last_bgsave_status"];
    let failed = fields
        .iter()
        .find(|name| field(info, name).is_some_and(|status| status != "ok"));
    match failed {
        _ if info.is_empty() => DISK.unknown(NOT_TOLD),
        Some(name) => DISK.danger(format!("{name} is err")),
        None => DISK.good("the last write succeeded"),
    }
}

pub(super) fn memory(info: &str) -> Finding {
    let number = |name| field(info, name)?.parse::<u64>().ok();
    match (number("used_memory"), number("maxmemory")) {
        (Some(used), Some(limit)) if limit > 0 => {
            let percent = used.saturating_mul(100) / limit;
            let seen = format!("{percent} % of maxmemory are in use");
            MEMORY.found(verdict(percent > 90, Verdict::Risk), seen)
        }
        (None, _) => MEMORY.unknown(NOT_TOLD),
        _ => MEMORY.good("no maxmemory"),
    }
}

fn how_synced(reply: &Value) -> Finding {
    match entry(reply, "appendfsync") {
        Some("no") => FSYNC.risk("appendfsync no"),
        Some(how) => FSYNC.good(format!("appendfsync {how}")),
        None => FSYNC.unknown("CONFIG GET appendfsync is denied"),
    }
}

pub(super) fn sentinels(count: usize) -> Finding {
    SENTINELS.found(verdict(count < 3, Verdict::Risk), count.to_string())
}

pub(super) fn failover_timeout(timeout: Duration) -> Finding {
    outage(&FAILOVER_TIMEOUT, &format!("{timeout:?}"), timeout)
}

pub(super) fn down_after(timeout: Duration) -> Finding {
    let seen = format!("down-after-milliseconds is {timeout:?}");
    outage(&FAILURE_DETECTION, &seen, timeout)
}

/// Judges the reply to `CONFIG GET cluster-node-timeout`.
pub(super) fn node_timeout(reply: &Value) -> Finding {
    let Some(Ok(millis)) = entry(reply, "cluster-node-timeout").map(str::parse) else {
        return FAILURE_DETECTION.unknown("CONFIG GET cluster-node-timeout is denied");
    };
    let timeout = Duration::from_millis(millis);
    let seen = format!("cluster-node-timeout is {timeout:?}");
    // The timeout counts from a ping, which is sent up to half of it after the crash.
    outage(&FAILURE_DETECTION, &seen, timeout * 3 / 2)
}

/// Judges an outage by the default TTL. Of the two thirds that are left when a renewal is due,
/// reconnecting and stopping the command of `run` take a part.
fn outage(check: &Check, seen: &str, length: Duration) -> Finding {
    let shortest = length * 3;
    let seen = format!("{seen}: locks with a TTL below {shortest:?} can be lost");
    let is_risk = shortest > Topology::FAILOVER_TTL;
    check.found(verdict(is_risk, Verdict::Risk), seen)
}

pub(super) fn replicas(info: &str, policy: Replicas) -> Finding {
    if field(info, "upstash_version").is_some() {
        let finding = REPLICAS.risk("Upstash replicates with eventual consistency");
        return finding.with_fix("check fencing tokens, or use another store");
    }
    let Some(Ok(count)) = field(info, "connected_slaves").map(str::parse::<u32>) else {
        return REPLICAS.unknown(NOT_TOLD);
    };
    let require_all = format!(
        "add ?replicas=require:{count} to the URL of every client; locks then expire while a \
         replica is down"
    );
    let risk = |seen: String| REPLICAS.risk(seen).with_fix(require_all);
    match policy {
        Replicas::Require(wanted) if count < wanted => REPLICAS
            .danger(format!(
                "{count} connected and {wanted} required: nothing can be acquired"
            ))
            .with_fix("start more replicas, or require fewer"),
        Replicas::Require(wanted) if count > wanted => risk(format!(
            "{count}, of which {wanted} must acknowledge: a failover can promote another"
        )),
        Replicas::Require(wanted) => REPLICAS.good(format!(
            "{count}; acquisitions and renewals wait for {wanted}"
        )),
        _ if count == 0 => REPLICAS.good("none"),
        // Reported only where min-replicas-to-write is set.
        _ if field(info, "min_slaves_good_slaves").is_some() => risk(format!(
            "{count}; min-replicas-to-write only bounds their lag"
        )),
        _ => risk(format!("{count}, with asynchronous replication")),
    }
}

pub(super) const fn verdict(is_bad: bool, how_bad: Verdict) -> Verdict {
    if is_bad { how_bad } else { Verdict::Good }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_may_lose_locks_is_recognised() {
        let found = |limit, policy| {
            let info = format!("# Memory\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n");
            eviction(&info).verdict
        };
        assert_eq!(found(100, "volatile-lru"), Verdict::Danger);
        assert_eq!(found(100, "noeviction"), Verdict::Good);
        assert_eq!(found(0, "volatile-lru"), Verdict::Good);
        assert_eq!(eviction("").verdict, Verdict::Unknown);
    }

    #[test]
    fn clocks_may_differ_a_little() {
        assert_eq!(clock(10_000, 14_000).verdict, Verdict::Good);
        assert_eq!(clock(20_000, 14_000).verdict, Verdict::Risk);
    }
}
