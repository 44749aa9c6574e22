//! What inspection reports about a name.

use alloc::{string::String, vec::Vec};
use core::{
    fmt::{self, Write},
    time::Duration,
};

use crate::{FencingToken, Mode, Owner};

/// Who holds a name and who waits for it, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The name, as the store has it: untrusted text.
    pub name: String,
    /// Those that hold it; empty when it is free. Where several servers vote: those that a majority
    /// of them names, or may name together with servers whose word is missing.
    pub holders: Vec<Holder>,
    /// Those that wait, in the order of the queue; the first of them where there are many.
    pub waiters: Vec<Waiting>,
    /// How many more wait than are listed.
    pub unlisted: usize,
    /// What each server says, where several vote; empty where one decides.
    pub nodes: Vec<NodeView>,
    /// As [in a grant](crate::Grant::lost_before). A store may leave it out for a name that is not a
    /// job's record or run marker.
    pub lost_before: Option<Duration>,
}

impl Status {
    /// The status of `name`.
    #[must_use]
    pub const fn new(name: String, holders: Vec<Holder>, waiters: Vec<Waiting>) -> Self {
        Self {
            name,
            holders,
            waiters,
            unlisted: 0,
            nodes: Vec::new(),
            lost_before: None,
        }
    }

    /// The same with so many more that wait.
    #[must_use]
    pub const fn with_unlisted(mut self, unlisted: usize) -> Self {
        self.unlisted = unlisted;
        self
    }

    /// The same with what each server that votes says.
    #[must_use]
    pub fn with_nodes(mut self, nodes: Vec<NodeView>) -> Self {
        self.nodes = nodes;
        self
    }

    /// The same from a store that may have [lost](Self::lost_before) earlier writes.
    #[must_use]
    pub const fn with_lost_before(mut self, lost_before: Option<Duration>) -> Self {
        self.lost_before = lost_before;
        self
    }

    /// How many wait.
    #[must_use]
    pub const fn waiting(&self) -> usize {
        self.waiters.len() + self.unlisted
    }

    /// Whether nobody holds the name.
    #[must_use]
    pub const fn is_free(&self) -> bool {
        self.holders.is_empty()
    }
}

/// One that holds a name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Holder {
    /// What kind of entry this is.
    pub kind: HolderKind,
    /// The owner as the store has it: untrusted text, and the value to name when forcing a release.
    pub value: String,
    /// How it is held.
    pub mode: Mode,
    /// Under which fencing token; foreign holders have one only where the store itself gives it.
    pub token: Option<FencingToken>,
    /// When the entry ends if nothing happens; `None` when it never does.
    pub remaining: Option<Duration>,
    /// For how long it has been held, where the store knows.
    pub held_for: Option<Duration>,
    /// What the holder published about itself, such as a leader's address: untrusted text.
    pub note: Option<String>,
    /// Set in the answer to an attempt on a database or bucket: wall clocks say that the lease has
    /// expired, which is not yet confirmed. Unless the holder renews it, it is gone for an attempt
    /// after [`remaining`](Self::remaining).
    pub seems_expired: bool,
}

impl Holder {
    /// A holder of this product.
    #[must_use]
    pub fn new(owner: &Owner, mode: Mode, token: FencingToken, remaining: Duration) -> Self {
        Self {
            kind: HolderKind::Held,
            value: owner.as_str().into(),
            mode,
            token: Some(token),
            remaining: Some(remaining),
            held_for: None,
            note: None,
            seems_expired: false,
        }
    }

    /// An entry that another program wrote.
    #[must_use]
    pub const fn foreign(kind: HolderKind, value: String, remaining: Option<Duration>) -> Self {
        Self {
            kind,
            value,
            mode: Mode::Exclusive,
            token: None,
            remaining,
            held_for: None,
            note: None,
            seems_expired: false,
        }
    }

    /// The owner, when the entry is one of this product.
    #[must_use]
    pub fn owner(&self) -> Option<Owner> {
        match self.kind {
            HolderKind::Held | HolderKind::Kept => Owner::parse(&self.value).ok(),
            HolderKind::Foreign | HolderKind::WrongType => None,
        }
    }

    /// The [owner](Self::owner)'s label, which may be empty: untrusted text.
    #[must_use]
    pub fn label(&self) -> Option<String> {
        self.owner().map(|it| it.label())
    }

    /// The [owner](Self::owner)'s host name: untrusted text.
    #[must_use]
    pub fn host(&self) -> Option<String> {
        self.owner().map(|it| it.host())
    }

    /// The [owner](Self::owner)'s process id.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.owner().map(|it| it.pid())
    }
}

/// Who it is, in words: `process 7 on web-1 (deploy)`.
impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            HolderKind::Held | HolderKind::Kept => write_process(f, &self.value),
            HolderKind::Foreign => {
                f.write_str("another program (\"")?;
                write_visibly(f, &self.value)?;
                f.write_str("\")")
            }
            HolderKind::WrongType if self.value.is_empty() => {
                f.write_str("something that is no lock")
            }
            HolderKind::WrongType => {
                f.write_str("a ")?;
                write_visibly(f, &self.value)?;
                f.write_str(", which is no lock")
            }
        }
    }
}

