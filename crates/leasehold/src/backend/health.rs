//! What is found when a store is looked over for what could cost a lock.
//!
//! Each store has its [`Check`]s in a file `health.rs`. They are read when a client connects, and
//! logged then, and again for [`Client::diagnose`](crate::Client::diagnose): one rule for both.

use std::{borrow::Cow, fmt};

use crate::error::ErrorKind;

/// One thing to look at, in words that hold whatever is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    topic: &'static str,
    why: &'static str,
    fix: &'static str,
}

impl Check {
    /// A look at `topic`, a word or two. `why` says what happens if it is not in order, and `fix`
    /// how to put it in order.
    #[must_use]
    pub const fn new(topic: &'static str, why: &'static str, fix: &'static str) -> Self {
        Self { topic, why, fix }
    }

    /// It is in order.
    #[must_use]
    pub fn good(&self, seen: impl Into<String>) -> Finding {
        self.found(Verdict::Good, seen)
    }

    /// The store does not tell.
    #[must_use]
    pub fn unknown(&self, seen: impl Into<String>) -> Finding {
        self.found(Verdict::Unknown, seen)
    }

    /// Locks work, and one more fault can cost some.
    #[must_use]
    pub fn risk(&self, seen: impl Into<String>) -> Finding {
        self.found(Verdict::Risk, seen)
    }

    /// Two can hold a lock at once, or nobody can have one.
    #[must_use]
    pub fn danger(&self, seen: impl Into<String>) -> Finding {
        self.found(Verdict::Danger, seen)
    }

    /// What was seen, and how bad it is.
    #[must_use]
    pub fn found(&self, verdict: Verdict, seen: impl Into<String>) -> Finding {
        Finding {
            verdict,
            topic: self.topic,
            place: None,
            seen: seen.into(),
            why: self.why,
            fix: self.fix.into(),
            is_acknowledged: false,
        }
    }
}

/// How bad something is, the worst last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Verdict {
    /// In order.
    Good,
    /// The store does not tell.
    Unknown,
    /// Locks work, and one more fault can cost some.
    Risk,
    /// Two can hold a lock at once, or nobody can have one.
    Danger,
}

/// What was found at one look.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How bad it is.
    pub verdict: Verdict,
    /// What was looked at, in a word or two that stay the same: `eviction`.
    pub topic: &'static str,
    /// At which server, where there are several.
    pub place: Option<String>,
    /// What was read there. Some of it is the server's own text.
    pub seen: String,
    /// What happens if it is not in order.
    pub why: &'static str,
    /// How to put it in order.
    pub fix: Cow<'static, str>,
    /// The URL option `acknowledge` names its topic: an operator has accepted it.
    pub is_acknowledged: bool,
}

impl Finding {
    /// The same at one of several servers.
    #[must_use]
    pub fn at(mut self, place: impl Into<String>) -> Self {
        self.place = Some(place.into());
        self
    }

    /// The same with a better way to fix it.
    #[must_use]
    pub fn with_fix(mut self, fix: impl Into<Cow<'static, str>>) -> Self {
        self.fix = fix.into();
        self
    }

    /// The same for a finding that reports an error of this `kind`. Its `hint` becomes the advice.
    /// Without one, only an outage keeps the advice of the check.
    #[must_use]
    pub fn caused_by(self, kind: ErrorKind, hint: Option<&str>) -> Self {
        match (hint, kind) {
            (Some(hint), _) => self.with_fix(hint.to_owned()),
            (_, ErrorKind::Denied) => self
                .with_fix("the store refuses this client: check its credentials and permissions"),
            (_, ErrorKind::Invalid) => self.with_fix("correct the URL or the setting"),
            (_, ErrorKind::Unsupported) => {
                self.with_fix("use a server that has this feature, and no proxy that filters it")
            }
            (_, ErrorKind::Protocol) => {
                self.with_fix("check that the URL has the right scheme and port for this server")
            }
            _ => self,
        }
    }
}

/// In one line: what happens, what was seen, how to fix it.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.why, self.seen, self.fix)
    }
}
