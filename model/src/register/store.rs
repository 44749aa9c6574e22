//! The store: one value, replaced on condition.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    entry::NoticeKind,
    register::{Known, Moment, Value},
};

use super::{CLIENTS, Cell, Change, HandOff, Mutant, Primary, Register, State};

impl Register {
    /// What `at` reads; with `opens`, a name that is not there is made.
    pub(super) fn read(&self, state: &mut State, at: usize, opens: bool) -> Known<u64> {
        let written = self.store_clock(state);
        if opens && state.cell.is_none() {
            state.lives += 1;
            state.cell = Some(Cell {
                // No write has it.
                version: state.lives * 1_000,
                value: Arc::default(),
                written,
            });
        }
        let Some(cell) = &state.cell else {
            return Known::absent();
        };
        let by_store = Duration::from_micros(written - cell.written);
        let now = self.moment(state, at);
        let mut age = cell.value.moment.age(&now, Some(by_store));
        if self.mutant == Mutant::BelievesClocks {
            age.certain = age.claimed;
        }
        Known {
            version: Some(cell.version),
            value: Value::clone(&cell.value),
            age: Some(age),
            // Only a reclaim looks at fencing tokens here.
            floor: state.last_token.max(6),
        }
    }

    /// Carries out a write, if the value is still the one that was read. The answer is its version.
    pub(super) fn replace(&self, state: &mut State, change: &mut Change) -> Option<Option<u64>> {
        let version = state.cell.as_ref().map(|it| it.version);
        let is_in_grace = matches!(state.primary, Primary::InGrace(_));
        change.draw_token(state.last_token);
        let value = match &*change {
            Change::Write(draft) => {
                (version == draft.seen || self.mutant == Mutant::IgnoresConditions).then_some(())?;
                // A claim has no deadline left in a grace period, and nothing else creates a value.
                (draft.seen.is_some() || !is_in_grace).then(|| draft.value.clone())?
            }
            edit => edit.edit(&state.cell.as_ref().filter(|_| !is_in_grace)?.value, None)?,
        };
        let Some(draft) = change.draft() else {
            let cell = state.cell.as_mut()?;
            // The search has far fewer writes, so none has this version.
            (cell.version, cell.value) = (cell.version + 100, Arc::new(value));
            return Some(Some(cell.version));
        };
        if self.fails_over {
            state.last_token = state.last_token.max(draft.value.last_token);
        }
        let version = (!value.entry.is_empty()).then_some(draft.value.write);
        let written = self.store_clock(state);
        state.cell = version.map(|version| Cell {
            version,
            value: Arc::new(value),
            written,
        });
        for notice in &draft.notices {
            let is_it = |at: &usize| self.owner(state, *at) == notice.owner;
            if let NoticeKind::Granted { token, seq } = notice.kind
                && let Some(at) = (0..CLIENTS).find(is_it)
            {
                state.clients[at].notification = Some((token, seq));
                if self.hand_off == HandOff::Hinted {
                    state.clients[at].hint = Some(Arc::new(self.read(state, at, false)));
                }
            }
        }
        Some(version)
    }

    /// What the clocks of a client's machine show. Who watches does not look at them.
    pub(super) fn moment(&self, state: &State, at: usize) -> Moment {
        Moment {
            machine: at.to_string(),
            boot_micros: 0,
            wall_micros: self.store_clock(state),
        }
    }

    fn store_clock(&self, state: &State) -> u64 {
        if self.tries { state.wall() } else { 1 }
    }
}