/// What kind of entry holds a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum HolderKind {
    /// A lease of this product.
    Held,
    /// A lease that was released and whose minimum hold still runs.
    Kept,
    /// A value of another program that uses the same name as a lock.
    Foreign,
    /// Something that is no lock: a key of another type.
    WrongType,
}

/// What one of several servers that vote says of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeView {
    /// Where the server is, without credentials.
    pub address: String,
    /// Whom it has as holders; `None` if it did not say.
    pub holders: Option<Vec<Holder>>,
    /// Why it has no vote at present, if so: it does not answer, or may have forgotten leases.
    pub no_vote: Option<String>,
    /// For how long it has none, where that is known.
    pub no_vote_for: Option<Duration>,
}

impl NodeView {
    /// The view of the server at `address`, which has a vote if it said whom it has.
    #[must_use]
    pub const fn new(address: String, holders: Option<Vec<Holder>>) -> Self {
        Self {
            address,
            holders,
            no_vote: None,
            no_vote_for: None,
        }
    }

    /// The same of a server that has no vote for this reason, and for how long, if that is known.
    #[must_use]
    pub fn without_vote(mut self, reason: String, left: Option<Duration>) -> Self {
        self.no_vote = Some(reason);
        self.no_vote_for = left;
        self
    }

    /// Whether it names `owner` as a holder.
    #[must_use]
    pub fn names(&self, owner: &str) -> bool {
        let mut holders = self.holders.iter().flatten();
        holders.any(|holder| holder.value == owner)
    }

    /// Whether it may have `owner` as a holder without saying so.
    #[must_use]
    pub fn may_have(&self, owner: &str) -> bool {
        (self.holders.is_none() || self.no_vote.is_some()) && !self.names(owner)
    }
}

/// One that waits for a name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiting {
    /// The owner as the store has it: untrusted text.
    pub value: String,
    /// How it wants to hold.
    pub mode: Mode,
    /// The ticket that orders the queue.
    pub ticket: u64,
    /// How long it counts as alive when it is not heard from.
    pub alive_for: Duration,
}

impl Waiting {
    /// A waiter.
    #[must_use]
    pub fn new(owner: &Owner, mode: Mode, ticket: u64, alive_for: Duration) -> Self {
        Self {
            value: owner.as_str().into(),
            mode,
            ticket,
            alive_for,
        }
    }

    /// One that waits by another program's doing; how long it is alive, nobody says.
    #[must_use]
    pub const fn foreign(value: String, mode: Mode, ticket: u64) -> Self {
        Self {
            value,
            mode,
            ticket,
            alive_for: Duration::ZERO,
        }
    }
}

/// Who it is, in words, as a [`Holder`].
impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_process(f, &self.value)
    }
}

/// The process that `owner` names.
fn write_process(f: &mut fmt::Formatter<'_>, owner: &str) -> fmt::Result {
    let Ok(owner) = Owner::parse(owner) else {
        f.write_char('"')?;
        write_visibly(f, owner)?;
        return f.write_char('"');
    };
    write!(f, "process {} on ", owner.pid())?;
    write_visibly(f, &owner.host())?;
    let label = owner.label();
    if !label.is_empty() {
        f.write_str(" (")?;
        write_visibly(f, &label)?;
        f.write_char(')')?;
    }
    Ok(())
}

/// `text` with what a terminal obeys or does not show spelt out: anybody may have written it.
fn write_visibly(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    text.chars().try_for_each(|c| match c {
        '"' | '\'' | '\\' => f.write_char(c),
        c => write!(f, "{}", c.escape_debug()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientId, Label};
    use alloc::string::ToString;

    #[test]
    fn a_holder_is_told_in_words_that_no_terminal_obeys() {
        let label = Label::new("deploy \u{1b}[2J\u{200b}").expect("short");
        let owner = Owner::new(7, &ClientId::new(9), "web-1", 42, &label);
        let token = FencingToken::new(1).expect("in range");
        let holder = Holder::new(&owner, Mode::Exclusive, token, Duration::ZERO);
        let words = "process 42 on web-1 (deploy \\u{1b}[2J\\u{200b})";
        assert_eq!(holder.to_string(), words);
        let foreign = Holder::foreign(HolderKind::Foreign, "a\n".into(), None);
        assert_eq!(foreign.to_string(), "another program (\"a\\n\")");
        let other = Holder::foreign(HolderKind::WrongType, "hash\n".into(), None);
        assert_eq!(other.to_string(), "a hash\\n, which is no lock");
    }

    #[test]
    fn a_server_names_its_holders_and_may_have_others_if_it_has_no_vote() {
        let holder = Holder::foreign(HolderKind::Held, "one".into(), None);
        let view = NodeView::new("a".into(), Some([holder].into()));
        assert!(view.names("one") && !view.names("two") && !view.may_have("two"));
        let silent = view.without_vote("it restarted".into(), None);
        assert!(!silent.may_have("one") && silent.may_have("two"));
    }
}
