//! The one place where randomness enters.

use std::{cell::Cell, sync::Arc};

use crate::sync::Mutex;

/// Random bits: the system's, or a seeded sequence for tests that replay.
#[derive(Clone, Debug, Default)]
pub struct Random(Option<Arc<Mutex<u64>>>);

impl Random {
    /// The system's source.
    #[must_use]
    pub const fn system() -> Self {
        Self(None)
    }

    /// The sequence that `seed` begins: for tests only, for it can be guessed.
    #[must_use]
    pub fn seeded(seed: u64) -> Self {
        Self(Some(Arc::new(Mutex::new(seed))))
    }

    /// A source whose draws do not move this one's sequence.
    pub(crate) fn branch(&self) -> Self {
        self.0
            .as_ref()
            .map_or_else(Self::system, |state| Self::seeded(!*state.lock()))
    }

    /// 64 random bits.
    ///
    /// # Panics
    ///
    /// When the system has no random bits to give, which a running Linux always has.
    #[must_use]
    #[allow(clippy::disallowed_methods)]
    pub fn bits(&self) -> u64 {
        match &self.0 {
            None => getrandom::u64().expect("the system gives random bits"),
            Some(state) => split_mix(&mut state.lock()),
        }
    }

    /// 128 random bits, for what has to be unique.
    ///
    /// Each time from the system: a generator in this process would go on alike in a child that was
    /// forked and in every copy of a machine that was restored from a snapshot, and two holders
    /// would have one name.
    ///
    /// # Panics
    ///
    /// As [`Random::bits`].
    #[must_use]
    #[allow(clippy::disallowed_methods)]
    pub fn wide(&self) -> u128 {
        if self.0.is_some() {
            return u128::from(self.bits()) << 64 | u128::from(self.bits());
        }
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the system gives random bits");
        u128::from_ne_bytes(bytes)
    }

    /// 64 bits for pauses, which matter only on average: no call to the system.
    #[must_use]
    pub fn dice(&self) -> u64 {
        thread_local!(static STATE: Cell<u64> = Cell::new(Random::system().bits()));
        if self.0.is_some() {
            return self.bits();
        }
        let mut state = STATE.get();
        let dice = split_mix(&mut state);
        STATE.set(state);
        dice
    }
}

/// One step of SplitMix64. Source: Steele, Lea, Flood, "Fast Splittable Pseudorandom Number
/// Generators", OOPSLA 2014.
const fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}
