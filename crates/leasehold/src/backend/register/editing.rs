//! Sends the edits that a round has chosen.

use std::slice::from_ref;

use leasehold_core::{
    FencingToken,
    register::{Draft, Known},
    round::{Append, Prefix, Round, Step},
};

use super::{
    edit::{Edit, Edited},
    execute::Unanswered,
    interface::{Claim, Found, Register},
    store::Shared,
    unwind::catch_panic,
    wire,
};
use crate::backend::{CallContext, Failure, Name, Owner, Sent};

impl<R: Register> Shared<R> {
    /// Sends an append or a cut, which was drafted from the version `seen`.
    pub(super) async fn edit(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        (edit, seen): (Edit, Option<R::Version>),
    ) -> Result<Step<R::Version>, Failure> {
        let edited = self.send_edit(cx, name, edit).await?;
        let known = self.returned(edited.found);
        Ok(match edited.is_made {
            true => self.names.at(name, |it| round.edited(it, known)),
            false => self.lost(name, round, seen, known),
        })
    }

    /// Swaps the beginning of `draft` in for `prefix`.
    pub(super) async fn swap_prefix(
        &self,
        cx: &CallContext,
        name: &Name,
        round: &mut Round<R::Version>,
        (mut draft, prefix): (Draft<R::Version>, Prefix),
    ) -> Result<Step<R::Version>, Failure> {
        if !prefix.rest.is_zero() {
            (self.clock.sleep_until(self.clock.now().after(prefix.rest))).await;
        }
        self.note_silence(&draft, &round.commands);
        let last_token = draft.value.last_token;
        if prefix.mints {
            draft.set_token(FencingToken::MAX);
        }
        let mut encoded = self.encode(name, draft);
        let change = encoded.change();
        let notifications = change.notifications.iter();
        let edit = Edit::Prefix {
            old: wire::to_text(&prefix.old),
            new: with_stand_in(change.text, 2 * usize::from(prefix.mints)),
            last_token,
            mints: prefix.mints,
            notifications: notifications
                .map(|(client, it)| (client.clone(), with_stand_in(it, prefix.mints.into())))
                .collect(),
        };
        let sent = self.clock.now();
        let drafts = if round.is_repeat() {
            &[]
        } else {
            from_ref(&encoded)
        };
        let mut unanswered = Unanswered(self, drafts);
        let edited = self.send_edit(cx, name, edit).await;
        if !edited.as_ref().is_err_and(|it| it.sent() == Sent::Maybe) {
            unanswered.1 = &[];
        }
        drop(unanswered);
        let edited = edited?;
        let known = self.returned(edited.found);
        if !edited.is_made {
            return Ok(self.lost(name, round, encoded.next.seen, known));
        }
        if prefix.mints {
            let invalid =
                |_| Failure::invalid("the store has chosen no fencing token").maybe_sent();
            (encoded.next).set_token(FencingToken::new(edited.token).map_err(invalid)?);
        }
        if !round.is_repeat() {
            self.write_latency.record(sent, self.clock.now());
            (self.names).at(name, |it| it.swapped(&encoded.next, known, self.now()));
        }
        self.announce(&encoded);
        Ok(Step::Done(encoded.next.answers))
    }

    /// A value that came with a write. One that cannot be parsed fails the next read.
    pub(super) fn returned(&self, found: Option<Found<R::Version>>) -> Option<Known<R::Version>> {
        self.parse(Some(found?)).ok()
    }

    async fn send_edit(
        &self,
        cx: &CallContext,
        name: &Name,
        edit: Edit,
    ) -> Result<Edited<R::Version>, Failure> {
        let (key, sent) = (self.key(name), self.clock.now());
        let edited = catch_panic(self.register.edit(cx, &key, &edit)).await??;
        // A register may refuse an edit without a request.
        if edited.found.is_some() {
            self.latency.record(sent, self.clock.now());
        }
        Ok(edited)
    }
}

pub(super) fn append(append: &Append) -> Edit {
    let waiters = append.value.entry.queue.iter();
    Edit::Append {
        lines: wire::lines(&append.value),
        owners: waiters.map(|it| it.owner.to_string()).collect(),
        max_age: append.max_age,
        max_lines: append.max_lines,
        deadline: append.deadline,
    }
}

pub(super) fn cut(owners: &[Owner]) -> Edit {
    Edit::Cut(owners.iter().map(|it| format!("waits {it} ")).collect())
}

/// Puts [`Claim::TOKEN`] in place of the first `count` times that `text` has the greatest token.
pub(super) fn with_stand_in(text: &str, count: usize) -> String {
    let (token, stand_in) = (FencingToken::MAX, Claim::TOKEN);
    text.replacen(&format!(" {token} "), &format!(" {stand_in} "), count)
}
