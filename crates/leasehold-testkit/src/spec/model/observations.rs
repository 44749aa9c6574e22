//! What guards and the store may show, and what they must show soon.

use super::{
    super::sequence::{Call, Holder, Kind, Ms, Policy, Reply, Snapshot, Step, lock_of, mode_name},
    Checked, Model, Rule, Violation,
    lock::{Lock, are_compatible},
};

/// How long a dead waiter keeps its place, and then the lease that it may be handed.
const DEAD_WAITER: Ms = 2 * 9_000;

impl Model {
    /// A `check` of each guard that the program still has.
    pub(in super::super) fn guard_checks(&self) -> Vec<Step> {
        let check = |(&lock, it): (&usize, &Lock)| {
            let guard = it.guards.last().filter(|it| !it.is_moved)?;
            let (call, client) = (Call::Check, guard.client);
            // An adoption replaces the client's guard before its reply arrives here.
            let adopts = |step: &Step| step.call == Call::Adopt && step.client == client;
            let is_replaced = self.calls_of(lock).any(|it| adopts(&it.step));
            (!self.has_crashed(client) && !is_replaced).then(|| Step {
                call,
                lock,
                client,
                ..Step::default()
            })
        };
        self.locks.iter().filter_map(check).collect()
    }

    /// Judges a `check` that was made between `before` and `now`.
    pub(in super::super) fn see_guard(
        &mut self,
        id: usize,
        before: Ms,
        now: Ms,
        reply: &Reply,
    ) -> Checked {
        self.note_latency(before, now);
        let at = self.locks[&id].guards.len() - 1;
        let guard = self.locks[&id].guards[at].clone();
        let &Reply::Valid(remaining) = reply else {
            let Reply::Failed { reason, .. } = reply else {
                panic!("{reply:?}")
            };
            if guard.is_live() {
                self.check_loss(id, at, reason, now)?;
                self.may_renew(id, guard.client, now, 0);
                let is_calm = !self.was_faulty(guard.client, guard.began, now);
                let lock = self.lock(id);
                // The names of a multi-lock reach their maximum hold at different times.
                if reason == "expired"
                    && guard.may_be_capped(now)
                    && is_calm
                    && !lock.terms.is_multi()
                {
                    lock.releases.push((guard.client, now));
                }
            }
            self.lock(id).guards[at].invalid.get_or_insert(now);
            return Ok(());
        };
        require!(
            guard.invalid.is_none(),
            EndIsFinal,
            id,
            "its guard is valid again"
        );
        let (earliest, latest) = (before + remaining, now + remaining + 2);
        guard.check_floor(id, latest)?;
        let is_capped = guard.policy != Policy::AtMost
            || earliest <= guard.delivered + self.at_most(guard.span);
        require!(is_capped, Expiry, id, "its guard outlasts its maximum hold");
        let longest = self.at_most(self.locks[&id].longest);
        let lock = self.lock(id);
        let is_renewed = lock.ended.is_some_and(|at| earliest > at + longest);
        require!(!is_renewed, EndIsFinal, id, "renewed after its end");
        lock.promised = lock.promised.max(earliest);
        let guard = &mut lock.guards[at];
        guard.last_valid = before;
        guard.floor = guard.floor.max(before + remaining * 98 / 100);
        Ok(())
    }

    pub(in super::super) fn check_exclusion(&self, now: Ms) -> Checked {
        for name in ["a", "b"] {
            let holds =
                |(id, it): &(&usize, &Lock)| it.token(name).is_some() && self.must_block(**id, now);
            let holders = self.locks.iter().filter(holds);
            let (ids, modes): (Vec<usize>, Vec<_>) =
                holders.map(|(id, it)| (id, it.weakest_mode())).unzip();
            require!(
                are_compatible(&modes),
                Exclusion,
                ids[0],
                "{ids:?} hold {name} together"
            );
        }
        Ok(())
    }

