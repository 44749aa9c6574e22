//! What is known of all locks, and which of them have changed lately.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasehold::{Holder, JobAbsence, JobPause, JobRecord, Status};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::{
    gone::Gone,
    history::{History, Poll},
    jobs,
    metrics::Metrics,
    tables,
};
use crate::{
    commands::show,
    output::word,
    reader::{Change, Look, What, later},
    records::{self, State},
    time::{self, CLOCK, Instant, Wall},
};

/// By how many revisions a client may be behind. After more it gets everything anew.
const BEHIND: usize = 16;

/// By how much two answers about one lease differ at most, beside what the look took.
const JITTER: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Board {
    known: Mutex<Known>,
    /// Counts the changes. It starts at the wall clock's time, so that a revision of another process
    /// is never taken for a recent one. It changes only while `known` is locked.
    revision: watch::Sender<u64>,
    about: Map<String, Value>,
}

#[derive(Debug)]
struct Known {
    at: Instant,
    /// The same moment by the wall clock; `None` before the first successful poll.
    observed: Option<Wall>,
    took: Duration,
    /// Sorted by name.
    locks: Vec<Status>,
    jobs: Vec<JobRecord>,
    paused_without_record: Vec<(String, JobPause)>,
    damaged: Vec<String>,
    gone: Gone,
    absent_jobs: Vec<(String, JobAbsence)>,
    jobs_denied: bool,
    /// Why the store does not answer.
    trouble: Option<String>,
    /// Why the data is stale although it does.
    slow: Option<String>,
    /// The names that changed in each of the last revisions, the newest first.
    recent: VecDeque<Vec<String>>,
    history: History,
    metrics: Metrics,
}

impl Board {
    /// `about` says what is served, and is added to each list of all locks.
    pub(super) fn new(about: Map<String, Value>) -> Self {
        Self {
            known: Mutex::new(Known {
                at: CLOCK.now(),
                observed: None,
                took: Duration::ZERO,
                locks: Vec::new(),
                jobs: Vec::new(),
                paused_without_record: Vec::new(),
                damaged: Vec::new(),
                gone: Gone::default(),
                absent_jobs: Vec::new(),
                jobs_denied: false,
                trouble: Some("waiting for the first poll".into()),
                slow: None,
                recent: VecDeque::new(),
                history: History::default(),
                metrics: Metrics::default(),
            }),
            revision: watch::Sender::new(CLOCK.wall_micros()),
            about,
        }
    }

    /// Takes in what a look showed, and tells what is new.
    pub(super) fn take(&self, mut look: Look) {
        let mut known = self.known();
        let (now, wall) = (CLOCK.now(), time::wall());
        let (was_at, since) = (known.at, now - look.at);
        let jitter = JITTER + look.took.max(known.took);
        let tells_all = known.staleness().is_some() || look.slow.is_some();
        let poll = Poll {
            at: wall,
            previous: known.observed,
        };
        (known.trouble, known.slow) = (None, look.slow);
        (known.at, known.observed, known.took) = (look.at, wall.before(since), look.took);
        known.jobs_denied = look.jobs_denied.is_some();
        known.paused_without_record = look.paused_without_record;
        known.damaged = look.damaged;
        known.absent_jobs = look.absent_jobs;
        look.locks.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let old_locks = std::mem::replace(&mut known.locks, look.locks);
        let old_jobs = std::mem::replace(&mut known.jobs, look.jobs);
        known.record(&look.changes, &old_locks, poll);
        let has_changed = |lock: &&Status| {
            let [old, new] = [&old_jobs, &known.jobs].map(|jobs| records::find(jobs, &lock.name));
            let has_new_state = |it: &Holder| State::of(it, old) != State::of(it, new);
            let is_news = lock.holders.iter().any(has_new_state)
                || old.map(records::summary) != new.map(records::summary);
            let before = find(&old_locks, &lock.name).filter(|_| !is_news);
            before.is_none_or(|before| !is_same((before, was_at), (lock, look.at), jitter))
        };
        let is_gone = |lock: &&Status| find(&known.locks, &lock.name).is_none();
        let changed =
            (known.locks.iter().filter(has_changed)).chain(old_locks.iter().filter(is_gone));
        let names = Vec::from_iter(changed.map(|lock| lock.name.clone()));
        let Known { gone, jobs, .. } = &mut *known;
        gone.note(old_jobs, jobs, wall);
        if tells_all {
            self.revise_all(&mut known);
        } else if !names.is_empty() {
            known.recent.push_front(names);
            known.recent.truncate(BEHIND);
            self.revision.send_modify(|revision| *revision += 1);
        }
    }

