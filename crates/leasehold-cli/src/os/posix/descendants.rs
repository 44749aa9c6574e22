//! Finds a command's descendants where orphans cannot be inherited.
//!
//! A process group that the command or a descendant leads is followed exactly: the kernel tells
//! whether it is empty, and signals all of it at once. Other descendants are found by their parents
//! in the process table, from time to time and before each signal. One whose parent exits before
//! that is missed.

use std::{
    collections::{HashMap, HashSet},
    io,
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpgid, getpgrp, getsid},
};
use rustix::process::WaitStatus;

use super::processes::{Process, table};
use crate::{
    os::{reap, send},
    time::{CLOCK, Instant},
};

/// How often to scan while the command is being ended, and how long an overdue kill waits for a scan.
const SCAN_PERIOD: Duration = Duration::from_millis(100);

/// The column of `ps` with a process's start time.
const START: &str = "lstart=";

/// The descendants of a command.
#[derive(Debug)]
pub(crate) struct Descendants {
    /// The command, until it has exited.
    leader: Option<Pid>,
    /// Each with its start time, which tells it from a later process with its id.
    known: HashMap<Pid, Process>,
    /// The process groups that they have created.
    groups: HashSet<Pid>,
    /// The wrapper's group, if it leads a job that the command shares: its orphans are taken for
    /// the command's. In a script's group they could be anybody's.
    job: Option<Pid>,
    /// The job's members from before the command started: the rest of the wrapper's pipeline.
    neighbours: HashMap<Pid, Process>,
    wrapper: Pid,
    /// The caller's session, if processes that leave it may stay.
    session: Option<Pid>,
    first_session: Pid,
    first_group: Pid,
    changes: Vec<(Pid, WaitStatus)>,
    /// When the command started or exited: scans are frequent after that.
    began: Instant,
    scanned: Instant,
    /// When a scan last succeeded.
    seen: Option<Instant>,
    /// No scan lasts beyond this.
    deadline: Instant,
    is_killed: bool,
}

impl Descendants {
    /// `wrapper` is this process or its parent.
    pub(crate) fn new(wrapper: Pid) -> io::Result<Self> {
        let leads_job = getpgrp() == wrapper;
        let before = leads_job.then(|| table(START, Instant::MAX)).flatten();
        let seen = before.is_some().then(|| CLOCK.now());
        let members = before.into_iter().flatten();
        Ok(Self {
            leader: None,
            known: HashMap::new(),
            groups: HashSet::new(),
            job: None,
            neighbours: members.filter(|(_, it)| it.group == wrapper).collect(),
            wrapper,
            session: None,
            first_session: getsid(None)?,
            first_group: getpgrp(),
            changes: Vec::new(),
            began: CLOCK.now(),
            scanned: CLOCK.now(),
            seen,
            deadline: Instant::MAX,
            is_killed: false,
        })
    }

    /// Follows the command `leader`. Processes in another session are exempt if `daemons_stay`.
    pub(crate) fn follow(&mut self, leader: Pid, daemons_stay: bool) {
        self.leader = Some(leader);
        self.session = daemons_stay.then_some(self.first_session);
        self.groups = HashSet::from([leader]);
        (self.began, self.scanned) = (CLOCK.now(), CLOCK.now());
        let shares_job = getpgid(Some(leader)) != Ok(leader);
        self.job = Some(self.first_group).filter(|&group| shares_job && group == self.wrapper);
    }

    /// From now on, other sessions are followed too. No scan reaches those that are orphaned already.
    pub(crate) fn freeze_daemons(&mut self) {
        self.forget_dead();
        self.session = None;
    }

    /// The same, so the daemons that exist by now are missed.
    pub(crate) fn include_daemons(&mut self) {
        self.freeze_daemons();
    }

    /// The same: only a scan that follows other sessions finds their work.
    pub(crate) fn note_work(&mut self) {
        self.freeze_daemons();
    }

    /// A kill is due `at` this moment, and no scan may delay it.
    pub(crate) const fn expect_kill(&mut self, at: Instant) {
        if !self.is_killed {
            self.deadline = at;
        }
    }

    /// What happened to children since the last call.
    pub(crate) fn changes(&mut self) -> Vec<(Pid, WaitStatus)> {
        self.forget_dead();
        std::mem::take(&mut self.changes)
    }

    /// Whether none is left that has to end before the lock may pass on.
    pub(crate) fn is_gone(&mut self) -> bool {
        self.forget_dead();
        self.is_empty() && (self.job.is_none() || self.has_no_orphans())
    }

    /// Those that are alive and have to end.
    pub(crate) fn living(&mut self) -> Vec<Pid> {
        self.scan();
        let mut living: Vec<Pid> = self.known.keys().copied().collect();
        living.sort_unstable();
        living
    }

