//! Whether a semi-synchronous replica has acknowledged a commit.
//!
//! The server reports success in any case: also after its timeout, when it falls back to
//! asynchronous replication, and on MariaDB after a `KILL QUERY`. Only its status variables tell.

use super::server::Variables;
use crate::backend::Failure;

/// The statement whose rows this module reads.
pub(super) const STATUS: &str = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_%'";

/// The settings of a server on which it is enabled.
#[derive(Clone, Copy, Debug)]
pub(super) struct SemiSync {
    /// Whether commits wait even while no replica is connected.
    pub(super) waits_alone: bool,
}

impl SemiSync {
    pub(super) fn of(settings: &Variables) -> Option<Self> {
        let is_off = |name| settings.get(name) == Some("OFF");
        let waits_alone = !is_off("rpl_semi_sync_master_wait_no_slave")
            && !is_off("rpl_semi_sync_master_wait_no_replica");
        let is_enabled = settings.is_on("rpl_semi_sync_master_enabled");
        is_enabled.then_some(Self { waits_alone })
    }

    /// Whether commits wait for a replica, or else the server has fallen back.
    pub(super) fn is_active(self, status: &Variables) -> bool {
        let has_replica = status.number("rpl_semi_sync_master_clients") != Some(0);
        status.is_on("rpl_semi_sync_master_status") && (self.waits_alone || has_replica)
    }

    /// Fails unless a commit between the two statuses counts. The server counts unacknowledged
    /// commits of all clients together, so this can also fail for one that was acknowledged.
    pub(super) fn check(
        self,
        (before, after): (&Variables, &Variables),
        is_required: bool,
    ) -> Result<(), Failure> {
        let missed = |status: &Variables| status.number("rpl_semi_sync_master_no_tx");
        let counts = if self.is_active(after) {
            missed(before) == missed(after)
        } else {
            !is_required
        };
        counts.then_some(()).ok_or_else(|| {
            Failure::no_answer("no semi-synchronous replica has acknowledged the write")
                .with_hint("check the replicas, and do not cancel commits that wait for them")
        })
    }
}

/// The failure of a write that requires it on a server without it.
pub(super) fn disabled() -> Failure {
    Failure::unavailable("semi_sync=require is set, but the server is not semi-synchronous")
        .with_hint("set rpl_semi_sync_master_enabled, or rpl_semi_sync_source_enabled on MySQL 8")
}
