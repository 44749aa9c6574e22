//! What must hold after every step.

use leasehold_core::{
    lease::{self, Loss},
    lifecycle::{Actions, Event, Phase},
};

use super::{Caller, MIN_HOLD, Owner, State};

/// What must hold, in the order of [`Rule`].
pub(super) const RULES: [&str; 11] = [
    "one guard per owner",
    "one release in flight",
    "no guard or new request while a release is pending",
    "the minimum hold survives, if the guard reached its caller",
    "every possible grant is released or handed over",
    "a lease that was handed over is only released on request",
    "only a caller, a shutdown, a maximum hold or the store's reply starts a release",
    "the end of a guard is final, and announced",
    "a guard ends at its deadline, and when the store says so",
    "no guard is valid after a shutdown",
    "a notification wakes a waiter, and has its grant renewed at once",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Rule {
    OneGuard,
    OneRelease,
    ReleaseIsLast,
    MinimumHold,
    NoLeak,
    HandOverStays,
    ReleaseHasCause,
    EndIsFinal,
    Loss,
    Shutdown,
    Wake,
}

impl State {
    /// The rules about one event, which found its owner as in `before`.
    pub(super) fn check_step(&mut self, at: usize, before: &Owner, event: Event, actions: Actions) {
        let (owner, now) = (self.owners[at].clone(), self.now());
        let (old, new) = (&before.lifecycle, &owner.lifecycle);
        self.require(
            !(actions.release && before.has_background_release),
            Rule::OneRelease,
        );
        if owner.releases() > 0 || matches!(new.phase(), Phase::Converting(_)) {
            let earned = MIN_HOLD.filter(|_| owner.was_delivered && !owner.was_missing);
            self.require(new.terms().min_hold == earned, Rule::MinimumHold);
        }
        let is_second = event == Event::Reserve && before.caller.is_some();
        self.require(!is_second || actions.refusal.is_some(), Rule::OneGuard);
        let is_reserved = old.phase() == Phase::Reserved;
        let is_refused = event == Event::ReleaseLease && actions.refusal.is_some();
        self.require(!(is_reserved && is_refused), Rule::NoLeak);
        self.require(
            !is_reserved || new.phase() == Phase::Reserved || actions.wake,
            Rule::Wake,
        );
        let is_capped =
            now >= new.lease().cap() && new.lease().state() == lease::State::Lost(Loss::Expired);
        let has_cause = match event {
            Event::Release | Event::ReleaseLease | Event::CallerGone | Event::Shutdown => true,
            Event::Convert(_) | Event::Converted { .. } => !new.is_held(),
            Event::Granted { .. } => self.is_closed,
            _ => owner.was_missing && !before.was_missing,
        };
        self.require(
            has_cause || is_capped || owner.releases() <= before.releases(),
            Rule::ReleaseHasCause,
        );
        self.require(!is_capped || new.phase() != Phase::Lost, Rule::NoLeak);
        let (was, is) = (old.lease().state(), new.lease().state());
        let is_granted = matches!(event, Event::Granted { .. });
        self.require(was.is_held() || was == is || is_granted, Rule::EndIsFinal);
        self.require(
            old.phase() != Phase::Done || new.phase() == Phase::Done,
            Rule::EndIsFinal,
        );
        let is_lost = was.is_held() && matches!(is, lease::State::Lost(_));
        self.require(actions.signal_loss || !is_lost, Rule::EndIsFinal);
        self.require(
            actions.wake || !old.is_held() || new.is_held(),
            Rule::EndIsFinal,
        );
        self.require(!new.is_held() || now < new.lease().deadline(), Rule::Loss);
        self.require(
            actions.reschedule || old.wake_at() == new.wake_at(),
            Rule::Wake,
        );
        self.require(
            actions.wake
                || before.was_overtaken
                || !owner.was_overtaken
                || old.clone().inbox() == new.clone().inbox(),
            Rule::Wake,
        );
        let needs_renewal = is_granted && owner.was_overtaken && new.is_held();
        self.require(!needs_renewal || new.wake_at() == Some(now), Rule::Wake);
    }

    /// The rules about all owners together.
    pub(super) fn check(&mut self) {
        let count = |is: fn(&Owner) -> bool| self.owners.iter().filter(|it| is(it)).count();
        let guards = count(|it| it.lifecycle.is_held());
        let releases: usize = self.owners.iter().map(Owner::releases).sum();
        let requests = count(|it| matches!(it.caller, Some(Caller::Adopts | Caller::Converts(_))));
        let is_idle = count(|it| it.caller.is_some()) + releases == 0;
        let is_clean = self.registered.is_none() && (!self.is_stored || self.is_handed_over);
        let revoked = count(|it| (it.was_revoked || it.was_missing) && it.lifecycle.is_held());
        self.require(guards <= 1, Rule::OneGuard);
        self.require(releases <= 1, Rule::OneRelease);
        self.require(releases == 0 || guards + requests == 0, Rule::ReleaseIsLast);
        self.require(releases == 0 || !self.is_handed_over, Rule::HandOverStays);
        self.require(!is_idle || is_clean, Rule::NoLeak);
        self.require(revoked == 0, Rule::Loss);
        self.require(!self.is_closed || guards == 0, Rule::Shutdown);
    }

    fn require(&mut self, holds: bool, rule: Rule) {
        self.broken = self.broken.or((!holds).then_some(rule));
    }
}
