//! Decides when a connection is replaced.
//!
//! No timeout can tell a dead connection from a slow server: both are silent. So a stalled connection stays in use while a probe connects
//! anew. A slow server answers the older request first, and a dead connection loses the race.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use leasehold_core::Instant;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
};

use crate::{
    backend::{Failure, hedge, latency::Latency},
    clock::Clock,
};

/// The silence after which a connection is probed. It fails no request, so it can be fixed.
pub(crate) const THRESHOLD: Duration = Duration::from_millis(700);

/// Silence is counted in ticks, so requests read no clock and a paused process starts no probe.
const TICK: Duration = Duration::from_millis(100);

/// The silence that is normal for a server with this `latency`. A probe within it only adds load.
pub(crate) fn normal_silence(latency: Duration) -> Duration {
    (latency * 2).min(THRESHOLD * 4)
}

/// The connection that replaces a silent one, unless the caller's reply arrives first. A failed
/// `probe` is repeated for as long as the caller waits. A probe hedges its own attempts, so that no
/// connect timeout delays the recovery from an outage.
pub(crate) async fn replacement<T: Send, F: Future<Output = Option<T>> + Send>(
    clock: &Clock,
    probe: impl Fn() -> F + Send,
) -> T {
    loop {
        if let Some(found) = Box::pin(probe()).await {
            return found;
        }
        clock.sleep_until(clock.now().after(THRESHOLD)).await;
    }
}

/// The first of `count` hosts at which `attempt` succeeds, or `None` if all fail. Silent hosts are
/// tried again, because each may be a load balancer.
pub(crate) async fn race<T: Send, E: Send, F: Future<Output = Result<T, E>> + Send>(
    clock: &Clock,
    stagger: Duration,
    count: usize,
    attempt: impl Fn(usize) -> F + Send + Sync,
) -> Option<T> {
    let round = || async {
        let found = hedge::staggered(clock, stagger, count, &attempt).await;
        found.map_err(|_| Failure::unavailable("no host responds"))
    };
    let found = hedge::backed_up(clock, Duration::ZERO, round(), round);
    found.await.ok()
}

/// Observes a connection on which every request has a response.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    /// Odd from a write until the next read.
    phase: AtomicU64,
    is_urgent: AtomicBool,
    /// In milliseconds, how long a request was pending whose silence may have gone unseen.
    overlapped: AtomicU64,
    written: Notify,
}

/// A stream that reports to a [`StallDetector`].
pub(crate) struct Observed<S>(S, Arc<StallDetector>);

impl StallDetector {
    pub(crate) fn observe<S>(self: &Arc<Self>, stream: S) -> Observed<S> {
        Observed(stream, Arc::clone(self))
    }

    /// A number that changes whenever the connection is used.
    #[cfg(feature = "redis")]
    pub(crate) fn traffic(&self) -> u64 {
        self.phase.load(Relaxed)
    }

    /// Probes sooner until the next response, for a lease that cannot spare the threshold.
    pub(crate) fn hurry(&self) {
        self.is_urgent.store(true, Relaxed);
    }

    /// Times the `reply` to a request whose caller may go on without it. The reply then cuts the
    /// next request's silence short, so a slow server would look fast.
    #[cfg_attr(not(feature = "redis"), allow(dead_code))]
    pub(crate) async fn time<T>(&self, clock: &Clock, reply: impl Future<Output = T>) -> T {
        let (mut reply, sent) = (pin!(reply), clock.now());
        // At every poll, because the caller may drop it before it is ready.
        let timed = poll_fn(|context| {
            let poll = reply.as_mut().poll(context);
            let span = clock.now() - sent;
            if span >= THRESHOLD {
                let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
                self.overlapped.store(millis, Relaxed);
            }
            poll
        });
        timed.await
    }

    /// The result of the first `probe` that succeeds while the connection stays silent.
    pub(crate) async fn overtaken<T: Send, F: Future<Output = Option<T>> + Send>(
        &self,
        clock: &Clock,
        probe: impl Fn() -> F + Send + Sync,
    ) -> T {
        let sleep = |span: Duration| clock.sleep_until(clock.now().after(span));
        let mut silences = Silences::default();
        loop {
            self.written.notified().await;
            let (phase, began) = (self.phase.load(Relaxed), clock.now());
            if let millis @ 1.. = self.overlapped.swap(0, Relaxed) {
                silences.record(began.before(Duration::from_millis(millis)), began);
            }
            let latency = silences.expected(began);
            let is_silent = || phase % 2 == 1 && self.phase.load(Relaxed) == phase;
            let answered = async {
                sleep(TICK).await;
                while is_silent() {
                    sleep(TICK).await;
                }
            };
            let probed = async {
                let mut silence = Duration::ZERO;
                while silence < self.threshold(latency) {
                    sleep(TICK).await;
                    silence += TICK;
                }
                replacement(clock, &probe).await
            };
            tokio::select! { biased;
                () = answered => {}
                found = probed => if is_silent() {
                    return found;
                },
            }
            silences.record(began, clock.now());
        }
    }

    /// A server that was slow lately is probed later.
    fn threshold(&self, latency: Duration) -> Duration {
        if self.is_urgent.load(Relaxed) {
            return THRESHOLD / 3;
        }
        THRESHOLD.max(normal_silence(latency))
    }
}

