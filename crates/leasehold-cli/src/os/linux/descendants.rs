//! Finds the descendants of this process.
//!
//! A child subreaper inherits every descendant whose parent has ended, whatever process group or
//! session it has moved to. So whoever ends its children, then those that come up in their place,
//! and goes on until `wait` knows of none, has ended them all.
//!
//! Only `wait` is believed. `/proc` merely suggests whom to ask it about: it may be hidden, or
//! belong to another PID namespace.

use std::{collections::HashSet, fs, io, process, thread};

use nix::{
    sys::{
        prctl,
        signal::{Signal, kill, killpg},
    },
    unistd::{Pid, getpgid, getsid},
};
use rustix::{
    io::Errno,
    process::{WaitId, WaitIdOptions, WaitStatus, waitid},
    thread::gettid,
};

use super::processes;
use crate::{
    os::{reap, send},
    time::Instant,
};

/// Linux gives no process id as large as this.
const NUMBERS: i32 = 1 << 22;

/// How many of them to try at once where `/proc` is of no use: some milliseconds of work.
const SOME: i32 = 1 << 13;

/// The descendants of this process, who are to end together.
#[derive(Debug)]
pub(crate) struct Descendants {
    /// The command, until it is reaped and its ID can be reused.
    leader: Option<Pid>,
    /// The ID of the command's own process group, until it can be reused.
    group: Option<Pid>,
    /// Children that were there before any command, and that are none of its business.
    strangers: HashSet<Pid>,
    /// Whether processes that made a session of their own may stay.
    daemons_stay: bool,
    /// Once the command is being killed, the only sessions that may.
    daemon_sessions: Option<Box<[Pid]>>,
    /// The sessions that were below a process when it was signalled. They never may.
    work_sessions: Vec<Pid>,
    /// The caller's session, which the guard process may leave.
    session: Pid,
    /// What happened to children and nobody has asked for yet.
    changes: Vec<(Pid, WaitStatus)>,
    /// The last process id that was tried where `/proc` is of no use.
    tried: i32,
}

impl Descendants {
    /// Makes this process inherit its orphaned descendants from now on.
    ///
    /// # Errors
    ///
    /// The system refuses.
    pub(crate) fn new(_wrapper: Pid) -> io::Result<Self> {
        prctl::set_child_subreaper(true)?;
        let mut descendants = Self {
            leader: None,
            group: None,
            strangers: HashSet::new(),
            daemons_stay: false,
            daemon_sessions: None,
            work_sessions: Vec::new(),
            session: getsid(None)?,
            changes: Vec::new(),
            tried: process::id().cast_signed(),
        };
        descendants.strangers = descendants.living().into_iter().collect();
        Ok(descendants)
    }

    /// From now on it is about the command `leader` and its descendants, of whom those with a
    /// session of their own may stay if `daemons_stay`.
    pub(crate) fn follow(&mut self, leader: Pid, daemons_stay: bool) {
        self.leader = Some(leader);
        self.group = Some(leader);
        self.daemons_stay = daemons_stay;
    }

    /// From now on, no daemon may stay.
    pub(crate) const fn include_daemons(&mut self) {
        self.daemons_stay = false;
    }

    /// From now on, only the sessions that are orphaned already may stay: those whose leader is
    /// gone, or has become a child of this process.
    pub(crate) fn freeze_daemons(&mut self) {
        if !self.daemons_stay || self.daemon_sessions.is_some() {
            return;
        }
        self.bury();
        let is_orphaned = |&session: &Pid| {
            kill(session, None) == Err(nix::Error::ESRCH)
                || is_child(session) && Some(session) != self.leader
        };
        let sessions = listed().into_iter().filter_map(|it| getsid(Some(it)).ok());
        self.daemon_sessions = Some(sessions.filter(is_orphaned).collect());
    }

    /// Notes the sessions that are not orphaned yet, so that they never pass for daemons.
    pub(crate) fn note_work(&mut self) {
        if !self.daemons_stay {
            return;
        }
        self.bury();
        let children = listed().into_iter().filter(|&it| !self.may_stay(it));
        self.note_sessions_below(&Vec::from_iter(children.chain(self.leader)));
    }

    fn note_sessions_below(&mut self, roots: &[Pid]) {
        let work = roots.iter().copied().flat_map(processes::tree);
        for session in work.filter_map(|it| getsid(Some(it)).ok()) {
            if !self.work_sessions.contains(&session) {
                self.work_sessions.push(session);
            }
        }
    }

    /// What happened to children since the last call.
    pub(crate) fn changes(&mut self) -> Vec<(Pid, WaitStatus)> {
        self.bury();
        std::mem::take(&mut self.changes)
    }

    /// Whether nobody is left who has to end before the lock may pass on.
    pub(crate) fn is_gone(&mut self) -> bool {
        let is_childless = self.is_childless();
        let exceptions = self.daemons_stay || !self.strangers.is_empty();
        let all_may_stay = || {
            let children = listed();
            !children.is_empty() && children.iter().all(|&pid| self.may_stay(pid))
        };
        is_childless || exceptions && all_may_stay()
    }

    /// The children that are alive and have to end. Their own children come up when they do. Where
    /// `/proc` is of no use not all of them are found at once.
    pub(crate) fn living(&mut self) -> Vec<Pid> {
        if self.is_childless() {
            return Vec::new();
        }
        // None is buried between these two looks, so `/proc` lists one at least if it is of use.
        let mut children = listed();
        if children.is_empty() {
            children = self.search();
        }
        children.retain(|&pid| is_alive(pid) && !self.may_stay(pid));
        children
    }