    /// Always: nothing reports the end of a process that is not a child.
    pub(crate) const fn needs_polling(&self) -> bool {
        true
    }

    /// Looks for new descendants: often at first, then every five seconds.
    pub(crate) fn observe(&mut self) {
        let period = (CLOCK.now() - self.began) / 4;
        self.scan_after(period.clamp(Duration::from_millis(250), Duration::from_secs(5)));
    }

    /// The process group of the command, while it is alive.
    pub(crate) fn leader_group(&self) -> Option<Pid> {
        getpgid(Some(self.leader?)).ok()
    }

    /// Signals all, or `only` one process group, except those in `told`, and adds them there.
    pub(crate) fn signal(
        &mut self,
        signal: Signal,
        only: Option<Pid>,
        told: &mut HashSet<Pid>,
    ) -> io::Result<()> {
        self.forget_dead();
        if signal == Signal::SIGKILL && !self.is_killed {
            // A kill cannot wait for `ps`, but the children of the dead could not be found. So all
            // are stopped now, and the next call, which follows at once, scans and kills.
            (self.is_killed, self.scanned) = (true, Instant::from_nanos(0));
            let is_recent = |seen| CLOCK.now() - seen < Duration::from_secs(1);
            self.deadline = match self.seen.is_some_and(is_recent) {
                true => self.deadline.max(CLOCK.now().after(SCAN_PERIOD)),
                false => Instant::MAX,
            };
            return self.send(Signal::SIGSTOP, None, told);
        }
        if signal != Signal::SIGKILL && told.is_empty() {
            self.scan();
        } else {
            self.scan_after(SCAN_PERIOD);
        }
        if self.is_killed {
            self.deadline = Instant::MAX;
        } else if signal == Signal::SIGTERM && CLOCK.now() >= self.deadline {
            // The kill is due, and needs the parents alive to find their children.
            return Ok(());
        }
        self.send(signal, only, told)
    }

    fn send(&self, signal: Signal, only: Option<Pid>, told: &mut HashSet<Pid>) -> io::Result<()> {
        let is_meant = |group| only.is_none_or(|only| only == group);
        for &group in self.groups.iter().filter(|&&it| is_meant(it)) {
            if told.insert(group) {
                // macOS also fails for a group of zombies, so errors are taken from its members.
                let _ = send(signal, group, true);
            }
        }
        let mut outcome = Ok(());
        for &pid in self.known.keys().chain(&self.leader) {
            let Some(group) = getpgid(Some(pid)).ok().filter(|&it| is_meant(it)) else {
                continue;
            };
            if !self.groups.contains(&group) && told.insert(pid) {
                outcome = send(signal, pid, false).and(outcome);
            } else if kill(pid, None) == Err(Errno::EPERM) {
                outcome = Err(Errno::EPERM.into());
            }
        }
        outcome
    }

    /// Only a scan finds the orphans in a job. A failed one proves nothing, and is retried unless
    /// `ps` has never worked.
    fn has_no_orphans(&mut self) -> bool {
        let began = CLOCK.now();
        self.scan();
        self.is_empty() && self.seen.is_none_or(|seen| seen >= began)
    }

    fn is_empty(&self) -> bool {
        self.leader.is_none() && self.known.is_empty() && self.groups.is_empty()
    }

    /// Forgets ids as soon as they are free, before another process can get them.
    fn forget_dead(&mut self) {
        let is_news = |(_, status): &(Pid, WaitStatus)| !(self.is_killed && status.stopped());
        self.changes.extend(reap().filter(is_news));
        let session = self.session;
        let exists = |pid| kill(pid, None) != Err(Errno::ESRCH);
        if self.leader.take_if(|pid| !exists(*pid)).is_some() {
            self.began = CLOCK.now();
        }
        self.known
            .retain(|&pid, _| exists(pid) && !is_daemon(pid, session));
        self.groups
            .retain(|&group| killpg(group, None) != Err(Errno::ESRCH));
    }

    fn scan_after(&mut self, period: Duration) {
        if CLOCK.now() - self.scanned >= period {
            self.scan();
        }
    }

    fn scan(&mut self) {
        let lifeless = self.read_table();
        // A group of zombies exists until init reaps them, which may be never. A chain of forks
        // looks the same, unless it is stopped while the table is read.
        let stop = |&group: &Pid| killpg(group, Signal::SIGSTOP).is_ok();
        let stopped: Vec<Pid> = lifeless.into_iter().filter(stop).collect();
        if !stopped.is_empty() {
            let lifeless = self.read_table();
            for group in stopped {
                if lifeless.contains(&group) {
                    self.groups.remove(&group);
                } else if !self.is_killed {
                    let _ = killpg(group, Signal::SIGCONT);
                }
            }
        }
        self.scanned = CLOCK.now();
    }