/// How long a connection's recent silences were. The reply to an earlier request cuts a silence
/// short, so a short one must not end a series of long ones.
#[derive(Default)]
struct Silences {
    last: Duration,
    long: Latency,
}

impl Silences {
    fn expected(&self, now: Instant) -> Duration {
        match self.is_in_series(now) {
            true => self.last.max(self.long.smoothed()),
            false => self.last,
        }
    }

    fn record(&mut self, began: Instant, ended: Instant) {
        self.last = ended - began;
        if self.last >= THRESHOLD {
            if !self.is_in_series(began) {
                self.long = Latency::default();
            }
            self.long.record(began, ended);
        }
    }

    fn is_in_series(&self, now: Instant) -> bool {
        now - self.long.replied_at() < THRESHOLD * 4
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.0).poll_read(context, buffer);
        if buffer.filled().len() > before && self.1.phase.load(Relaxed) % 2 == 1 {
            self.1.phase.fetch_add(1, Relaxed);
            self.1.is_urgent.store(false, Relaxed);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.1.phase.fetch_or(1, Relaxed) & 1 == 0 {
            self.1.written.notify_one();
        }
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Sends a request for each latency, in milliseconds. Returns how many probes began, and
    /// whether one overtook the connection.
    async fn run(latencies: &[u64], probe_latency: u64) -> (u64, bool) {
        let (clock, detector) = (Clock::virtual_time(), Arc::<StallDetector>::default());
        let sleep = |millis| clock.sleep_until(clock.now().after(Duration::from_millis(millis)));
        let ((client, mut server), probes) = (duplex(64), AtomicU64::new(0));
        let mut client = detector.observe(client);
        let requests = async {
            for latency in latencies {
                client.write_u8(0).await.unwrap();
                sleep(*latency).await;
                server.write_u8(0).await.unwrap();
                client.read_u8().await.unwrap();
                sleep(60_000).await;
            }
        };
        let probe = || async {
            probes.fetch_add(1, Relaxed);
            sleep(probe_latency).await;
            Some(())
        };
        let is_overtaken = tokio::select! { biased;
            () = requests => false,
            () = detector.overtaken(&clock, probe) => true,
        };
        (probes.load(Relaxed), is_overtaken)
    }

    #[test]
    fn only_a_recent_series_of_long_silences_outlasts_a_short_one() {
        let expected = |samples: &[u64], idle| {
            let (mut silences, mut now) = (Silences::default(), Instant::ORIGIN);
            for &millis in samples {
                let began = now;
                now = now.after(Duration::from_millis(millis));
                silences.record(began, now);
            }
            silences
                .expected(now.after(Duration::from_secs(idle)))
                .as_millis()
        };
        assert_eq!(expected(&[2000, 100], 0), 100, "one stall");
        assert_eq!(expected(&[2000, 2000, 100], 2), 2000, "steadily slow");
        assert_eq!(expected(&[800, 1400, 800, 800], 0), 800, "after a spike");
        assert_eq!(expected(&[2000, 2000, 100], 3), 100, "fast again");
    }

    /// As the last node of a Redlock sees it. A round trip takes 2 s, and some replies arrive just
    /// after the next request.
    #[tokio::test(start_paused = true)]
    async fn replies_that_follow_the_next_request_show_a_slow_server_too() {
        let (clock, detector) = (Clock::virtual_time(), Arc::<StallDetector>::default());
        let sleep = |millis| clock.sleep_until(clock.now().after(Duration::from_millis(millis)));
        let ((client, mut server), probes) = (duplex(64), AtomicU64::new(0));
        let mut client = detector.observe(client);
        let requests = async {
            let mut context = Context::from_waker(std::task::Waker::noop());
            let mut open = Vec::new();
            client.write_u8(0).await.unwrap();
            for is_late in [
                false, false, true, true, true, true, false, false, true, false,
            ] {
                let reply = sleep(if is_late { 2010 } else { 1990 });
                open.push(Box::pin(detector.time(&clock, reply)));
                open.retain_mut(|it| it.as_mut().poll(&mut context).is_pending());
                for (millis, is_request) in [(1990, is_late), (10, !is_late)] {
                    sleep(millis).await;
                    if is_request {
                        open.retain_mut(|it| it.as_mut().poll(&mut context).is_pending());
                        client.write_u8(0).await.unwrap();
                    } else {
                        server.write_u8(0).await.unwrap();
                        client.read_u8().await.unwrap();
                    }
                }
            }
        };
        let probe = || async {
            probes.fetch_add(1, Relaxed);
            std::future::pending::<Option<()>>().await
        };
        tokio::select! { biased; () = requests => {} () = detector.overtaken(&clock, probe) => {} }
        assert_eq!(probes.load(Relaxed), 1, "only the first silence is unusual");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_connection_that_a_probe_overtakes_is_dead() {
        assert_eq!(run(&[0, 1, 600], 1).await, (0, false), "fast or idle");
        assert_eq!(run(&[1, 1000], 1).await, (1, true), "dead");
        assert_eq!(run(&[2000; 5], 2000).await, (1, false), "slow");
        assert_eq!(run(&[1010], 320).await, (1, false), "within one tick");
        assert_eq!(run(&[1500, 1, 2500], 1000).await, (2, true), "fast again");
    }
}