    /// Whether a change can go unreported: nothing tells that a process has made a session.
    pub(crate) const fn needs_polling(&self) -> bool {
        self.daemons_stay
    }

    /// Does nothing: no step here is slow enough to delay a kill.
    pub(crate) const fn expect_kill(&mut self, _at: Instant) {}

    /// Does nothing: orphans become children.
    pub(crate) const fn observe(&mut self) {}

    /// The process group of the command, while it is alive.
    pub(crate) fn leader_group(&self) -> Option<Pid> {
        getpgid(Some(self.leader.filter(|&leader| is_alive(leader))?)).ok()
    }

    /// Signals the children, or `only` those of one process group, that are not in `told`, and
    /// notes them there.
    pub(crate) fn signal(
        &mut self,
        signal: Signal,
        only: Option<Pid>,
        told: &mut HashSet<Pid>,
    ) -> io::Result<()> {
        let mut outcome = Ok(());
        let leader = self.leader.filter(|&leader| is_alive(leader));
        let children = Vec::from_iter(leader.into_iter().chain(self.living()));
        if self.daemons_stay && signal == Signal::SIGTERM {
            // Those that were told before get no signal now, and may be starting a daemon.
            let is_new = |&pid: &Pid| {
                let group = getpgid(Some(pid)).unwrap_or(pid);
                !told.contains(&if self.is_own_group(group, pid) {
                    group
                } else {
                    pid
                })
            };
            let new = Vec::from_iter(children.iter().copied().filter(is_new));
            self.note_sessions_below(&new);
            if new
                .into_iter()
                .flat_map(processes::tree)
                .any(processes::is_hidden)
            {
                // The sessions below it cannot be noted.
                self.freeze_daemons();
            }
        }
        for pid in children {
            // Nothing in a process group slips away by forking when all of it is signalled at once.
            let group = getpgid(Some(pid)).unwrap_or(pid);
            let is_own = self.is_own_group(group, pid);
            let whom = if is_own { group } else { pid };
            if only.is_some_and(|only| only != group) || told.contains(&whom) {
                continue;
            }
            // The caller's group has other members, so it is signalled process by process.
            if !is_own && signal == Signal::SIGKILL {
                // Before the slower walk, which a chain of forks would outrun.
                let _ = send(signal, pid, false);
            }
            let mut targets = vec![whom];
            if !is_own {
                targets = processes::tree(pid);
                targets.retain(|&it| it == pid || getpgid(Some(it)) == Ok(group));
            }
            for target in targets.into_iter().filter(|&it| told.insert(it)) {
                outcome = send(signal, target, is_own).and(outcome);
            }
        }
        outcome
    }

    /// A group of the command's own has the number of a child or of the command; a child may have
    /// joined one of somebody else's.
    fn is_own_group(&self, group: Pid, child: Pid) -> bool {
        group == child || Some(group) == self.group
    }

    /// The children among the newest process ids, where they mostly are, and among the next others.
    fn search(&mut self) -> Vec<Pid> {
        // Threads get their numbers from where processes get theirs.
        let newest = thread::spawn(|| gettid().as_raw_nonzero().get()).join();
        let newest = newest.unwrap_or(self.tried);
        let from = self.tried;
        self.tried = (from + SOME) % NUMBERS;
        let tried = ((newest - SOME).max(1)..newest).chain(from..from + SOME);
        tried
            .map(Pid::from_raw)
            .filter(|&pid| is_child(pid))
            .collect()
    }

    fn may_stay(&self, pid: Pid) -> bool {
        let is_daemon = || {
            let frozen = self.daemon_sessions.as_ref();
            getsid(Some(pid)).is_ok_and(|session| {
                session != self.session
                    && !self.work_sessions.contains(&session)
                    && frozen.is_none_or(|it| it.contains(&session))
            })
        };
        let is_exempt = self.strangers.contains(&pid) || self.daemons_stay && is_daemon();
        is_exempt && Some(pid) != self.leader
    }

    fn is_childless(&mut self) -> bool {
        self.bury();
        look(WaitId::All) == Err(Errno::CHILD)
    }

    fn bury(&mut self) {
        self.changes.extend(reap());
        // The wrapper has to ask, because it is the guard process that reaps the command.
        let is_free = |probe| probe == Err(nix::Error::ESRCH);
        self.leader.take_if(|pid| is_free(kill(*pid, None)));
        if self.leader.is_none() {
            self.group.take_if(|group| is_free(killpg(*group, None)));
        }
    }
}

/// The children that `/proc` lists, living or dead; none where it is of no use.
fn listed() -> Vec<Pid> {
    // The first thread starts children, and inherits the others.
    let path = format!("/proc/self/task/{}/children", process::id());
    let text = fs::read_to_string(path).unwrap_or_default();
    let numbers = text.split_whitespace().filter_map(|word| word.parse().ok());
    // In a PID namespace that it does not belong to, the numbers are those of others.
    numbers
        .map(Pid::from_raw)
        .filter(|&pid| is_child(pid))
        .collect()
}

fn is_child(pid: Pid) -> bool {
    by_number(pid).is_some_and(|pid| look(pid).is_ok())
}

fn is_alive(pid: Pid) -> bool {
    by_number(pid).is_some_and(|pid| look(pid) == Ok(false))
}

fn by_number(pid: Pid) -> Option<WaitId<'static>> {
    rustix::process::Pid::from_raw(pid.as_raw()).map(WaitId::Pid)
}

/// Whether a child has ended; an error if there is no such child.
fn look(whom: WaitId<'_>) -> rustix::io::Result<bool> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Ok(waitid(whom, options)?.is_some())
}
