//! Pauses the nodes' tasks while the client is idle, and makes a call wait until they have resumed.
//!
//! The exclusion of a restarted node begins when a client first greets it. So a lost connection
//! resumes the tasks too, or two restarts in one idle gap would leave the next call no majority.

use std::{future::pending, slice, time::Duration};

use leasehold_core::backoff::jittered;

use super::{
    member::{Member, Standing},
    nodes::Nodes,
};
use crate::backend::{Activity, common::activity::InUse};

/// How often pending clean-up is checked for. Below the shortest idle timeout.
const CLEANUP_CHECK: Duration = Duration::from_millis(500);

/// The shortest and the longest pause before an idle client looks for a node that it has lost.
const SEARCH_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));

/// How long a call waits for the other nodes once a majority is back. A lock is safer on all.
const GRACE: Duration = Duration::from_millis(10);

impl Nodes {
    /// [`attend`](Self::attend) while the client is active. After a pause the node has no vote until
    /// it is greeted again, because its clock or its process may have changed.
    pub(super) async fn attend_while_active(&self, at: usize, back: impl Fn() + Send + Sync) {
        let (activity, clock) = (&self.activities[at], &self.settings.clock);
        let mut pause = SEARCH_PAUSES.0;
        loop {
            tokio::select! { biased;
                () = activity.until_idle() => {}
                () = self.attend(at, &back) => {}
                () = self.stay_active_for_cleanup(at) => {}
            }
            let greeted = match self.members[at].standing() {
                Standing::Here(met) => Some(met),
                _ => None,
            };
            self.set(at, Standing::Resting);
            let search = async {
                if let Some(met) = greeted.filter(|it| it.votes_from.is_some()) {
                    pause = SEARCH_PAUSES.0;
                    met.session.ended().await;
                }
                let due = clock
                    .now()
                    .after(jittered(pause, self.settings.random.bits()));
                pause = (pause * 2).min(SEARCH_PAUSES.1);
                clock.sleep_until(due).await;
                // All of them, because its clock is compared with the others'.
                self.activities.iter().for_each(Activity::wake);
                pending().await
            };
            tokio::select! { biased; () = activity.until_active() => {} () = search => {} }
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

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU32, Ordering::Relaxed},
    };

    use leasehold_core::{ClientId, quorum::Size};
    use tokio::{
        sync::mpsc,
        time::{sleep, timeout},
    };

    use super::*;
    use crate::{
        backend::{
            Failure,
            common::activity::Demand,
            node::{News, Node, Reply, Session},
            redlock::Settings,
        },
        clock::Clock,
    };

    /// Counts the attempts to connect, each of which fails after a second.
    #[derive(Debug, Default)]
    struct Down(AtomicU32);

    impl Node for Down {
        fn address(&self) -> String {
            "down".into()
        }

        fn news(&self) -> mpsc::Receiver<News> {
            mpsc::channel(1).1
        }

        fn session(&self) -> Reply<'_, Result<Arc<dyn Session>, Failure>> {
            self.0.fetch_add(1, Relaxed);
            Box::pin(async {
                sleep(Duration::from_secs(1)).await;
                Err(Failure::unavailable("refused"))
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_client_backs_off_from_a_node_that_stays_down() {
        let (node, mut settings) = (Arc::new(Down::default()), Settings::new());
        settings.clock = Clock::virtual_time();
        let nodes = Nodes::new(
            vec![Arc::<Down>::clone(&node)],
            Size::new(1).unwrap(),
            settings,
        );
        nodes.activities[0].report_from(&ClientId::new(1), Weak::<Mutex<Demand>>::new());
        let attended = nodes.attend_while_active(0, || ());
        timeout(Duration::from_secs(3600), attended)
            .await
            .unwrap_err();
        let attempts = node.0.load(Relaxed);
        assert!((200..500).contains(&attempts), "{attempts}");
    }
}
