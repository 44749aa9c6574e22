//! What is known of one acquisition, and what follows from it.

use leasehold::Mode;

use super::{
    super::{
        rust::millis,
        sequence::{Call, Kind, Ms, Policy, Step},
    },
    Checked, Model, RECOVERY,
};

#[derive(Debug, Default)]
pub(super) struct Lock {
    /// The step that acquires it.
    pub(super) terms: Step,
    pub(super) began: Ms,
    /// When the acquiring call ended, with or without a guard.
    pub(super) returned: Option<Ms>,
    /// When it was first seen in the queue.
    pub(super) queued: Option<Ms>,
    pub(super) is_aborted: bool,
    /// One for each name, once a guard has reached the caller.
    pub(super) tokens: Vec<u64>,
    /// The first guard, and those from adoptions and downgrades.
    pub(super) guards: Vec<Guard>,
    /// As inspection showed it.
    pub(super) owner: Option<String>,
    pub(super) lease: Option<String>,
    /// That text was made by a guard that had been downgraded.
    pub(super) is_read_lease: bool,
    /// The TTL of its guard or its lease, and the longest that was ever asked for.
    pub(super) ttl: Ms,
    pub(super) longest: Ms,
    pub(super) may_be_reader: bool,
    pub(super) downgraded: Option<Ms>,
    /// The values that the store may show, each with the end of its call.
    pub(super) values: Vec<(String, Option<Ms>)>,
    /// The store keeps the lease at least until then, unless somebody ends it.
    pub(super) promised: Ms,
    /// The name stays taken at least until then, unless it is force-released.
    pub(super) held_until: Ms,
    /// The store has forgotten it by then, unless a guard or a call renews it.
    pub(super) expires: Ms,
    /// The clients that have begun to release it, and when.
    pub(super) releases: Vec<(usize, Ms)>,
    /// How many adoptions have begun.
    pub(super) adoptions: usize,
    /// The clients that have adopted it or closed its guard, and when that ended.
    pub(super) claims: Vec<(usize, Ms)>,
    /// Somebody other than its newest guard may have released it.
    pub(super) is_undermined: bool,
    pub(super) is_forced: bool,
    pub(super) is_asked: bool,
    /// When a force-release or a request to release began that the store has confirmed.
    pub(super) notified: Option<Ms>,
    /// Since when the lease is certainly over. Its minimum hold may go on.
    pub(super) ended: Option<Ms>,
    /// Since when nothing of it is in any client's way.
    pub(super) gone: Option<Ms>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    pub(super) client: usize,
    pub(super) policy: Policy,
    pub(super) span: Ms,
    /// Its policy counts from some time between these two.
    pub(super) began: Ms,
    pub(super) delivered: Ms,
    /// Its deadline is never earlier.
    pub(super) floor: Ms,
    pub(super) progress: Ms,
    pub(super) last_valid: Ms,
    /// No release, conversion or shutdown has begun.
    pub(super) is_open: bool,
    pub(super) is_downgraded: bool,
    /// The program no longer has it.
    pub(super) is_moved: bool,
    /// Since when it must say that it is not held.
    pub(super) invalid: Option<Ms>,
}

/// The least that is left of `span` after the allowance for drift, on a clock that runs fast.
pub(super) const fn at_least(span: Ms) -> Ms {
    (span * 97 / 100).saturating_sub(5)
}

/// Whether holders in these modes can hold together.
pub(super) fn are_compatible(modes: &[Mode]) -> bool {
    let weight: u32 = modes.iter().map(|it| it.weight()).sum();
    let fits = |it: &Mode| it.joins(modes[0]) && (it.limit() == 0 || weight <= it.limit());
    modes.len() < 2 || modes.iter().all(fits)
}

impl Guard {
    pub(super) fn is_live(&self) -> bool {
        self.is_open && self.invalid.is_none()
    }

    /// Whether its client may have released the lock at the end of the maximum hold.
    pub(super) fn may_be_capped(&self, now: Ms) -> bool {
        self.is_open && self.policy == Policy::AtMost && now >= self.began + at_least(self.span)
    }

    pub(super) fn check_floor(&self, id: usize, deadline: Ms) -> Checked {
        let which = if self.is_downgraded {
            "downgraded guard"
        } else {
            "guard"
        };
        let early = self.floor.saturating_sub(deadline);
        require!(early == 0, FullTtl, id, "its {which} ends {early} ms early");
        Ok(())
    }

