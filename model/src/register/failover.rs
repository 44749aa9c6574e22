//! A standby that lacks the last writes takes over, and holders reclaim their leases.
//!
//! The grace period lasts until every holder has renewed, which is the assumption that the manual
//! states. The model has one mutex, and neither a force-release nor a client that ignores the period.
//! [`crate::epoch`] checks the tokens.

use std::time::Duration;

use leasehold_core::{
    Instant, Mode, Reclaim,
    register::{Command, Grace, GracePeriod},
};

use super::{Cell, Mutant, Register, Stage, State, Step};

/// Which server answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Primary {
    /// The first, whose standby has every write.
    #[default]
    Followed,
    /// The first, whose standby has stopped at this value.
    Ahead(Option<Cell>),
    /// The standby, in the grace period of an epoch with this base.
    InGrace(u64),
    /// The same afterwards.
    Settled(u64),
}

impl State {
    pub(super) const fn base(&self) -> u64 {
        match self.primary {
            Primary::InGrace(base) | Primary::Settled(base) => base,
            _ => 0,
        }
    }

    pub(super) fn advance_failover(&mut self) -> Option<()> {
        self.primary = match std::mem::take(&mut self.primary) {
            Primary::Followed => Primary::Ahead(self.cell.clone()),
            Primary::Ahead(cell) => {
                self.cell = cell;
                // No version of the former server matches.
                (self.cell.iter_mut()).for_each(|it| it.version += 1_000_000);
                for client in &mut self.clients {
                    client.notification = None;
                    if let Stage::Holding(_, token) = client.stage {
                        client.unconfirmed = Some(token);
                    }
                }
                Primary::InGrace(self.last_token)
            }
            Primary::InGrace(base) => Primary::Settled(base),
            Primary::Settled(_) => return None,
        };
        Some(())
    }
}

impl Register {
    pub(super) fn failover_step(&self, state: &State) -> Option<Step> {
        let mut clients = state.clients.iter();
        let is_early = matches!(state.primary, Primary::InGrace(_))
            && clients.any(|it| it.unconfirmed.is_some() && matches!(it.stage, Stage::Holding(..)));
        let may_advance = !is_early || self.mutant == Mutant::EndsGraceEarly;
        (self.fails_over && may_advance).then_some(Step::Failover)
    }

    /// What the shipped [`GracePeriod`] asks of the client `at`.
    pub(super) fn grace(&self, state: &State, at: usize, commands: &[Command]) -> Option<Grace> {
        let is_acquire = matches!(commands, [Command::Acquire(_)]);
        let is_ignored = self.mutant == Mutant::GrantsInGrace && is_acquire;
        if !matches!(state.primary, Primary::InGrace(_)) || is_ignored {
            return None;
        }
        let (client, now) = (&state.clients[at], self.clock(state, at));
        let lease_of = |_: &_, is_release| {
            let is_valid = is_release || matches!(client.stage, Stage::Holding(..));
            let token = client.unconfirmed.filter(|_| is_valid)?;
            (self.mutant != Mutant::NeverReclaims).then(|| Reclaim {
                mode: Mode::Exclusive,
                token,
                ttl: self.ttl(),
                granted: None,
                confirmed: Instant::ORIGIN,
            })
        };
        GracePeriod::new(GracePeriod::LENGTH, Duration::ZERO, now).at(now, commands, lease_of)
    }
}