    /// Judges a query that was made between `before` and `now`.
    pub(in super::super) fn see_store(
        &mut self,
        query: &Step,
        before: Ms,
        now: Ms,
        reply: &Reply,
    ) -> Checked {
        self.note_latency(before, now);
        let name = query.name.as_str();
        let own = self.locks.iter().filter(|(_, it)| it.has_name(name));
        let ids: Vec<usize> = own.map(|(id, _)| *id).collect();
        let granted = ids.iter().copied();
        let granted = Vec::from_iter(granted.filter(|id| self.locks[id].token(name).is_some()));
        match reply {
            Reply::Status(snapshot) => {
                for id in granted {
                    self.check_kept(id, name, snapshot, now)?;
                }
                if query.client == 0 {
                    self.check_shown(name, snapshot, before, now)?;
                    self.snapshots.insert(name.into(), snapshot.clone());
                    for id in ids {
                        self.learn(id, name, before, now);
                    }
                }
            }
            Reply::Leader(leader) => {
                for id in granted.into_iter().filter(|id| self.is_promised(*id, now)) {
                    let lock = &self.locks[&id];
                    let leads = !lock.weakest_mode().is_shared();
                    let term = leader.as_ref().map(|it| it.0);
                    require!(
                        !leads || term == lock.token(name),
                        Backed,
                        id,
                        "not the leader"
                    );
                    if let Some((_, value)) = leader.as_ref().filter(|_| leads) {
                        self.check_value(id, value, now)?;
                    }
                }
            }
            _ => {
                let is_closed = self.clients[query.client].shut_down.is_some();
                let may_fail = is_closed || self.was_faulty(query.client, before, now);
                require!(may_fail, Outcome, 0, "{:?} fails", query.call);
            }
        }
        Ok(())
    }

    /// The store has what was promised.
    fn check_kept(&self, id: usize, name: &str, snapshot: &Snapshot, now: Ms) -> Checked {
        let lock = &self.locks[&id];
        let is_it = |it: &&Holder| lock_of(&it.owner) == id && Some(it.token) == lock.token(name);
        let holder = snapshot.holders.iter().find(is_it);
        let rounding = if self.differences.coarse_leases {
            1_000
        } else {
            2
        };
        let end = holder.map_or(0, |it| now + it.remaining + rounding);
        let is_exact = self.differences.session.is_none();
        let lasts = |until| holder.is_some() && (end >= until || !is_exact);
        if self.is_promised(id, now) {
            let promised = lock.promised;
            require!(
                lasts(promised),
                Backed,
                id,
                "promised until {promised}: {holder:?}"
            );
            let holder = holder.unwrap();
            require!(!holder.kept, Backed, id, "the store shows it as released");
            let modes = [lock.weakest_mode(), lock.strongest_mode(now)].map(mode_name);
            require!(
                modes.contains(&&*holder.mode),
                TermsSurvive,
                id,
                "held as {}",
                holder.mode
            );
            if let Some(value) = &holder.value {
                self.check_value(id, value, now)?;
            }
        } else if self.must_block(id, now) {
            let until = lock.held_until;
            require!(
                lasts(until),
                MinimumHold,
                id,
                "taken until {until}: {holder:?}"
            );
        }
        Ok(())
    }

    fn check_value(&self, id: usize, value: &str, now: Ms) -> Checked {
        let lock = &self.locks[&id];
        let is_refreshed = lock.guards.len() == 1
            && lock.is_renewed()
            && !self.was_faulty(lock.terms.client, lock.began, now);
        let has_expired = value.is_empty() && self.differences.values_expire && !is_refreshed;
        let is_known = lock.values.iter().any(|(it, _)| it == value);
        require!(
            is_known || has_expired,
            TermsSurvive,
            id,
            "its value is {value:?}"
        );
        Ok(())
    }

