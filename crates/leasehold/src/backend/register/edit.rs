//! The three edits of a value's text, which `leasehold_core::round` chooses and a SQL server makes.

use std::time::Duration;

use leasehold_core::Instant;

use super::{Claim, Found};
use crate::backend::ClientId;

/// A change that other edits do not defeat. Each gives the value a new version.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums)] // a register makes all of them
pub enum Edit {
    /// Adds `lines` to a text that contains [`Edit::HELD`], and none of the `owners`. The value
    /// keeps its age.
    Append {
        /// Each ends with a newline.
        lines: String,
        /// They contain no spaces.
        owners: Vec<String>,
        /// The value must be younger.
        max_age: Duration,
        /// How many lines it may have before, besides its first.
        max_lines: usize,
        /// On the store's [`Clock`](crate::clock::Clock). A request that arrives later adds nothing.
        deadline: Instant,
    },
    /// Removes each line that begins with one of these texts, if the value contains [`Edit::HELD`].
    /// The value keeps its age.
    Cut(Vec<String>),
    /// Replaces the beginning of the text, as durably as a [write](super::Register::write).
    ///
    /// The text may come from another server. So it is not made in a grace period, nor on a server
    /// that the register's base does not cover.
    Prefix {
        /// What the text must begin with.
        old: String,
        /// What replaces that. Here and in the notifications, [`Claim::TOKEN`] is the new token.
        new: String,
        /// The least that the last fencing token may be.
        last_token: u64,
        /// It is a new one, so the store raises it above its current floor.
        mints: bool,
        /// Whom to tell what.
        notifications: Vec<(ClientId, String)>,
    },
}

/// How an [`Edit`] ended. That it may have been made or not is a failure.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs)] // a register fills in every field
pub struct Edited<V> {
    /// Whether it was made.
    pub is_made: bool,
    /// The token of a prefix swap that was made.
    pub token: u64,
    /// The value at that point or later, as a read would return it, unless the store cannot tell.
    /// After an append, it is read as for a grant.
    pub found: Option<Found<V>>,
}

impl Edit {
    /// What a text with a holder contains.
    pub const HELD: &str = "\nholds ";

    /// What becomes of `text`, which was written `age` ago, in a store that chooses this `token`.
    /// This is the specification of the stores' SQL, and simulated stores run it.
    #[must_use]
    pub fn apply(&self, text: &str, age: Duration, now: Instant, token: u64) -> Option<String> {
        let is_held = text.contains(Self::HELD);
        match self {
            Self::Append {
                lines,
                owners,
                max_age,
                max_lines,
                deadline,
            } => {
                let is_new = !owners.iter().any(|it| text.contains(it));
                let has_room = text.lines().count() <= max_lines + 1;
                let is_timely = age < *max_age && now < *deadline;
                (is_held && is_new && has_room && is_timely).then(|| format!("{text}{lines}"))
            }
            Self::Cut(starts) => {
                let stays = |line: &&str| !starts.iter().any(|it| line.starts_with(it));
                let left = String::from_iter(text.split_inclusive('\n').filter(stays));
                (is_held && left != text).then_some(left)
            }
            Self::Prefix { old, new, .. } => Some(with_token(new, token) + text.strip_prefix(old)?),
        }
    }
}

/// Fills in the `token` that the store has chosen.
#[must_use]
pub fn with_token(text: &str, token: u64) -> String {
    text.replace(Claim::TOKEN, &token.to_string())
}
