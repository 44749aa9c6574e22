//! Refuses newcomers well before a value is too large to be written, which would stop all renewals.

use std::time::Duration;

use leasehold_core::{
    Attempt, Busy, Instant, Owner,
    entry::Entry,
    register::{Answer, Command, Desk, Draft, Everyone, Here, Known},
};

/// What a line takes besides its owner and its note.
const LINE: usize = 100;

/// When a refused waiter tries again. No other process knows of it, so none notifies it.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// As [`Desk::draft_above`], for a value of at most `limit` bytes. The attempts at the indexes
/// `turned_away` find the name busy in any case.
pub(super) fn draft_within<V: Clone + PartialEq>(
    limit: usize,
    desk: &mut Desk<V>,
    base: u64,
    known: Known<V>,
    (commands, mut turned_away): (&[Command], Vec<usize>),
    here: Here,
) -> Draft<V> {
    let (stored, now) = (&known.value.entry, here.now);
    let lines = stored.members.len() + stored.queue.len() + commands.len();
    if lines * (Owner::MAX_BYTES + LINE) > limit / 2 {
        turned_away.extend(refused(limit, &desk.observe(&known, now), commands, now));
    }
    if turned_away.is_empty() {
        return desk.draft_above(base, known, commands, here);
    }
    let mut commands = commands.to_vec();
    for &index in &turned_away {
        // This only removes what has expired.
        commands[index] = Command::Force(String::new());
    }
    let mut draft = desk.draft_above(base, known, &commands, here);
    let status = draft.entry.status(String::new(), now, &mut Everyone);
    let busy = Busy::new(RETRY_AFTER, status.holders.first().cloned());
    for index in turned_away {
        draft.answers[index] = Answer::Attempt(Attempt::Busy(busy.clone()));
    }
    draft
}

/// The indexes of the attempts for which there is no room. Shared locks may fill half of `limit`.
/// Writers get another eighth, so that readers cannot keep them out of the queue.
fn refused(limit: usize, entry: &Entry, commands: &[Command], now: Instant) -> Vec<usize> {
    let size = |owner: &Owner| owner.as_str().len() + LINE;
    let holders = entry.members.iter().filter(|it| it.expires > now);
    // An expired waiter keeps its line until it is first in the queue.
    let waiters = entry.queue.iter().skip_while(|it| it.alive_until <= now);
    let mut owners: Vec<&Owner> = holders
        .map(|it| &it.owner)
        .chain(waiters.map(|it| &it.owner))
        .collect();
    let mut used: usize = owners.iter().copied().map(size).sum();
    let mut refused = Vec::new();
    for (index, command) in commands.iter().enumerate() {
        if let Command::Acquire(request) = command
            && !owners.contains(&&request.owner)
        {
            let eighths = if request.mode.is_shared() { 4 } else { 5 };
            if used + size(&request.owner) > limit / 8 * eighths {
                refused.push(index);
            } else {
                used += size(&request.owner);
                owners.push(&request.owner);
            }
        }
    }
    refused
}
