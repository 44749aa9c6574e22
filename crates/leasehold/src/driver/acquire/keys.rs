//! Reuses the keys of finished acquisitions, on a store that keeps deleted keys in its index.
//!
//! Each acquisition scans the keys of its name, deleted ones included. With reuse, a client adds
//! only as many keys to a name as it has had concurrent acquisitions of it.
//!
//! The stored format derives the key from the owner's first field, so that field is what repeats.
//! Safety does not depend on when a key is reused: requests compare the whole owner or a revision.
//! Only a key that others identify by its name alone must be [retired](Keys::retire).

use std::{collections::HashMap, mem, sync::MutexGuard};

use leasehold_core::{Name, Owner};

use crate::sync::Mutex;

/// How many owners a generation has. The keys of names that two generations did not use are
/// forgotten.
const GENERATION: usize = 4096;

/// The latest owner of each key, by name.
#[derive(Debug, Default)]
pub(in crate::driver) struct Keys(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    current: HashMap<Name, Vec<Owner>>,
    previous: HashMap<Name, Vec<Owner>>,
    /// How many owners were added to the current generation.
    size: usize,
}

impl Keys {
    /// Gives `fresh` the key of an owner of `name` that nothing in this process refers to any more:
    /// no guard, no request in flight and no pending release.
    pub(in crate::driver) fn assign(&self, name: &Name, fresh: Owner) -> Owner {
        let mut all = self.lock();
        if all.size >= GENERATION {
            all.previous = mem::take(&mut all.current);
            all.size = 0;
        }
        let Generations {
            current,
            previous,
            size,
        } = &mut *all;
        let owners = current.entry(name.clone()).or_insert_with(|| {
            let owners = previous.remove(name).unwrap_or_default();
            *size += owners.len();
            owners
        });
        if let Some(unused) = owners.iter_mut().find(|it| !it.is_shared()) {
            *unused = fresh.with_key_of(unused);
            return unused.clone();
        }
        if owners.len() < GENERATION / 4 {
            owners.push(fresh.clone());
            *size += 1;
        }
        fresh
    }

    /// Keeps the key of `owner` from ever being reused.
    pub(in crate::driver) fn retire(&self, name: &Name, owner: &Owner) {
        let Generations {
            current, previous, ..
        } = &mut *self.lock();
        for owners in [current, previous]
            .map(|it| it.get_mut(name))
            .into_iter()
            .flatten()
        {
            owners.retain(|it| it != owner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_core::{ClientId, Label};

    use super::*;

    fn assign(keys: &Keys, name: &str, random: u128) -> Owner {
        let fresh = Owner::new(random, &ClientId::new(1), "h", 1, &Label::default());
        keys.assign(&Name::new(name).unwrap(), fresh)
    }

    fn key(owner: &Owner) -> String {
        owner.as_str()[..26].into()
    }

    #[test]
    fn a_key_is_reused_once_its_owner_is_gone_unless_it_was_retired() {
        let keys = Keys::default();
        let first = assign(&keys, "a", 1);
        let (first_key, second) = (key(&first), assign(&keys, "a", 2));
        assert_ne!(key(&second), first_key);
        drop(first);
        let third = assign(&keys, "a", 3);
        assert_eq!(key(&third), first_key);
        keys.retire(&Name::new("a").unwrap(), &third);
        drop(third);
        assert_ne!(key(&assign(&keys, "a", 4)), first_key);
    }

    #[test]
    fn memory_is_bounded_and_a_busy_name_keeps_its_key() {
        let keys = Keys::default();
        let busy = key(&assign(&keys, "busy", 0));
        let idle = assign(&keys, "idle", 1);
        for number in 2..3 * GENERATION {
            assign(&keys, &number.to_string(), number as u128);
            assert_eq!(key(&assign(&keys, "busy", number as u128)), busy);
        }
        assert!(!idle.is_shared());
        let all = keys.lock();
        assert!(all.current.len() + all.previous.len() <= 2 * GENERATION);
    }
}
