//! Pauses the nodes' tasks while the client is idle, and makes a call wait until they have resumed.

use std::{slice, time::Duration};

use super::{
    member::{Member, Standing},
    nodes::Nodes,
};
use crate::backend::common::activity::InUse;

/// How often pending clean-up is checked for. Below the shortest idle timeout.
const CLEANUP_CHECK: Duration = Duration::from_millis(500);

/// How long a call waits for the other nodes once a majority is back. A lock is safer on all.
const GRACE: Duration = Duration::from_millis(10);

impl Nodes {
    /// [`attend`](Self::attend) while the client is active. After a pause the node has no vote until
    /// it is greeted again, because its clock or its process may have changed.
    pub(super) async fn attend_while_active(&self, at: usize, back: impl Fn() + Send + Sync) {
        let activity = &self.activities[at];
        loop {
            tokio::select! { biased;
                () = activity.until_idle() => {}
                () = self.attend(at, &back) => {}
                () = self.stay_active_for_cleanup(at) => {}
            }
            self.set(at, Standing::Resting);
            activity.until_active().await;
        }
    }

    /// A missed release must be repeated, and a reply that nobody has read keeps its socket open.
    async fn stay_active_for_cleanup(&self, at: usize) {
        let (clock, activity) = (&self.settings.clock, slice::from_ref(&self.activities[at]));
        loop {
            self.rest.look();
            let is_pending = !self.rest.is_empty() || self.members[at].has_debts(clock.now());
            let _in_use = is_pending.then(|| InUse::new(activity));
            clock.sleep_until(clock.now().after(CLEANUP_CHECK)).await;
        }
    }

    /// Waits up to `limit` for nodes that are resting, or have not been tried since they refused an
    /// earlier call, unless the others are a majority.
    pub(super) async fn resume(&self, limit: Duration) {
        let calls = self.activities[0].calls();
        let is_current = |calls| !self.members.iter().any(|it: &Member| it.is_outdated(calls));
        if is_current(calls) {
            return;
        }
        let has_majority = || self.seats().iter().flatten().count() >= self.size.majority();
        let clock = &self.settings.clock;
        let resumed = async {
            self.until(|| is_current(calls) || has_majority()).await;
            clock.within(GRACE, self.until(|| is_current(0))).await;
        };
        // On the heap: each request would carry room for it.
        Box::pin(clock.within(limit, resumed)).await;
    }
}
