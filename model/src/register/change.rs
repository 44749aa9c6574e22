//! What a SQL server makes of a request that changes a value. Both models of the register use it.

use leasehold_core::{
    FencingToken, Owner,
    register::{Draft, Value},
    round::{Append, Prefix, Step},
};

/// A request that changes the value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// A compare-and-swap or a claim.
    Write(Draft<u64>),
    /// A prefix swap.
    Swap(Draft<u64>, Prefix),
    /// An append, and the version that it was drafted from.
    Append(Append, Option<u64>),
    /// The same for a cut.
    Cut(Vec<Owner>, Option<u64>),
}

/// A condition of an edit that the server leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// An append or a cut leaves the version as it is.
    NewVersion,
    /// An append does not look for its owner.
    OwnerCheck,
    /// An append has no deadline.
    Deadline,
    /// A prefix swap does not compare the first line and the holders.
    FirstLine,
    /// It does not compare the waiters that it replaces.
    ServedWaiters,
}

impl Change {
    /// The request of a step that is one.
    #[must_use]
    pub fn of(step: Step<u64>) -> Option<Self> {
        match step {
            Step::Write(draft) => Some(Self::Write(draft)),
            Step::Swap(draft, prefix) => Some(Self::Swap(draft, prefix)),
            Step::Append(append, seen) => Some(Self::Append(append, seen)),
            Step::Cut(owners, seen) => Some(Self::Cut(owners, seen)),
            _ => None,
        }
    }

    /// The version that it was drafted from.
    #[must_use]
    pub const fn seen(&self) -> Option<u64> {
        match self {
            Self::Write(draft) | Self::Swap(draft, _) => draft.seen,
            Self::Append(_, seen) | Self::Cut(_, seen) => *seen,
        }
    }

    /// The draft of a write that replaces the first line.
    #[must_use]
    pub const fn draft(&self) -> Option<&Draft<u64>> {
        match self {
            Self::Write(draft) | Self::Swap(draft, _) => Some(draft),
            _ => None,
        }
    }

    /// Gives a prefix swap's new holder a token above the server's `floor`.
    pub fn draw_token(&mut self, floor: u64) {
        if let Self::Swap(draft, Prefix { mints: true, .. }) = self {
            let token = FencingToken::new(draft.value.last_token.max(floor + 1));
            draft.set_token(token.unwrap_or(FencingToken::MAX));
        }
    }

    /// What an edit makes of `stored`, unless it is refused. The caller checks the time.
    #[must_use]
    pub fn edit(&self, stored: &Value, omits: Option<Omission>) -> Option<Value> {
        let is_held = stored.entry.members.iter().any(|it| !it.kept);
        let mut next = stored.clone();
        match self {
            Self::Write(_) => return None,
            Self::Append(Append { value, .. }, _) => {
                let is_new = value
                    .stamps
                    .keys()
                    .all(|it| !stored.stamps.contains_key(it));
                (is_held && (is_new || omits == Some(Omission::OwnerCheck))).then_some(())?;
                next.entry.queue.extend(value.entry.queue.iter().cloned());
                next.stamps.extend(value.stamps.clone());
            }
            Self::Cut(owners, _) => {
                next.entry.queue.retain(|it| !owners.contains(&it.owner));
                (is_held && next != *stored).then_some(())?;
            }
            Self::Swap(draft, Prefix { old, .. }) => {
                let (served, rest) = stored
                    .entry
                    .queue
                    .split_at(old.entry.queue.len().min(stored.entry.queue.len()));
                (old.write == stored.write || omits == Some(Omission::FirstLine)).then_some(())?;
                (served == old.entry.queue || omits == Some(Omission::ServedWaiters))
                    .then_some(())?;
                next = draft.value.clone();
                next.entry.queue = rest.to_vec();
                let stamp = |owner: &Owner| (owner.clone(), stored.stamps[owner]);
                next.stamps.extend(rest.iter().map(|it| stamp(&it.owner)));
            }
        }
        let holders = next.entry.members.iter().map(|it| &it.owner);
        let owners = Vec::from_iter(holders.chain(next.entry.queue.iter().map(|it| &it.owner)));
        next.stamps.retain(|it, _| owners.contains(&it));
        Some(next)
    }
}