    /// The store has nothing else, and nothing for longer than was asked for.
    fn check_shown(&self, name: &str, snapshot: &Snapshot, before: Ms, now: Ms) -> Checked {
        for holder in &snapshot.holders {
            let id = lock_of(&holder.owner);
            require!(
                self.locks.contains_key(&id),
                NoLeftover,
                id,
                "unknown: {holder:?}"
            );
            let (lock, unlike) = (&self.locks[&id], self.differences);
            let is_lease = Some(holder.token) == lock.token(name);
            if is_lease && self.is_promised(id, now) && holder.value.is_none() {
                self.check_value(id, "", now)?;
            }
            let has_hold = lock.terms.hold > 0 && (is_lease || lock.returned.is_none());
            require!(
                !holder.kept || has_hold,
                NoLeftover,
                id,
                "it left a minimum hold"
            );
            let is_over = is_lease && lock.ended.is_some_and(|at| at < before);
            require!(
                holder.kept || !is_over,
                EndIsFinal,
                id,
                "held after its end"
            );
            let longest = now + self.at_most(lock.longest);
            let is_active = lock.is_renewed() || self.calls_of(id).next().is_some();
            let limit = match lock.returned {
                _ if unlike.clients_time_expiry => longest,
                // The rest of a permit's hold counts anew after a hand-over.
                _ if holder.kept && lock.terms.kind == Kind::Permit && lock.lease.is_some() => {
                    longest
                }
                Some(at) if holder.kept => at + self.grace() + self.at_most(lock.terms.hold),
                _ if is_active => longest,
                _ => lock.expires.max(before),
            };
            let is_late = holder.kept && self.was_faulty(0, lock.began, now);
            let is_bounded =
                unlike.session.is_some() || is_late || before + holder.remaining <= limit;
            require!(
                is_bounded,
                Expiry,
                id,
                "it should end by {limit}: {holder:?}"
            );
        }
        let waiters = snapshot.waiters.iter();
        let queue: Vec<_> = waiters
            .filter_map(|it| self.locks.get(&lock_of(it)))
            .collect();
        for (place, first) in queue.iter().enumerate() {
            let mut behind = queue[place + 1..].iter();
            let is_in_order = !behind.any(|it| self.is_ahead(it, first, now));
            require!(
                is_in_order,
                Fifo,
                first.terms.lock,
                "it has jumped the queue"
            );
        }
        Ok(())
    }

    /// Notes what the observer's new snapshot proves.
    fn learn(&mut self, id: usize, name: &str, before: Ms, now: Ms) {
        let lock = &self.locks[&id];
        let (snapshot, client) = (&self.snapshots[name], lock.terms.client);
        let is_it = |it: &&Holder| lock_of(&it.owner) == id && Some(it.token) == lock.token(name);
        let owner = snapshot
            .holders
            .iter()
            .find(is_it)
            .map(|it| it.owner.clone());
        let owner = owner.filter(|_| lock.terms.name.starts_with(name));
        let waits = snapshot.waiters.iter().any(|it| lock_of(it) == id);
        let is_at_rest = self.calls_of(id).next().is_none()
            && lock
                .returned
                .is_some_and(|at| !lock.tokens.is_empty() || at + self.grace() < before)
            && !self.was_faulty(client, before, now);
        // Where each client times expiries, only a removal is the same for all of them.
        let was_removed = match lock.tokens[..] {
            [] => !self.was_faulty(client, lock.began, now),
            _ => lock.terms.hold == 0 && (lock.ended.is_some() || now < lock.promised),
        };
        let is_gone = is_at_rest
            && (was_removed || !self.differences.clients_time_expiry)
            && lock.terms.names().last() == Some(name)
            && self.shown(id).next().is_none();
        // A multi-lock may hold its other names for their TTL.
        let is_dead = waits && is_at_rest && self.has_crashed(client) && !lock.terms.is_multi();
        let limit = now + self.at_most(DEAD_WAITER);
        if waits && !self.has_crashed(client) && self.was_faulty(client, before, now) {
            // It can be handed the lock before its withdrawal gets through.
            self.may_renew(id, client, now, 0);
        }
        let lock = self.lock(id);
        lock.owner = lock.owner.take().or(owner);
        lock.queued = lock.queued.or(waits.then_some(now));
        lock.gone = lock.gone.or(is_gone.then_some(now));
        if is_gone && !lock.tokens.is_empty() {
            lock.ended.get_or_insert(now);
        }
        if is_dead {
            lock.expires = lock.expires.min(limit);
        }
    }

    /// A lock's entries in the last snapshots, with `None` for a place in a queue.
    fn shown(&self, id: usize) -> impl Iterator<Item = Option<&Holder>> {
        self.snapshots.values().flat_map(move |snapshot| {
            let holders = snapshot
                .holders
                .iter()
                .filter(move |it| lock_of(&it.owner) == id);
            let waiters = snapshot.waiters.iter().filter(move |it| lock_of(it) == id);
            holders.map(Some).chain(waiters.map(|_| None))
        })
    }

