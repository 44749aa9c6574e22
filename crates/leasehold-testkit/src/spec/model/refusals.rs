//! When a call may be refused.

use super::{
    super::sequence::{Call, Ms},
    Begun, Checked, Model, SLOW,
    lock::{Guard, Lock, are_compatible, at_least},
};

impl Model {
    /// A lock is busy only if something may have been in the way, and for the whole wait.
    pub(super) fn check_refusal(&self, call: &Begun, now: Ms, code: &str) -> Checked {
        let (step, id) = (&call.step, call.step.lock);
        let lock = &self.locks[&id];
        // A job's run marker outlasts its lock by up to two periods.
        let marker = |it: &Lock| {
            let is_same_job = step.is_job() && it.terms.is_job() && it.terms.hold == step.hold;
            4 * step.hold * u64::from(is_same_job)
        };
        let is_taken = |names: &Vec<&str>| {
            let may_block = |it: &&Lock| {
                it.meets_on(lock, names) && it.gone.is_none_or(|at| at + marker(it) >= call.began)
            };
            let others = self.locks.values().filter(may_block);
            let mut modes: Vec<_> = others.map(|it| it.strongest_mode(call.began)).collect();
            modes.push(step.mode());
            !are_compatible(&modes)
        };
        // Its own earlier attempt can be in the way.
        let is_blocked = lock.choices().iter().all(is_taken) || self.may_fail(call, now);
        require!(
            is_blocked,
            Outcome,
            id,
            "{code} although nothing is in the way"
        );
        let is_over = now >= call.began + at_least(step.wait);
        require!(is_over, Outcome, id, "{code} before the end of its wait");
        let can_conflict = step.mode().is_shared();
        require!(
            code == "busy" || can_conflict,
            Outcome,
            id,
            "a mutex has a conflict"
        );
        Ok(())
    }

    /// A call on a lease is refused as `lost` if that may have ended, and as a `conflict` if the
    /// same client has a guard for it.
    pub(super) fn check_lease_refusal(
        &mut self,
        call: &Begun,
        now: Ms,
        code: &str,
        reason: &str,
    ) -> Checked {
        let (step, id) = (&call.step, call.step.lock);
        let lock = &self.locks[&id];
        let own = lock.guards.last().filter(|it| it.client == step.client);
        if code == "conflict" {
            let has_guard = |it: &Guard| it.is_open && it.invalid.is_none_or(|at| at >= call.began);
            let claims = |it: &Begun| it.step.client == step.client && it.step.call.claims_lease();
            // A package cleans up after a cancelled call in the background.
            let lag = if self.is_virtual() { 0 } else { SLOW };
            let is_recent = |&(by, at): &(usize, Ms)| by == step.client && at + lag >= call.began;
            let is_true = own.is_some_and(has_guard)
                || self.calls_of(id).any(claims)
                || lock.claims.iter().any(is_recent);
            require!(
                is_true,
                Outcome,
                id,
                "a conflict, although its client has no guard"
            );
            return Ok(());
        }
        // This reply can be the first sign of its own guard's loss.
        let has_cause = || {
            self.check_loss(id, lock.guards.len() - 1, reason, now)
                .is_ok()
        };
        let has_lost = own.is_some_and(|it| it.is_open && (it.invalid.is_some() || has_cause()));
        let is_outdated = call.has_write_lease && lock.may_be_reader;
        let may_be_over = has_lost || is_outdated || !self.is_promised(id, now);
        require!(
            may_be_over,
            LossHasCause,
            id,
            "{:?} says that it is lost",
            step.call
        );
        if step.call == Call::ReleaseLease && !has_lost {
            self.lock(id).is_undermined = true;
        }
        Ok(())
    }
}
