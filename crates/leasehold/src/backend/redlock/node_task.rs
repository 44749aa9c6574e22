//! The task that owns one node's connection: it does the handshakes, and sends pending releases.
//!
//! It pauses while the client is idle. But the exclusion of a restarted node begins when a client
//! first checks it. So a lost connection resumes the tasks too, or two restarts in one idle gap
//! would leave the next call no majority.

use std::{future::pending, mem, slice, sync::Arc, time::Duration};

use leasehold_core::{Instant, backoff::jittered, quorum::trust, validity::Drift};

use super::{
    nodes::{Member, Nodes},
    state::{Connection, Handshake},
    voter::{self, Exclusion},
};
use crate::backend::{
    Failure,
    common::clients::activity::{Activity, InUse},
    node::{Notify, Session, Unmarked},
};

/// How often the handshake is repeated, to check the node's clock.
const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(10);

/// How often pending releases are retried on one connection.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a node has refused a connection or a handshake.
const REFUSAL_BACKOFF: Duration = Duration::from_millis(500);

/// The shortest sleep that a timer keeps to.
pub(super) const TIMER: Duration = Duration::from_millis(2);

/// How often pending clean-up is checked for. Below the shortest idle timeout.
const CLEANUP_CHECK: Duration = Duration::from_millis(500);

/// The shortest and the longest pause before an idle client looks for a node that it has lost.
const SEARCH_PAUSES: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));

/// The task of the node with the index `at`.
pub(super) struct NodeTask {
    pub(super) nodes: Arc<Nodes>,
    pub(super) at: usize,
}

impl NodeTask {
    /// Never returns. After an idle time the node is excluded until its next handshake, because its
    /// clock or its process may have changed.
    pub(super) async fn run(&self, on_connected: impl Fn() + Send + Sync) {
        let activity = &self.nodes.activities[self.at];
        let mut pause = SEARCH_PAUSES.0;
        loop {
            tokio::select! { biased;
                () = activity.until_idle() => {}
                () = self.stay_connected(&on_connected) => {}
                () = self.stay_active_for_cleanup() => {}
            }
            let handshake = self.member().state().connection.handshake().cloned();
            self.set(Connection::Idle);
            let search = async {
                if let Some(handshake) = handshake.filter(|it| it.votes_from.is_some()) {
                    pause = SEARCH_PAUSES.0;
                    handshake.session.ended().await;
                }
                let delay = jittered(pause, self.nodes.settings.random.bits());
                pause = (pause * 2).min(SEARCH_PAUSES.1);
                self.sleep(delay).await;
                // All of them, because its clock is compared with the others'.
                self.nodes.activities.iter().for_each(Activity::wake);
                pending().await
            };
            tokio::select! { biased; () = activity.until_active() => {} () = search => {} }
        }
    }

    /// Excludes the node for good, after [`run`](Self::run) has panicked.
    pub(super) fn abandon(&self) {
        self.set(Connection::Unavailable(Failure::panicked()));
    }

    async fn stay_connected(&self, on_connected: impl Fn() + Send + Sync) {
        loop {
            let calls = self.nodes.activities[self.at].clients().calls();
            match self.member().node.session().await {
                Ok(session) => {
                    tokio::select! { biased;
                        () = session.ended() => {}
                        () = self.maintain(&session, &on_connected) => {}
                    }
                    self.set(Connection::Connecting);
                }
                Err(failure) if failure.is_transient() => {
                    self.set(Connection::Unavailable(failure));
                    self.sleep(TIMER).await;
                }
                Err(failure) => {
                    self.set(Connection::Refused(calls, failure));
                    self.sleep(REFUSAL_BACKOFF).await;
                }
            }
        }
    }

    /// Repeats the handshake periodically, and sends pending releases in between.
    async fn maintain(&self, session: &Arc<dyn Session>, on_connected: impl Fn() + Send + Sync) {
        let mut is_new = true;
        self.nodes.leases.doubt(self.at);
        loop {
            if let Err(failure) = self.check_and_mark(session).await {
                self.set(Connection::Unavailable(failure));
                self.sleep(REFUSAL_BACKOFF).await;
                continue;
            }
            if mem::take(&mut is_new) {
                on_connected();
            }
            // A node that stalls misses releases, and may resume on the same connection.
            let next = self.now().after(HANDSHAKE_INTERVAL);
            while self.now() < next {
                self.send_pending_releases(&**session).await;
                self.sleep(RELEASE_INTERVAL.min(next - self.now())).await;
            }
        }
    }

    /// A missing restart marker is written only once the node's clock is right, because the marker
    /// is a time on that clock.
    async fn check_and_mark(&self, session: &Arc<dyn Session>) -> Result<(), Failure> {
        if self.handshake(session, Unmarked::Look).await? {
            return Ok(());
        }
        let is_clock_right = || {
            let offsets = voter::clock_offsets(&self.nodes.connections());
            trust::is_clock_right(self.nodes.size, &offsets, self.at)
        };
        tokio::select! { biased;
            () = self.nodes.until(is_clock_right) => {
                self.handshake(session, Unmarked::FromNow).await.map(drop)
            }
            () = self.sleep(HANDSHAKE_INTERVAL) => Ok(()),
        }
    }