    /// Raises the floor to `ttl` after `began`, within the policy's cap.
    pub(super) fn lasts(&mut self, began: Ms, ttl: Ms) {
        let cap = match self.policy {
            Policy::AtMost => self.began + at_least(self.span),
            _ => Ms::MAX,
        };
        self.floor = self.floor.max(cap.min(began + at_least(ttl)));
    }
}

impl Lock {
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.terms.names().any(|it| it == name)
    }

    pub(super) fn meets(&self, other: &Self) -> bool {
        self.terms.lock != other.terms.lock && other.terms.names().any(|it| self.has_name(it))
    }

    pub(super) fn token(&self, name: &str) -> Option<u64> {
        let at = self.terms.names().position(|it| it == name)?;
        self.tokens.get(at).copied().filter(|it| *it > 0)
    }

    /// The names of which none may be in its way: all together, or for [`Kind::Any`] each alone.
    pub(super) fn choices(&self) -> Vec<Vec<&str>> {
        match self.terms.kind {
            Kind::Any => self.terms.names().map(|it| vec![it]).collect(),
            _ => vec![self.terms.names().collect()],
        }
    }

    /// Whether it is in the way of `other` on one of these `names`.
    pub(super) fn meets_on(&self, other: &Self, names: &[&str]) -> bool {
        self.terms.lock != other.terms.lock && names.iter().any(|it| self.has_name(it))
    }

    /// The mode that admits the most others, of those that it may have.
    pub(super) const fn weakest_mode(&self) -> Mode {
        if self.may_be_reader {
            Mode::Read
        } else {
            self.terms.mode()
        }
    }

    /// The mode that admits the fewest others, of those that it may have had `since`.
    pub(super) fn strongest_mode(&self, since: Ms) -> Mode {
        match self.downgraded {
            Some(at) if at < since => Mode::Read,
            _ => self.terms.mode(),
        }
    }

    pub(super) fn is_renewed(&self) -> bool {
        let renews = |it: &Guard| matches!(it.policy, Policy::UntilReleased | Policy::AtMost);
        self.active_guard().is_some_and(renews)
    }

    /// The other names of a multi-lock are renewed after one is lost.
    fn active_guard(&self) -> Option<&Guard> {
        let is_active = |it: &&Guard| it.is_live() || it.is_open && self.terms.is_multi();
        self.guards.last().filter(is_active)
    }
}

impl Model {
    pub(super) fn may_be_forced(&self, id: usize) -> bool {
        self.locks[&id].is_forced || self.is_in_flight(id, Call::ForceRelease)
    }

    fn may_be_undermined(&self, id: usize) -> bool {
        self.locks[&id].is_undermined || self.is_in_flight(id, Call::ReleaseLease)
    }

    /// Whether the store must have the lease at `now`.
    pub(super) fn is_promised(&self, id: usize, now: Ms) -> bool {
        let lock = &self.locks[&id];
        let is_converting = self.calls_of(id).any(|it| it.step.call.converts_guard());
        now < lock.promised
            && lock.releases.is_empty()
            && !lock.guards.last().is_some_and(|it| it.may_be_capped(now))
            && !(is_converting || self.may_be_forced(id) || self.may_be_undermined(id))
    }

    /// Whether the store must have the lease or its minimum hold at `now`.
    pub(super) fn must_block(&self, id: usize, now: Ms) -> bool {
        self.is_promised(id, now) || now < self.locks[&id].held_until && !self.may_be_forced(id)
    }

    /// `step` with the TTL that the store can give.
    pub(super) fn capped(&self, step: &Step) -> Step {
        let cap = self
            .differences
            .session
            .map_or(Ms::MAX, |(it, _)| millis(it));
        Step {
            ttl: step.ttl.min(cap),
            ..step.clone()
        }
    }

    /// The longest that a store makes of `ttl`.
    pub(super) fn at_most(&self, ttl: Ms) -> Ms {
        let ttl = ttl + self.differences.session.map_or(0, |(_, it)| millis(it));
        match self.differences.coarse_leases {
            true => ttl + ttl / 10 + 3_000,
            false => ttl + ttl / 50 + 100,
        }
    }

