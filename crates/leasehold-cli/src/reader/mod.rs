//! What `watch` and `serve` show: all locks, looked at again and again, and what changed between
//! two looks.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures_util::StreamExt;
use leasehold::{Client, Error, JobPause, JobRecord, Overview, Status, backend::Failure};
use tokio::sync::mpsc;

pub(crate) use self::changes::{Change, What};
use self::changes::{Seen, compare};
use crate::{
    concurrent::in_order,
    duration,
    time::{CLOCK, Instant},
};

mod changes;

/// The store is left alone for so many times as long as a look took: with very many locks a look
/// is work for the server.
const REST: u32 = 4;

/// How much longer than twice the last one a poll may take before the data counts as stale: if a
/// lease in it has run out, and in any case.
const OVERDUE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));

/// The data counts as stale if its [`REST`] puts the next poll off by more than this.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Looks at all locks whose names begin with a prefix.
pub(crate) struct Reader {
    client: Client,
    prefix: String,
    next: Instant,
    /// How long the last successful poll took.
    last_took: Duration,
    last: BTreeMap<String, Seen>,
    is_first: bool,
}

/// What one look showed.
#[derive(Debug)]
pub(crate) struct Look {
    /// When it began: what is left of a lease counts from then.
    pub(crate) at: Instant,
    /// How long it took: by so much what is left may be off.
    pub(crate) took: Duration,
    /// Why it is stale although the store is available: polls are so expensive that they are rare.
    pub(crate) slow: Option<String>,
    /// All that is held or waited for, by name.
    pub(crate) locks: Vec<Status>,
    /// The job records, by name.
    pub(crate) jobs: Vec<JobRecord>,
    /// The error, if the store denies access to them.
    #[cfg_attr(not(feature = "serve"), allow(dead_code))] // `watch` shows only locks
    pub(crate) jobs_denied: Option<Error>,
    /// The paused jobs that have no record, by name.
    #[cfg_attr(not(feature = "serve"), allow(dead_code))]
    pub(crate) paused_without_record: Vec<(String, JobPause)>,
    /// The jobs whose records are damaged, by name.
    #[cfg_attr(not(feature = "serve"), allow(dead_code))]
    pub(crate) damaged: Vec<String>,
    /// Why other jobs have none.
    #[cfg_attr(not(feature = "serve"), allow(dead_code))]
    pub(crate) absent_jobs: Vec<(String, leasehold::JobAbsence)>,
    /// What happened since the last look.
    pub(crate) changes: Vec<Change>,
}

/// A lock as it is a while after the look that showed it, if nothing happened to it.
pub(crate) fn later(lock: &Status, since: Duration) -> Status {
    let mut lock = lock.clone();
    for holder in &mut lock.holders {
        holder.remaining = holder.remaining.map(|left| left.saturating_sub(since));
        holder.held_for = holder.held_for.map(|held| held + since);
    }
    lock
}

impl Reader {
    pub(crate) fn new(client: Client, prefix: String) -> Self {
        Self {
            client: client.polling(),
            prefix,
            next: Instant::ORIGIN,
            last_took: Duration::MAX,
            last: BTreeMap::new(),
            is_first: true,
        }
    }

    /// Looks for as long as somebody wants to know, in a task of its own: whoever listens may be
    /// busy with something else meanwhile. An overdue poll is reported as an error, and goes on.
    pub(crate) fn start(mut self) -> mpsc::Receiver<Result<Look, Error>> {
        let (looks, seen) = mpsc::channel(1);
        tokio::spawn(async move {
            let (clock, mut stale_at) = (CLOCK, Instant::MAX);
            loop {
                let look = {
                    let mut look = pin!(self.look());
                    tokio::select! { biased;
                        look = &mut look => look,
                        () = clock.sleep_until(stale_at) => {
                            let overdue = Failure::unavailable("the store's reply is overdue");
                            let _ = looks.send(Err(overdue.into())).await;
                            look.await
                        }
                    }
                };
                stale_at = look.as_ref().map_or(Instant::MAX, |it| self.stale_at(it));
                if looks.send(look).await.is_err() {
                    return;
                }
            }
        });
        seen
    }

    /// From when on `look` is stale if the next poll has no reply.
    fn stale_at(&self, look: &Look) -> Instant {
        let holders = look.locks.iter().flat_map(|lock| &lock.holders);
        let shortest = holders.filter_map(|it| it.remaining).min();
        let expiry = shortest.map_or(Instant::MAX, |left| look.at.after(left));
        let expected = self.next.after(look.took * 2);
        expiry.clamp(expected.after(OVERDUE.0), expected.after(OVERDUE.1))
    }

    /// Waits until the store may be asked again, and looks.
    ///
    /// # Errors
    ///
    /// The store does not answer. The next look tells what happened since the last that succeeded.
    ///
    /// # Cancel safety
    ///
    /// Safe: the next look tells it all.
    pub(crate) async fn look(&mut self) -> Result<Look, Error> {
        let (clock, next) = (CLOCK, self.next);
        tokio::select! { biased;
            () = clock.sleep_until(next) => {}
            () = self.follow_expiring() => clock.sleep_until(next).await,
        }
        let at = CLOCK.now();
        let overview = self.client.overview(&self.prefix).await;
        let now = CLOCK.now();
        let pause = Duration::from_millis(self.client.capabilities().watch_every_ms.into());
        let took = now - at;
        // One slow poll may have met an outage, and says nothing about the store's size.
        let cost = match &overview {
            Ok(_) => took.min(std::mem::replace(&mut self.last_took, took)),
            Err(_) => took,
        };
        self.next = at.after(pause).max(now.after(cost * REST));
        let slow = (cost * (REST + 1) > pause + MAX_DELAY).then(|| {
            let [took, every] = [took, self.next - at].map(duration::show);
            format!("listing the store takes {took}, so it is polled only every {every}")
        });
        let Overview {
            locks,
            jobs,
            jobs_denied,
            incomplete,
            paused_without_record,
            damaged,
            absent_jobs,
            ..
        } = overview?;
        incomplete.map_or(Ok(()), Err)?;
        let (last, mut changes) = compare(std::mem::take(&mut self.last), &locks, &jobs, at..now);
        self.last = last;
        if std::mem::take(&mut self.is_first) {
            changes.retain(|it| !matches!(it.what, What::Finished | What::Crashed));
            changes.iter_mut().for_each(Change::was_there);
        }
        Ok(Look {
            at,
            took,
            slow,
            locks,
            jobs,
            jobs_denied,
            paused_without_record,
            damaged,
            absent_jobs,
            changes,
        })
    }

    /// Reads each lock whose lease is about to run out, until a read fails.
    async fn follow_expiring(&mut self) {
        let mut reads = Vec::new();
        for (name, seen) in &self.last {
            let due = seen.final_reads().filter(|read| read.start < self.next);
            reads.extend(due.map(|read| (read, name.clone())));
        }
        reads.sort_by_key(|(read, _)| read.start);
        let client = &self.client;
        let mut reads = in_order(reads.into_iter().map(|(read, name)| async move {
            CLOCK.sleep_until(read.start).await;
            let at = Some(CLOCK.now()).filter(|at| *at < read.end)?;
            Some((client.inspect(&name).await, at..CLOCK.now(), name))
        }));
        while let Some(read) = reads.next().await {
            match read {
                Some((Ok(lock), span, name)) if let Some(seen) = self.last.get_mut(&name) => {
                    seen.note_time_left(&lock.holders, span);
                }
                Some((Err(_), ..)) => return,
                _ => {}
            }
        }
    }
}