    /// Measures the node's clock, and returns whether it has a restart marker.
    async fn handshake(
        &self,
        session: &Arc<dyn Session>,
        unmarked: Unmarked,
    ) -> Result<bool, Failure> {
        let sent = self.now();
        let mark = self.nodes.read_mark(&**session, unmarked).await?;
        let round_trip = self.now() - sent;
        let midpoint = sent.after(round_trip / 2);
        let offset = i128::from(mark.now) - i128::from(midpoint.as_nanos() / 1000);
        let wait = trust::wait(self.nodes.settings.max_ttl, Drift::DEFAULT);
        let votes_from = mark
            .complete_for
            .map(|span| self.now().after(wait.saturating_sub(span)));
        if let Some(config) = mark.other_config {
            self.nodes.compare_config(config);
        }
        self.set(Connection::Ready(Handshake {
            session: Arc::clone(session),
            clock_offset: i64::try_from(offset).unwrap_or(i64::MAX),
            round_trip,
            votes_from,
        }));
        Ok(votes_from.is_some())
    }

    async fn send_pending_releases(&self, session: &dyn Session) {
        let next = || self.member().state().next_release(self.now());
        while let Some(release) = next() {
            if session
                .release(&release.name, &release.owner, Notify::All)
                .await
                .is_err()
            {
                return;
            }
            self.member().state().confirm_release(&release.owner);
        }
    }

    /// A missed release must be retried, and a late reply keeps its socket open.
    async fn stay_active_for_cleanup(&self) {
        let activity = slice::from_ref(&self.nodes.activities[self.at]);
        let has_late_replies = |it: &Member| it.state().has_late_replies();
        loop {
            let is_pending = self.nodes.members.iter().any(has_late_replies)
                || self.member().state().next_release(self.now()).is_some();
            let _in_use = is_pending.then(|| InUse::new(activity));
            self.sleep(CLEANUP_CHECK).await;
        }
    }

    fn set(&self, connection: Connection) {
        let member = self.member();
        member.state().connection = connection;
        // Connecting reports no error if the other nodes were enough.
        let exclusion = self.nodes.voters().swap_remove(self.at).err();
        let permanent = exclusion.filter(Exclusion::is_permanent);
        let was_reported = mem::replace(&mut member.state().is_reported, permanent.is_some());
        if let Some(cause) = permanent.filter(|_| !was_reported) {
            tracing::warn!(node = member.address, %cause, "a listed node cannot join the quorum");
        }
        self.nodes.changed.notify_waiters();
    }

    fn member(&self) -> &Member {
        &self.nodes.members[self.at]
    }

    fn now(&self) -> Instant {
        self.nodes.settings.clock.now()
    }

    async fn sleep(&self, span: Duration) {
        let clock = &self.nodes.settings.clock;
        clock.sleep_until(clock.now().after(span)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex, Weak,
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
            BoxFuture, ClientHandle, Demand,
            node::{Node, NodeEvent, NodeRuntime},
            redlock::Settings,
        },
        clock::Clock,
    };

    /// Counts the attempts to connect, each of which fails after a second.
    #[derive(Debug, Default)]
    struct Down(AtomicU32);

    impl Node for Down {
        fn runtime(&self) -> NodeRuntime {
            NodeRuntime::default()
        }

        fn address(&self) -> String {
            "down".into()
        }

        fn events(&self) -> mpsc::Receiver<NodeEvent> {
            mpsc::channel(1).1
        }

        fn session(&self) -> BoxFuture<'_, Result<Arc<dyn Session>, Failure>> {
            self.0.fetch_add(1, Relaxed);
            Box::pin(async {
                sleep(Duration::from_secs(1)).await;
                Err(Failure::unavailable("refused"))
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_client_backs_off_from_a_node_that_stays_down() {
        let node = Arc::new(Down::default());
        let mut settings = Settings::new();
        settings.clock = Clock::virtual_time();
        let nodes = Nodes::new(
            vec![Arc::<Down>::clone(&node)],
            Size::new(1).unwrap(),
            settings,
        );
        let dropped = ClientHandle::new(ClientId::new(1));
        dropped.report_from(Weak::<Mutex<Demand>>::new());
        nodes.activities[0].add_client(dropped);
        let task = NodeTask {
            nodes: Arc::new(nodes),
            at: 0,
        };
        timeout(Duration::from_secs(3600), task.run(|| ()))
            .await
            .unwrap_err();
        let attempts = node.0.load(Relaxed);
        assert!((200..500).contains(&attempts), "{attempts}");
    }
}