    /// The store does not answer.
    pub(super) fn fail(&self, reason: &str) {
        let mut known = self.known();
        if known.trouble.as_deref() != Some(reason) {
            known.trouble = Some(reason.into());
            self.revise_all(&mut known);
        }
    }

    /// The current revision, and the JSON text of what has changed `since` an earlier one. Without
    /// a recent one, that is everything.
    pub(super) fn changes(&self, since: Option<u64>) -> (u64, String) {
        let known = self.known();
        let revision = *self.revision.borrow();
        let behind = since.and_then(|since| usize::try_from(revision.checked_sub(since)?).ok());
        let Some(behind) = behind.filter(|&behind| behind <= known.recent.len()) else {
            let mut all = self.about.clone();
            all.insert("all".into(), true.into());
            all.insert("revision".into(), revision.into());
            return (revision, known.listing(all.into(), &known.locks));
        };
        let names = BTreeSet::from_iter(known.recent.range(..behind).flatten());
        let current = |name: &&String| find(&known.locks, name);
        let gone = Vec::from_iter(names.iter().filter(|name| current(name).is_none()));
        let object = json!({ "revision": revision, "gone": gone });
        (
            revision,
            known.listing(object, names.iter().filter_map(current)),
        )
    }

    /// Notifies of each new revision.
    pub(super) fn revisions(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// All locks, as `leasehold list --json` has them.
    pub(super) fn locks(&self) -> String {
        let mut all = self.about.clone();
        all.insert("version".into(), 1.into());
        let known = self.known();
        known.listing(all.into(), &known.locks)
    }

    /// One lock as `leasehold status --json` has it, and what happened to it.
    pub(super) fn lock(&self, name: &str) -> Value {
        let known = self.known();
        let free = || Status::new(name.into(), Vec::new(), Vec::new());
        let lock = find(&known.locks, name).cloned().unwrap_or_else(free);
        let mut object = known.object(&lock);
        object.insert("version".into(), 1.into());
        let unrecorded = known.paused_without_record.iter().find(|it| it.0 == name);
        let recorded = || records::find(&known.jobs, name)?.pause.as_ref();
        let pause = unrecorded.map(|it| &it.1).or_else(recorded);
        object.extend(pause.map(|pause| ("pause".into(), records::pause_object(pause))));
        object.insert("history".into(), known.history.of(name).into());
        known.dated(object.into())
    }

    /// The job records, as `leasehold jobs --json` has them.
    pub(super) fn jobs(&self) -> Value {
        let known = self.known();
        known.dated(jobs::object(
            &known.jobs,
            &known.paused_without_record,
            &known.absent_jobs,
            &known.damaged,
        ))
    }

    /// The page's table of jobs. It leaves out the records that were gone by the time `dismissed`.
    pub(super) fn job_table(&self, dismissed: &str) -> Value {
        let known = self.known();
        // These times sort as strings do.
        let is_news = |at: Wall| !known.jobs_denied && at.to_string().as_str() > dismissed;
        let gone = known.gone.iter().filter(|it| is_news(it.1));
        let mut table = tables::jobs(
            &known.jobs,
            &known.paused_without_record,
            &known.absent_jobs,
            &known.damaged,
            gone,
        );
        table["denied"] = known.jobs_denied.into();
        table
    }

    /// This server has force-released `owner`, which a poll cannot tell from a release.
    pub(super) fn mark_forced(&self, name: &str, owner: &str) {
        self.known().history.mark_forced(name, owner);
    }

    /// For Prometheus.
    pub(super) fn metrics(&self) -> String {
        let known = self.known();
        let answers = known.trouble.is_none();
        let mut text = known.metrics.text(&known.locks, &known.jobs, answers);
        if answers {
            text += &jobs::metrics(
                &known.jobs,
                &known.paused_without_record,
                &known.absent_jobs,
                known.jobs_denied,
            );
        }
        text
    }

    /// Why the store does not answer, if it does not.
    pub(super) fn trouble(&self) -> Option<String> {
        self.known().trouble.clone()
    }

    /// Starts a revision in which everything has changed.
    fn revise_all(&self, known: &mut Known) {
        known.recent.clear();
        self.revision.send_modify(|revision| *revision += 1);
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    /// Why the data is stale, if it is.
    fn staleness(&self) -> Option<&str> {
        self.trouble.as_deref().or(self.slow.as_deref())
    }

    /// The JSON text of `object` with `locks`. It is written lock by lock, because a tree of values
    /// takes ten times the memory of its text.
    fn listing<'a>(&self, object: Value, locks: impl IntoIterator<Item = &'a Status>) -> String {
        let mut text = String::from(r#"{"locks":["#);
        for (index, lock) in locks.into_iter().enumerate() {
            text += if index == 0 { "" } else { "," };
            text += &Value::Object(self.object(lock)).to_string();
        }
        text + "]," + &self.dated(object).to_string()[1..]
    }

    /// Adds what `poll` has shown to the history. `old` are the locks of the poll before.
    fn record(&mut self, changes: &[Change], old: &[Status], poll: Poll) {
        for change in changes {
            self.metrics.count(change.what);
            // A waiter in a long queue is listed only once it has moved up.
            let was_unlisted = change.what == What::Waits
                && find(old, &change.name).is_some_and(|it| it.unlisted > 0);
            let mut holders = find(&self.locks, &change.name)
                .into_iter()
                .flat_map(|it| &it.holders);
            let held = holders.find(|it| it.value == change.owner);
            let for_long = held.and_then(|it| it.held_for);
            self.history.note(change, poll, for_long, was_unlisted);
        }
        for lock in &self.locks {
            let job = records::find(&self.jobs, &lock.name);
            for holder in &lock.holders {
                let run = records::run_of(holder, job);
                self.history
                    .update(&lock.name, holder, State::of(holder, job), run, poll);
            }
        }
        for job in &self.jobs {
            for run in job.last_finished.iter().chain([&job.last_run]) {
                self.history.note_outcome(&job.name, run);
            }
        }
        self.history.limit(|name| find(&self.locks, name).is_some());
    }

    /// `lock` as it is now, or as it was last seen if the data is stale.
    fn object(&self, lock: &Status) -> Map<String, Value> {
        let since = self.staleness().is_none().then(|| CLOCK.now() - self.at);
        let job = records::find(&self.jobs, &lock.name);
        let mut object = show::object(&later(lock, since.unwrap_or_default()), job);
        for (index, holder) in lock.holders.iter().enumerate() {
            let expires = holder.remaining.and_then(|it| self.observed?.after(it));
            let acquired = holder.held_for.and_then(|it| self.observed?.before(it));
            object["holders"][index]["expires_at"] = timestamp(expires);
            object["holders"][index]["acquired_at"] = timestamp(acquired);
        }
        object.insert("display_name".into(), word(&lock.name).into());
        object.insert("summary".into(), json!(show::how(&lock.holders, job)));
        object
    }

    /// Adds to `object` when it was true, and why there is nothing newer.
    fn dated(&self, mut object: Value) -> Value {
        object["observed_at"] = timestamp(self.observed);
        object["stale"] = self.staleness().is_some().into();
        object["trouble"] = json!(self.staleness());
        if self.trouble.is_none() && self.slow.is_some() {
            object["slow"] = true.into();
        }
        object
    }
}

/// The lock `name` among `locks`, which are sorted by name.
fn find<'a>(locks: &'a [Status], name: &str) -> Option<&'a Status> {
    let index = locks.binary_search_by(|it| it.name.as_str().cmp(name));
    locks.get(index.ok()?)
}

fn timestamp(wall: Option<Wall>) -> Value {
    json!(wall.map(|it| it.to_string()))
}

/// Whether a browser that knows the first look at a lock need not be told of the second. A lease
/// whose end moved by less than `jitter` was not renewed.
fn is_same(
    (old, old_at): (&Status, Instant),
    (new, new_at): (&Status, Instant),
    jitter: Duration,
) -> bool {
    let ends = |at: Instant, left: Option<Duration>| left.map(|left| at.after(left));
    let holders = old.holders.len() == new.holders.len()
        && old.holders.iter().zip(&new.holders).all(|(old, new)| {
            let (before, after) = (ends(old_at, old.remaining), ends(new_at, new.remaining));
            let moved = match (before, after) {
                (Some(before), Some(after)) => (after - before).max(before - after) > jitter,
                (before, after) => before != after,
            };
            (&old.value, old.kind, old.mode, &old.note)
                == (&new.value, new.kind, new.mode, &new.note)
                && !moved
        });
    let waiters = old.waiting() == new.waiting()
        && old
            .waiters
            .iter()
            .map(|it| &it.value)
            .eq(new.waiters.iter().map(|it| &it.value));
    holders && waiters
}