    /// Notes that `client` may have sent a request for `ttl` as late as `now`.
    pub(super) fn may_renew(&mut self, id: usize, client: usize, now: Ms, ttl: Ms) {
        let (lock, unlike) = (&self.locks[&id], self.differences);
        let ttl = ttl.max(if unlike.coarse_leases {
            lock.longest
        } else {
            lock.ttl
        });
        // A request can wait in a buffer for as long as a fault lasts.
        let faults = self.faults_of(client).filter(|it| it.contains(&now));
        let delay = faults.map(|it| RECOVERY.max(it.end() - now)).max();
        // A guard goes on renewing for a while after each report of progress.
        let guard = lock
            .active_guard()
            .filter(|it| it.policy == Policy::WhileProgress);
        let now = now + guard.map_or(0, |it| it.span);
        let end = now + self.grace() + self.at_most(ttl) + delay.unwrap_or(0);
        let lock = self.lock(id);
        lock.expires = lock.expires.max(end);
    }

    /// An adopted guard renews once in the background, even under `Policy::Never`. A fault of
    /// `client` can delay that renewal, which restarts a coarse lease in full.
    pub(super) fn delay_adoptions(&mut self, client: usize, now: Ms) {
        let delayed = |(&id, lock): (&usize, &Lock)| {
            let guard = lock.guards.get(1..)?.last().filter(|it| it.is_live())?;
            let answered = now.min(guard.delivered + self.grace());
            (guard.policy == Policy::Never
                && !guard.is_downgraded
                && [0, guard.client].contains(&client)
                && self.was_always_faulty(guard.client, answered, now))
            .then_some((id, guard.client))
        };
        for (id, client) in Vec::from_iter(self.locks.iter().filter_map(delayed)) {
            self.may_renew(id, client, now, 0);
        }
    }

    /// Whether `first` has a place in the queue that `second` must respect.
    pub(super) fn is_ahead(&self, first: &Lock, second: &Lock, now: Ms) -> bool {
        let Step {
            client, ttl, wait, ..
        } = first.terms;
        let is_reliable = self.is_waiting(first)
            && !first.terms.is_multi()
            && (self.is_virtual() || ttl > 5_000)
            && !self.was_faulty(client, first.began, now);
        let is_earlier = first.queued.is_some_and(|it| it < second.began);
        self.able.fair && is_reliable && is_earlier && now < first.began + at_least(wait)
    }

    /// Whether the lock's caller waits for it and will take it.
    pub(super) fn is_waiting(&self, lock: &Lock) -> bool {
        let terms = &lock.terms;
        let is_open = self.clients[terms.client].shut_down.is_none();
        lock.returned.is_none()
            && terms.wait > 0
            && terms.cancel == 0
            && !lock.is_aborted
            && is_open
    }

    /// Checks that the history explains why guard number `guard` is lost for `reason` at `now`.
    pub(super) fn check_loss(&self, id: usize, guard: usize, reason: &str, now: Ms) -> Checked {
        let lock = &self.locks[&id];
        let guard = &lock.guards[guard];
        let (is_forced, is_undermined) = (self.may_be_forced(id), self.may_be_undermined(id));
        let has_cause = match reason {
            "revoked" => {
                let is_asked = lock.is_asked || self.is_in_flight(id, Call::AskToRelease);
                is_forced || is_asked || is_undermined && self.differences.deletion_is_revoked
            }
            "missing" | "taken" => is_forced || is_undermined || now >= lock.promised,
            "expired" => {
                let policy_ends = match guard.policy {
                    Policy::UntilReleased => Ms::MAX,
                    Policy::Never => 0,
                    Policy::AtMost => guard.began + at_least(guard.span),
                    Policy::WhileProgress => guard.progress + at_least(guard.span),
                };
                // A holder tolerates an outage of about two thirds of its TTL.
                let from = now.saturating_sub(lock.terms.ttl / 2).max(guard.began);
                let was_cut_off = self.was_always_faulty(guard.client, from, guard.last_valid);
                guard.check_floor(id, now)?;
                // A minimum hold and a lease that was handed over can need a write to be renewed.
                let needs_space = lock.terms.hold > 0 || lock.guards.len() > 1;
                let mut faults = self.faults_between(guard.client, lock.began, now);
                let was_renewable = !needs_space && faults.all(|it| it.kind == Call::Full);
                require!(
                    now >= policy_ends || !was_cut_off || !was_renewable,
                    HarmlessRefusal,
                    id,
                    "lost although the store refused only writes"
                );
                now >= policy_ends || was_cut_off
            }
            "session_ended" => self.was_faulty(guard.client, guard.began, now),
            _ => false,
        };
        require!(
            has_cause,
            LossHasCause,
            id,
            "lost as `{reason}`, which nothing explains"
        );
        Ok(())
    }
}
