//! What the keys and channels of a lock are called.

use core::fmt::NumBuffer;
use std::fmt;

use leasehold_core::{ClientId, Name};

use self::Companion::{Fence, Held, Notes, Queue, Waiters};
use super::cluster::slot;
use crate::backend::common::settings::prefix;

/// What every key and every channel of this backend begins with, so that access rules need only
/// one pattern. May be empty.
///
/// All clients of a lock use one prefix: two prefixes that make the same key out of different
/// names exclude each other, but share no queue.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Prefix(Box<str>);

impl Prefix {
    /// The longest prefix in bytes.
    pub const MAX_BYTES: usize = 256;

    /// Checks `prefix`.
    ///
    /// # Errors
    ///
    /// What is wrong with it: a brace, a control character, more than 256 bytes.
    pub fn new(prefix: &str) -> Result<Self, &'static str> {
        if prefix.len() > Self::MAX_BYTES {
            return Err("the prefix is longer than 256 bytes");
        }
        if prefix.contains(['{', '}']) {
            return Err("the prefix has a brace, which decides where keys are in a cluster");
        }
        if prefix.chars().any(char::is_control) {
            return Err("the prefix has a control character");
        }
        Ok(Self(prefix.into()))
    }

    /// The prefix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Where pushes for `client` go.
    #[must_use]
    pub fn channel(&self, client: &ClientId) -> String {
        format!("{}{client}", self.channels())
    }
}

impl Prefix {
    /// Who holds the lock `name`.
    pub(super) fn lock(&self, name: &Name) -> String {
        [self.as_str(), name.as_str()].concat()
    }

    /// When the primary whose lowest slot is `slot` was first used. It has the form of a companion key,
    /// which every release's listing skips.
    pub(super) fn epoch(&self, slot: u16) -> String {
        format!("{self}{{{}}}~fence:epoch", slot::tag(slot))
    }

    /// What a node that votes knows besides the locks.
    pub(super) fn votes(&self) -> String {
        format!("{self}~votes")
    }

    /// A Redlock node's queue for `name`, its waiters' expiries, and its reservation. They have the
    /// form of companion keys of an impossible name, which every release's listing skips.
    pub(super) fn advisory_queue(&self, name: &Name) -> [String; 3] {
        ["{0}~queue:~", "{0}~waiters:~", "{0}~held:~"]
            .map(|kind| [self.as_str(), kind, name.as_str()].concat())
    }

    /// What each client's [channel](Self::channel) begins with.
    pub(super) fn channels(&self) -> String {
        [self.as_str(), "~push:"].concat()
    }

    /// Where nodes that vote tell who was force-released.
    pub(super) fn revoked(&self) -> String {
        format!("{self}~revoked")
    }

    /// Where nodes that vote tell that `name` was given up: one of a few channels, so that nobody
    /// listens to thousands.
    #[must_use]
    pub fn releases(&self, name: &Name) -> String {
        format!("{self}~news:{}", slot::of(name.as_str().as_bytes()) % 64)
    }
}

impl Default for Prefix {
    fn default() -> Self {
        Self(prefix::REDIS.into())
    }
}

impl fmt::Debug for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The keys of one lock. All are in the cluster slot of the lock itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    slot: u16,
    /// All in one text, for they are needed with every call.
    text: String,
    ends: [usize; 6],
}

impl Keys {
    /// The keys of the lock `name` under `prefix`.
    #[must_use]
    pub fn new(prefix: &Prefix, name: &Name) -> Self {
        let (prefix, name) = (prefix.as_str(), name.as_str());
        // The longest tag has six digits, the longest word between braces and name nine letters.
        let mut text = String::with_capacity(6 * (prefix.len() + name.len() + 17));
        text.extend([prefix, name]);
        let slot = slot::of(text.as_bytes());
        let mut ends = [text.len(); 6];
        let (tag, companions) = (slot::tag(slot), [Fence, Queue, Waiters, Held, Notes]);
        for (end, companion) in ends[1..].iter_mut().zip(companions) {
            companion.write(&mut text, prefix, tag, name);
            *end = text.len();
        }
        Self { slot, text, ends }
    }

    /// Who holds it: `prefix` + name. The only key of a lock nobody waits for.
    #[must_use]
    pub fn lock(&self) -> &str {
        self.key(0)
    }

    /// The last fencing token given in the slot.
    #[must_use]
    pub fn fence(&self) -> &str {
        self.key(1)
    }

    /// Who waits, in order.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.key(2)
    }

    /// What each of them waits for.
    #[must_use]
    pub fn waiters(&self) -> &str {
        self.key(3)
    }

    /// Readers and permit holders with their expiries.
    #[must_use]
    pub fn held(&self) -> &str {
        self.key(4)
    }

    /// What holders have published about themselves.
    #[must_use]
    pub fn notes(&self) -> &str {
        self.key(5)
    }

    /// In the order the scripts take them.
    #[must_use]
    pub fn all(&self) -> [&str; 6] {
        [0, 1, 2, 3, 4, 5].map(|index| self.key(index))
    }

    /// Those that an acquisition needs.
    pub(super) fn for_acquire(&self) -> [&str; 5] {
        [0, 1, 2, 3, 4].map(|index| self.key(index))
    }

    /// The cluster slot that all are in.
    pub(super) const fn slot(&self) -> u16 {
        self.slot
    }

    fn key(&self, index: usize) -> &str {
        let start = index.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.text[start..self.ends[index]]
    }
}