    /// Updates what is known, and returns the groups in which no living process was seen.
    fn read_table(&mut self) -> Vec<Pid> {
        let Some(table) = table(START, self.deadline) else {
            return Vec::new();
        };
        self.seen = Some(CLOCK.now());
        let living: HashSet<Pid> = table.values().map(|it| it.group).collect();
        self.leader = self.leader.filter(|it| table.contains_key(it));
        self.adopt(table);
        self.groups.difference(&living).copied().collect()
    }

    fn adopt(&mut self, mut table: HashMap<Pid, Process>) {
        let before = std::mem::take(&mut self.known);
        let is_orphan = |it: &Process| getsid(Some(it.parent)) != Ok(self.first_session);
        let is_among = |list: &HashMap<Pid, Process>, pid: &Pid, it: &Process| {
            list.get(pid).is_some_and(|old| old.detail == it.detail)
        };
        table.retain(|pid, it| *pid != self.wrapper && !is_among(&self.neighbours, pid, it));
        loop {
            let is_ours = |pid: &Pid, it: &Process| {
                Some(*pid) == self.leader
                    || is_among(&before, pid, it)
                    || self.known.contains_key(&it.parent)
                    || self.groups.contains(&it.group)
                    || Some(it.group) == self.job && is_orphan(it)
            };
            let found: Vec<_> = table
                .extract_if(|pid, it| is_ours(pid, it) && !is_daemon(*pid, self.session))
                .collect();
            if found.is_empty() {
                return;
            }
            let leaders = found.iter().filter(|(pid, it)| *pid == it.group);
            self.groups.extend(leaders.map(|(pid, _)| *pid));
            self.known.extend(found);
        }
    }
}

fn is_daemon(pid: Pid, session: Option<Pid>) -> bool {
    session.is_some_and(|ours| getsid(Some(pid)).is_ok_and(|its| its != ours))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of the rows `(pid, parent, group, start)` are found, with the command as process 20.
    fn found(descendants: &mut Descendants, rows: &[(i32, i32, i32, &str)]) -> Vec<i32> {
        descendants.leader = Some(Pid::from_raw(20));
        let row = |&(pid, parent, group, start): &(i32, i32, i32, &str)| {
            let [pid, parent, group] = [pid, parent, group].map(Pid::from_raw);
            let detail = vec![start.into()];
            (
                pid,
                Process {
                    parent,
                    group,
                    detail,
                },
            )
        };
        descendants.adopt(rows.iter().map(row).collect());
        let mut found: Vec<i32> = descendants.known.keys().map(|it| it.as_raw()).collect();
        found.sort_unstable();
        found
    }

    #[test]
    fn an_orphan_stays_known_until_another_process_has_its_id() {
        let descendants = &mut Descendants::new(Pid::from_raw(10)).unwrap();
        let rows = [(20, 11, 5, "a"), (21, 20, 5, "a"), (30, 5, 5, "a")];
        assert_eq!(found(descendants, &rows), [20, 21]);
        let rows = [(21, 1, 5, "a"), (22, 21, 22, "b"), (23, 1, 22, "b")];
        assert_eq!(found(descendants, &rows), [21, 22, 23]);
        assert_eq!(found(descendants, &[(21, 1, 5, "c")]), [0; 0]);
    }

    #[test]
    fn unseen_orphans_count_only_in_a_job_that_the_wrapper_leads() {
        let descendants = &mut Descendants::new(Pid::from_raw(10)).unwrap();
        // The wrapper, the rest of its pipeline, and an orphan.
        let (shell, init) = (Pid::this().as_raw(), i32::MAX);
        let rows = [
            (10, init, 10, "a"),
            (12, shell, 10, "a"),
            (21, init, 10, "a"),
        ];
        assert_eq!(found(descendants, &rows), [0; 0]);
        descendants.job = Some(Pid::from_raw(10));
        assert_eq!(found(descendants, &rows), [21]);
    }

    #[test]
    fn a_failed_scan_does_not_prove_that_a_job_has_no_orphans() {
        let descendants = &mut Descendants::new(Pid::from_raw(10)).unwrap();
        // No scan starts after the deadline.
        descendants.expect_kill(Instant::from_nanos(0));
        descendants.seen = None;
        assert!(descendants.has_no_orphans(), "there may be no `ps` at all");
        descendants.seen = Some(Instant::from_nanos(0));
        assert!(!descendants.has_no_orphans());
    }
}
