//! The faults that the explorer can choose, and the points where it does.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::ordered_queue::Rpc;

/// A fault at a choice point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Refused,
    /// An etcd write stays parked, so that a second fault can deliver it at any later point.
    RequestLost,
    ReplyLost,
    /// The request arrives just before its timeout, so others can overtake it.
    RequestLate,
    ReplyLate,
    /// etcd's client sends it twice, and sees only the second reply.
    Repeated,
    /// The parked write arrives before this request.
    Unpark,
    /// The reply is lost, and the client is cut off until its leases have expired.
    Outage,
    /// The future of the client's current call is dropped.
    Cancel,
    /// The client dies after it has sent the request.
    Crash,
    /// An operator deletes the first entry of the queue before the request arrives.
    Deletion,
    /// The connection breaks instead of delivering a watch event.
    EventLost,
}

/// The faults of one run, by the numbers of their points.
#[derive(Clone, Debug, Default)]
pub(super) struct Schedule(BTreeMap<usize, Choice>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) time: Duration,
    pub(super) client: usize,
    /// `None` for a watch event.
    pub(super) rpc: Option<Rpc>,
    pub(super) revision: i64,
    pub(super) choices: Vec<Choice>,
}

/// The progress of one run.
#[derive(Debug, Default)]
pub(super) struct Trace {
    schedule: Schedule,
    pub(super) points: Vec<Point>,
    /// Whether requests are choice points. Those of the set-up and the final checks are not.
    pub(super) is_exploring: bool,
    pub(super) has_parked: bool,
    /// The time of the last request that an idle client would not send.
    pub(super) last_request: Duration,
}

impl Choice {
    pub(super) const ALL: [Self; 12] = [
        Self::Refused,
        Self::RequestLost,
        Self::ReplyLost,
        Self::RequestLate,
        Self::ReplyLate,
        Self::Repeated,
        Self::Unpark,
        Self::Outage,
        Self::Cancel,
        Self::Crash,
        Self::Deletion,
        Self::EventLost,
    ];
}

impl Schedule {
    pub(super) fn parse(text: &str) -> Self {
        let fault = |text: &str| {
            let (at, name) = text.split_once(':')?;
            let choice = Choice::ALL.iter().find(|it| format!("{it:?}") == name)?;
            Some((at.parse().ok()?, *choice))
        };
        let faults: Option<_> = text.split_terminator(',').map(fault).collect();
        Self(faults.expect("a schedule looks like 3:ReplyLost,7:Crash"))
    }

    pub(super) fn with(&self, at: usize, choice: Choice) -> Self {
        let mut longer = self.clone();
        longer.0.insert(at, choice);
        longer
    }

    pub(super) fn at(&self, at: usize) -> Option<Choice> {
        self.0.get(&at).copied()
    }
}

impl Trace {
    pub(super) fn new(schedule: Schedule) -> Self {
        Self {
            schedule,
            ..Self::default()
        }
    }

    /// Records `point`, and returns its fault.
    pub(super) fn choose(&mut self, point: Point) -> Option<Choice> {
        let choice = self.schedule.at(self.points.len());
        self.points.push(point);
        choice
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = self.0.iter().map(|(at, it)| format!("{at}:{it:?}"));
        f.write_str(&Vec::from_iter(faults).join(","))
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            time,
            client,
            revision,
            ..
        } = self;
        write!(f, "at {time:?}, revision {revision}, client {client}, ")?;
        match self.rpc {
            Some(rpc) => write!(f, "{rpc:?}"),
            None => f.write_str("watch event"),
        }
    }
}