    /// What has to happen without another step, each as the violation if it does not.
    pub(in super::super) fn expectations(&self, now: Ms) -> Vec<Violation> {
        let mut all = Vec::new();
        for call in self.calls.values() {
            let step = &call.step;
            let wait = if step.is_job() {
                2 * step.hold
            } else {
                step.wait
            };
            let is_quick = step.is_job() && now < call.began + self.grace();
            if now >= call.began + wait || is_quick {
                all.push(Rule::Progress.broken(step.lock, format!("{:?} hangs", step.call)));
            }
        }
        for (&id, lock) in self.locks.iter().filter(|_| now >= self.blind_until) {
            let mut expect = |is_unmet, rule: Rule, text| {
                if is_unmet {
                    all.push(rule.broken(id, text));
                }
            };
            // A release that met a fault may have been overtaken. Then the lease expires.
            let is_able = |&(by, at): &(usize, Ms)| !self.was_faulty(by, at, now);
            let is_left = self.shown(id).any(|it| it.is_none_or(|it| !it.kept));
            let is_released = lock.releases.iter().any(is_able);
            expect(
                is_released && is_left,
                Rule::NoLeftover,
                "it is still in the store",
            );
            let is_able = !self.was_faulty(lock.terms.client, lock.began, now);
            expect(
                is_able && self.has_spare_name(id),
                Rule::NoLeftover,
                "it has not left the other names",
            );
            let is_active = lock.is_renewed() || self.calls_of(id).next().is_some();
            let is_due = now > lock.expires && !is_active && !self.differences.clients_time_expiry;
            expect(is_due && is_left, Rule::Expiry, "it has not expired");
            let guard = lock.guards.last().filter(|it| it.is_live());
            let is_deaf = guard.zip(lock.notified).is_some_and(|(guard, at)| {
                self.able.notifies_revocation
                    && !self.was_faulty(guard.client, at.min(guard.began), now)
            });
            expect(is_deaf, Rule::Notified, "its guard has not noticed");
            if self.is_waiting(lock) && !self.was_faulty(lock.terms.client, now, now) {
                let is_unseen = self.able.fair && self.shown(id).next().is_none();
                let is_missing = is_unseen && !self.may_yield(lock, now);
                expect(is_missing, Rule::Progress, "it neither holds nor waits");
                expect(
                    self.has_room(lock, now),
                    Rule::Progress,
                    "it waits for a free lock",
                );
            }
        }
        all
    }

    /// Whether a lock that was granted holds or waits for a name that its guard does not have.
    fn has_spare_name(&self, id: usize) -> bool {
        let lock = &self.locks[&id];
        let is_spare = |(name, snapshot): (&String, &Snapshot)| {
            let holders = snapshot.holders.iter().map(|it| &it.owner);
            lock.token(name).is_none()
                && holders.chain(&snapshot.waiters).any(|it| lock_of(it) == id)
        };
        !lock.tokens.is_empty() && self.snapshots.iter().any(is_spare)
    }

    /// See [`Differences::waiters_yield`](super::Differences::waiters_yield).
    fn may_yield(&self, waiter: &Lock, now: Ms) -> bool {
        let others = || self.locks.values().filter(|it| it.meets(waiter));
        let has_given_up = |it: &Lock| {
            let is_recent = it.returned.is_some_and(|at| now < at + 10_000);
            it.terms.client == waiter.terms.client && it.tokens.is_empty() && is_recent
        };
        let looks_overdue = |it: &Lock| {
            let is_low = |holder: &Holder| !holder.kept && holder.remaining < it.longest * 3 / 5;
            !waiter.terms.mode().joins(it.strongest_mode(now))
                && self.shown(it.terms.lock).flatten().any(is_low)
        };
        self.differences.waiters_yield && others().any(has_given_up) && others().any(looks_overdue)
    }

    /// Whether nothing can be in the way of a waiter.
    fn has_room(&self, waiter: &Lock, now: Ms) -> bool {
        let place = |lock: &Lock| {
            let queue = &self.snapshots.get(&waiter.terms.name)?.waiters;
            queue.iter().position(|it| lock_of(it) == lock.terms.lock)
        };
        let is_behind = |other: &Lock| match (place(waiter), place(other)) {
            (Some(own), Some(theirs)) => own < theirs,
            _ => !self.able.fair && self.is_waiting(other) && !other.terms.is_multi(),
        };
        waiter.choices().iter().any(|names| {
            let may_block =
                |it: &&Lock| it.meets_on(waiter, names) && it.gone.is_none() && !is_behind(it);
            let others = self.locks.values().filter(may_block);
            let mut modes: Vec<_> = others.map(|it| it.strongest_mode(now)).collect();
            modes.push(waiter.terms.mode());
            are_compatible(&modes)
        })
    }
}
