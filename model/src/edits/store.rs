//! The server: one row, and the notifications of its writes.

use std::sync::Arc;

use leasehold_core::{
    entry::NoticeKind,
    register::{Command, Known, NameCache, Value},
};

use super::{Change, Edits, Extra, Kind, Omission, Stage, State, client::owner, unique};

impl State {
    /// With `opens`, a missing row is created.
    pub(super) fn read(&mut self, opens: bool) -> Known<u64> {
        if opens && self.row.is_none() {
            let stages = Vec::from_iter(self.clients.iter().map(|it| (it.stage, it.calls)));
            self.row = Some((unique((self.floor, stages)), Arc::default()));
        }
        Known {
            version: self.row.as_ref().map(|it| it.0),
            value: (self.row.as_ref()).map_or_else(Value::default, |it| Value::clone(&it.1)),
            floor: self.floor.max(1),
            ..Known::absent()
        }
    }
}

impl Edits {
    /// Returns whether `change` is made.
    pub(super) fn execute(&self, state: &mut State, change: &mut Change) -> bool {
        let Some((version, stored)) = &state.row else {
            return false;
        };
        change.draw_token(state.floor);
        let next = match &*change {
            Change::Write(it) => (it.seen == Some(*version)).then(|| it.value.clone()),
            edit => edit.edit(stored, self.omits),
        };
        let Some(next) = next else {
            return false;
        };
        let keeps_version = self.omits == Some(Omission::NewVersion) && change.draft().is_none();
        let version = if keeps_version {
            *version
        } else {
            unique((version, &next))
        };
        state.floor = state.floor.max(next.last_token);
        state.row = (!next.entry.is_empty()).then(|| (version, Arc::new(next)));
        for notice in change.draft().iter().flat_map(|it| &it.notices) {
            let at = (0..self.clients.len()).find(|it| owner(*it) == notice.owner);
            let (at, row) = (at.expect("a client"), state.read(false));
            let client = &mut state.clients[at];
            match notice.kind {
                _ if !matches!(client.stage, Stage::Waiting(_)) => {}
                NoticeKind::Granted { token, .. } if self.clients[at].0 != Kind::Polling => {
                    (client.grant, client.hint) = (Some(token), Some(Arc::new(row)));
                }
                _ => client.is_due = true,
            }
        }
        true
    }

    /// An operator reads the row, and ends the lease of `at` before anybody else writes.
    pub(super) fn force(&self, state: &mut State, at: usize) -> Option<()> {
        let Stage::Holding(token) = state.clients[at].stage else {
            return None;
        };
        state.spend(Some(Extra::Force))?;
        state.clients[at].stage = Stage::Ousted(token);
        let known = state.read(false);
        let clocks = state.clients[at].clocks(unique(known.version));
        let force = Command::Force(owner(at).to_string());
        let draft = NameCache::default().draft(known, &[force], clocks);
        self.execute(state, &mut Change::Write(draft)).then_some(())
    }
}