/// A key that belongs to a lock, and is in its slot.
#[derive(Clone, Copy, Debug)]
pub(super) enum Companion {
    Fence,
    Queue,
    Waiters,
    Held,
    Notes,
}

impl Companion {
    /// Appends this key of the lock `name`, whose slot has the `tag`.
    fn write(self, text: &mut String, prefix: &str, tag: u32, name: &str) {
        let (kind, name) = match self {
            Self::Fence => ("}~fence", ""),
            Self::Queue => ("}~queue:", name),
            Self::Waiters => ("}~waiters:", name),
            Self::Held => ("}~held:", name),
            Self::Notes => ("}~note:", name),
        };
        text.push_str(prefix);
        text.push('{');
        text.push_str(tag.format_into(&mut NumBuffer::new()));
        text.push_str(kind);
        text.push_str(name);
    }
}

/// Visits the keys of a batch in the order that its scripts take them: all the locks, then each
/// one's first companion, then each one's second. Unlike [`Keys`], it formats no others.
pub(super) fn for_each_of_batch<'a>(
    prefix: &Prefix,
    names: impl Iterator<Item = &'a Name> + Clone,
    companions: [Companion; 2],
    mut visit: impl FnMut(&str),
) {
    let (prefix, mut key) = (prefix.as_str(), String::with_capacity(128));
    let visit_lock = |name: &Name| {
        key.clear();
        key.extend([prefix, name.as_str()]);
        visit(&key);
        slot::tag(slot::of(key.as_bytes()))
    };
    let tags: Vec<u32> = names.clone().map(visit_lock).collect();
    for companion in companions {
        for (name, &tag) in names.clone().zip(&tags) {
            key.clear();
            companion.write(&mut key, prefix, tag, name.as_str());
            visit(&key);
        }
    }
}

/// The name of the lock whose key is `key`, unless the key is a companion or no lock can be
/// called that.
pub(super) fn name_of(prefix: &Prefix, key: &[u8]) -> Option<Name> {
    let name = std::str::from_utf8(key)
        .ok()?
        .strip_prefix(prefix.as_str())?;
    Name::new(name).ok()
}

/// A pattern for SCAN that matches exactly the keys that begin with `text`.
pub(super) fn pattern(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len() + 1);
    for character in text.chars() {
        if "*?[]\\^".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern.push('*');
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn b15_all_keys_of_a_lock_are_in_one_slot_and_begin_with_the_prefix(
            prefix in "[a-z:.]{0,8}", name in "[a-z{}:~ é]{1,20}",
        ) {
            let (Ok(prefix), Ok(name)) = (Prefix::new(&prefix), Name::new(name)) else {
                return Ok(());
            };
            let keys = Keys::new(&prefix, &name);
            for key in keys.all() {
                prop_assert_eq!(slot::of(key.as_bytes()), slot::of(keys.lock().as_bytes()));
                prop_assert!(key.starts_with(prefix.as_str()));
            }
            prop_assert_eq!(name_of(&prefix, keys.lock().as_bytes()), Some(name));
            for key in &keys.all()[1..] {
                prop_assert_eq!(name_of(&prefix, key.as_bytes()), None);
            }
        }

        #[test]
        fn a_batch_has_the_keys_of_its_locks(
            prefix in "[a-z:.]{0,8}", names in prop::collection::vec("[a-z{}: é]{1,20}", 1..5),
        ) {
            let prefix = Prefix::new(&prefix).unwrap();
            let names: Vec<Name> = names.iter().filter_map(|it| Name::new(it).ok()).collect();
            let locks: Vec<Keys> = names.iter().map(|it| Keys::new(&prefix, it)).collect();
            let kinds = [Keys::lock, Keys::notes, Keys::fence];
            let expected = kinds.map(|kind| locks.iter().map(kind).collect::<Vec<_>>());
            let mut batch = Vec::new();
            let visit = |key: &str| batch.push(key.to_owned());
            for_each_of_batch(&prefix, names.iter(), [Notes, Fence], visit);
            prop_assert_eq!(batch, expected.concat());
        }
    }

    #[test]
    fn the_layout_is_the_documented_one() {
        let keys = Keys::new(&Prefix::default(), &Name::new("orders").unwrap());
        let tag = slot::tag(slot::of(b"lock:orders"));
        let companions = "fence queue:orders waiters:orders held:orders note:orders".split(' ');
        let companions: Vec<_> = companions
            .map(|it| format!("lock:{{{tag}}}~{it}"))
            .collect();
        assert_eq!(keys.lock(), "lock:orders");
        assert_eq!(keys.all()[1..], companions);
    }

    #[test]
    fn prefixes_that_would_split_slots_are_refused() {
        assert!(Prefix::new("app{x}:").is_err());
        assert!(Prefix::new("a\n").is_err());
        assert!(Prefix::new(&"p".repeat(257)).is_err());
        assert_eq!(
            Prefix::new("").map(|prefix| prefix.to_string()),
            Ok(String::new())
        );
    }

    #[test]
    fn patterns_take_their_text_literally() {
        assert_eq!(pattern(r"a*b?[c]\^"), r"a\*b\?\[c\]\\\^*");
    }
}
