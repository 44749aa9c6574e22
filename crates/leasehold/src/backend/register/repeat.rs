//! Lets a repeated renewal or release pass the unanswered calls of its name.
//!
//! A repeat works on a copy of what this process knows, as another process would. Compare-and-swap
//! orders it against the calls that it passes: whoever loses reads again.

use std::{sync::Arc, time::Duration};

use leasehold_core::register::{Answer, Command, Desk};

use super::{
    interface::{Register, Written},
    patience::Patience,
    queue::{Round, owner},
    store::Shared,
    unwind::catch_panic,
};
use crate::backend::{Failure, Name, hedge::Context};

/// Whether `command` repeats the last `pending` one of its owner, and may pass all of those.
pub(super) fn is_repeat<'a>(command: &Command, pending: impl Iterator<Item = &'a Command>) -> bool {
    use Command::{Annotate, Release, Renew};
    if !matches!(command, Renew(_) | Release(..)) {
        return false;
    }
    let mut repeats = false;
    for earlier in pending.filter(|it| owner(it) == owner(command)) {
        match (earlier, command) {
            (Renew(_), Renew(_)) => repeats = true,
            (Release(_, old), Release(_, new)) if old == new => repeats = true,
            (Renew(_) | Annotate(..), _) => {}
            _ => return false,
        }
    }
    repeats
}

/// The longest TTL that `commands` renew.
pub(super) fn lifetime(commands: &[Command]) -> Option<Duration> {
    let ttl = |command: &Command| match command {
        Command::Renew(it) | Command::Annotate(it, _) => Some(it.ttl.get()),
        _ => None,
    };
    commands.iter().filter_map(ttl).max()
}

impl<R: Register> Shared<R> {
    /// Runs the repeats of `name`, each for as long as its callers wait.
    pub(super) async fn serve_repeats(self: Arc<Self>, name: Name) {
        while let Some((mut round, desk)) = self.names.next_repeats(&name) {
            let Round { commands, callers } = &mut round;
            let context = Context {
                lifetime: lifetime(commands),
                is_repeat: true,
                ..Context::default()
            };
            let outcome = tokio::select! { biased;
                () = callers.gone() => continue,
                it = catch_panic(context.scope(self.repeat(&name, commands, desk))) => it,
            };
            let outcome = outcome.unwrap_or_else(Err);
            if outcome.is_ok() {
                self.names.mark_passed(&name);
            }
            round.callers.answer(outcome.map_err(Failure::maybe_sent));
        }
    }

    async fn repeat(
        &self,
        name: &Name,
        commands: &[Command],
        mut desk: Desk<R::Version>,
    ) -> Result<Vec<Answer>, Failure> {
        let (mut patience, mut refused) = (Patience::new(self, commands), None);
        loop {
            let known = self.look(name, false).await?;
            // The row is locked, probably by the original's commit. Retries would only add load.
            if refused.as_ref() == Some(&known.version) {
                return Err(Failure::no_answer("an earlier write is still committing"));
            }
            let next = desk.draft_above(self.base(&known), known, commands, self.here());
            let draft = self.encode(name, next);
            if !draft.next.matters {
                return Ok(draft.next.answers);
            }
            if let Written::Done(_) = self.register.write(&[draft.change()]).await? {
                self.announce(&draft);
                return Ok(draft.next.answers);
            }
            refused = Some(draft.next.seen);
            patience.pause().await?;
        }
    }
}
