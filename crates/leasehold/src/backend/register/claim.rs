//! Acquiring a free name in one round trip, on a register that can choose the fencing token.
//!
//! A compare-and-swap that arrives late fails, because the withdrawal has changed the version. A
//! claim compares nothing, so it has a deadline instead. After one without an answer, the name's
//! commands wait for that deadline, and then read in a way that sees a grant in progress.

use std::time::Duration;

use leasehold_core::{
    FencingToken,
    register::{Answer, Command, Desk, Known},
};

use super::{
    interface::{Claim, Claimed, Register},
    store::Shared,
    wire,
};
use crate::backend::{Attempt, Failure, Name, Sent};

/// How long a claim may take to arrive. A slower one costs a second round trip.
const DEADLINE: Duration = Duration::from_millis(500);

/// How the commands for a name have begun.
pub(super) enum Start<V> {
    /// They are done, with these answers.
    Granted(Vec<Answer>),
    /// With this value, which was read for a grant.
    Opened(Known<V>),
    Nothing,
}

impl<R: Register> Shared<R> {
    /// Settles an earlier claim of `name`, or claims it if `commands` allow that.
    pub(super) async fn start(
        &self,
        name: &Name,
        commands: &[Command],
    ) -> Result<Start<R::Version>, Failure> {
        if !self.register.can_claim() {
            return Ok(Start::Nothing);
        }
        let state = |desk: &mut Desk<_>, unsettled: &mut _| (desk.matters(), *unsettled);
        match (self.names.with_claim(name, state), commands) {
            ((_, Some(deadline)), _) => {
                self.clock.sleep_until(deadline).await;
                let known = self.look(name, true).await?;
                self.names.with_claim(name, |_, it| *it = None);
                Ok(Start::Opened(known))
            }
            // If the client dies, a late grant with a minimum hold would cost a scheduled run.
            ((false, None), [Command::Acquire(request)]) if request.min_hold.is_none() => {
                self.claim(name, commands).await
            }
            _ => Ok(Start::Nothing),
        }
    }

    async fn claim(&self, name: &Name, commands: &[Command]) -> Result<Start<R::Version>, Failure> {
        let (here, free) = (self.here(), self.parse(None)?);
        let with_token = |token: u64| {
            let known = Known {
                floor: token.saturating_sub(1),
                ..free.clone()
            };
            Desk::default().draft(known, commands, here.clone())
        };
        let stand_in = FencingToken::MAX.get();
        let draft = with_token(stand_in);
        if !matches!(draft.answers[..], [Answer::Attempt(Attempt::Granted(_))]) {
            return Ok(Start::Nothing);
        }
        let text = wire::to_text(&draft.value);
        let text = text.replace(&format!(" {stand_in} "), &format!(" {} ", Claim::TOKEN));
        let key = format!("{}{name}", self.prefix);
        let sent = self.clock.now();
        let deadline = sent.after(DEADLINE);
        self.names.with_claim(name, |_, it| *it = Some(deadline));
        let claim = Claim {
            key: &key,
            text: &text,
            deadline,
        };
        let claimed = self.register.claim(claim).await;
        if !claimed.as_ref().is_err_and(|it| it.sent() == Sent::Maybe) {
            self.names.with_claim(name, |_, it| *it = None);
        }
        match claimed? {
            Claimed::Granted { version, token } => {
                let draft = with_token(token);
                self.names
                    .at(name, |desk| desk.wrote(&draft, Some(version)));
                Ok(Start::Granted(draft.answers))
            }
            Claimed::Found(found) => {
                self.latency.record(self.clock.now() - sent);
                self.parse(found).map(Start::Opened)
            }
        }
    }
}
