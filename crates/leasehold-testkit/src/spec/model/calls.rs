//! What each call changes, and what it may return.

use leasehold::Mode;

use super::{
    super::sequence::{Call, Kind, Ms, Policy, Reply, Step},
    Begun, Checked, Model, SLOW,
    lock::{Guard, are_compatible, at_least},
};

impl Model {
    /// Notes that a call begins. Returns its id, and the step with its client and arguments.
    pub(in super::super) fn begin(&mut self, mut step: Step, now: Ms) -> (usize, Step) {
        let (id, call) = (step.lock, step.call);
        if call == Call::Acquire {
            let terms = self.capped(&step);
            let lock = self.locks.entry(id).or_default();
            (lock.ttl, lock.began, lock.terms) = (terms.ttl, now, terms);
        }
        let (mut guard, mut was_open) = (0, false);
        if let Some(lock) = self.locks.get_mut(&id) {
            lock.longest = lock.longest.max(step.ttl).max(step.hold);
            guard = lock.guards.len().saturating_sub(1);
            was_open = lock.guards.last().is_some_and(|it| it.is_open);
            step.name = lock.terms.name.clone();
            lock.adoptions += usize::from(call == Call::Adopt);
            match call {
                Call::Acquire | Call::Proclaim => lock.values.push((step.value.clone(), None)),
                Call::Abort => (lock.is_aborted, step.client) = (true, lock.terms.client),
                Call::ForceRelease | Call::AskToRelease => {
                    step.name.truncate(1);
                    step.value = lock.owner.clone().unwrap();
                }
                Call::Downgrade => lock.may_be_reader |= lock.terms.mode() == Mode::Exclusive,
                _ if call.takes_lease() => step.value = lock.lease.clone().unwrap(),
                _ => {}
            }
            if call.takes_guard() {
                step.client = lock.guards[guard].client;
            }
        }
        if call.releases_guard() || call.converts_guard() {
            self.close(id, now);
            self.lock(id).guards[guard].is_moved = call != Call::HandOver;
        }
        if call.releases_guard() && was_open {
            self.lock(id).releases.push((step.client, now));
        }
        if call == Call::Shutdown {
            self.clients[step.client].shut_down.get_or_insert(now);
            self.close_guards(step.client, now);
        }
        self.last_call += 1;
        let begun = Begun {
            step: self.capped(&step),
            began: now,
            guard,
            was_open,
            has_write_lease: self.locks.get(&id).is_some_and(|it| !it.is_read_lease),
        };
        self.calls.insert(self.last_call, begun);
        (self.last_call, step)
    }

    /// `None` for a call whose client has crashed.
    pub(in super::super) fn take_call(&mut self, id: usize) -> Option<Begun> {
        self.calls.remove(&id)
    }

    /// Judges the reply of a call, and notes what it proves.
    pub(in super::super) fn end(&mut self, call: &Begun, now: Ms, reply: &Reply) -> Checked {
        let (step, id) = (&call.step, call.step.lock);
        if !step.is_job() {
            self.note_latency(call.began + step.wait + step.stall, now);
        }
        if step.call.claims_lease() {
            self.lock(id).claims.push((step.client, now));
        }
        let is_supported = self.supports(step);
        match reply {
            Reply::Cancelled => self.abandon(call, now),
            Reply::Declined => {
                self.check_refusal(call, now, "busy")?;
                self.abandon(call, now);
            }
            Reply::Failed {
                code,
                reason,
                message,
            } => {
                match code.as_str() {
                    "busy" | "conflict" if step.call == Call::Acquire => {
                        self.check_refusal(call, now, code)?;
                    }
                    "lost" if step.call.takes_guard() => self.lose(call, now, reason)?,
                    "lost" | "conflict" if step.call.takes_lease() => {
                        return self.check_lease_refusal(call, now, code, reason);
                    }
                    _ => {
                        let is_excused = match code.as_str() {
                            "unsupported" => !is_supported,
                            "busy" => step.call == Call::Adopt && self.may_be_marked(call),
                            "unavailable" | "ambiguous" | "closed" => self.may_fail(call, now),
                            // A lock ended before a leader's value or a job's marker was stored, or
                            // while a multi-lock waited for the next.
                            "lost" if step.kind == Kind::Leader || step.is_job() => {
                                self.may_fail(call, now)
                            }
                            "lost" if step.kind == Kind::Any => false,
                            "lost" => step.is_multi() && now >= call.began + step.wait,
                            _ => false,
                        };
                        require!(is_excused, Outcome, id, "{:?} fails: {message}", step.call);
                    }
                }
                self.abandon(call, now);
            }
            _ => {
                let is_closed = self.was_shut_down(call) && !step.call.takes_guard();
                let is_exempt = matches!(step.call, Call::Shutdown | Call::Abort);
                require!(
                    !is_closed || is_exempt,
                    Outcome,
                    id,
                    "succeeds after a shutdown"
                );
                require!(is_supported, Outcome, id, "succeeds without the capability");
                self.succeed(call, now, reply)?;
            }
        }
        Ok(())
    }

    /// Whether another adoption of the lease of `call` may have its marker. That outlasts a crash,
    /// and is released in the background after a guard or a failed adoption.
    fn may_be_marked(&self, call: &Begun) -> bool {
        self.locks[&call.step.lock].adoptions > 1
    }

    /// Notes all that a call may have done whose outcome is unknown.
    pub(super) fn abandon(&mut self, call: &Begun, now: Ms) {
        let (step, id) = (&call.step, call.step.lock);
        let was_refused = self.was_shut_down(call) && !step.call.takes_guard();
        let Some(lock) = self.locks.get_mut(&id) else {
            return;
        };
        match step.call {
            Call::Acquire => {
                lock.returned = Some(now);
                lock.releases.push((step.client, now));
            }
            _ if was_refused => return,
            Call::ForceRelease => return lock.is_forced = true,
            Call::AskToRelease => return lock.is_asked = true,
            Call::ReleaseLease => {
                lock.is_undermined = true;
                // A shutdown that overlaps it may have refused it.
                let is_open = self.clients[step.client].shut_down.is_none();
                // So may a client that has adopted the lease, and a cancelled call hides that.
                let has_adopted = |it: &Guard| it.is_open && it.client == step.client;
                let is_adopted =
                    lock.ended.is_none() && lock.guards.last().is_some_and(has_adopted);
                let is_due = is_open && !is_adopted;
                return lock.releases.extend(is_due.then_some((step.client, now)));
            }
            verb if verb.converts_guard() && call.was_open => {
                lock.guards[call.guard].invalid.get_or_insert(now);
                lock.releases.push((step.client, now));
            }
            _ => {}
        }
        self.may_renew(id, step.client, now, step.ttl.max(step.hold));
    }

    fn succeed(&mut self, call: &Begun, now: Ms, reply: &Reply) -> Checked {
        let (step, id, began) = (&call.step, call.step.lock, call.began);
        if step.call == Call::Shutdown {
            self.confirm_shutdown(call, now);
            return Ok(());
        }
        self.check_success(call, now)?;
        let is_faulty = self.was_faulty(step.client, began, now);
        self.may_renew(id, step.client, now, step.ttl.max(step.hold));
        let lock = self.lock(id);
        match (step.call, reply) {
            (_, Reply::Granted { tokens, ttl }) => return self.grant(call, now, tokens, *ttl),
            (_, Reply::Lease(text)) => {
                lock.ttl = lock.ttl.max(step.ttl);
                let ttl = text.parse::<leasehold::Lease>().unwrap().ttl().as_millis();
                lock.promised = lock.promised.max(began + at_least(step.ttl.max(ttl)));
                lock.lease = Some(text.clone());
                if step.call.converts_guard() {
                    lock.is_read_lease = lock.downgraded.is_some();
                    lock.guards[call.guard].invalid.get_or_insert(now);
                }
            }
            (Call::Extend, _) => {
                lock.guards[call.guard].lasts(began, step.ttl);
                lock.promised = lock.promised.max(lock.guards[call.guard].floor);
            }
            (Call::Proclaim, _) => {
                let values = &mut lock.values;
                values.retain(|(_, end)| end.is_none_or(|end| end >= began));
                let own = values.iter_mut().filter(|(value, _)| *value == step.value);
                own.for_each(|(_, end)| *end = Some(now));
            }
            (Call::Progress, _) => {
                let guard = &mut lock.guards[call.guard];
                // A report after the guard has stalled may come too late for a renewal.
                if now < guard.progress + at_least(guard.span) {
                    guard.progress = began;
                }
            }
            (Call::ForceRelease, Reply::Answer(true)) => {
                // After another process's release, it ends a minimum hold, which has no guard.
                (lock.is_forced, lock.notified) = (true, (!lock.is_undermined).then_some(began));
                if !lock.terms.is_multi() {
                    lock.ended.get_or_insert(now);
                }
            }
            (Call::AskToRelease, Reply::Answer(true)) => {
                lock.is_asked = true;
                // A client that is adopting the lease may miss the request.
                let grace = self.grace();
                let lock = self.lock(id);
                let is_settled = |it: &Guard| it.is_open && it.delivered + grace < began;
                if lock.guards.last().is_some_and(is_settled) {
                    lock.notified = Some(began);
                }
            }
            // A retry may have found the effect of its own first attempt.
            (_, Reply::Answer(false)) if is_faulty => self.abandon(call, now),
            (Call::ReleaseLease, _) => {
                lock.ended.get_or_insert(now);
                self.abandon(call, now);
            }
            (verb, _) if verb.releases_guard() && self.is_confirmed(call, now) => {
                let is_virtual = self.is_virtual();
                let lock = self.lock(id);
                lock.ended.get_or_insert(now);
                // A rate limit counts from the grant's arrival, which only virtual time shows exactly.
                let is_rate_limit = is_virtual && lock.terms.kind == Kind::Permit;
                let since = lock
                    .returned
                    .filter(|_| is_rate_limit && lock.terms.hold > 0);
                lock.held_until = since.unwrap_or(lock.began) + at_least(lock.terms.hold);
            }
            _ => {}
        }
        Ok(())
    }

    /// `run` and the packages stop waiting for the store after a second.
    fn is_confirmed(&self, call: &Begun, now: Ms) -> bool {
        let is_calm = !self.was_faulty(call.step.client, call.began, now);
        call.was_open && call.step.call != Call::Drop && now < call.began + SLOW && is_calm
    }

    /// Nothing succeeds on a guard or a lease that had ended before the call.
    fn check_success(&self, call: &Begun, now: Ms) -> Checked {
        let (step, id) = (&call.step, call.step.lock);
        let (lock, verb) = (&self.locks[&id], step.call);
        let is_before = |at: Option<Ms>| at.is_some_and(|at| at < call.began);
        let is_local = matches!(verb, Call::Drop | Call::Progress)
            || verb.releases_guard() && !call.was_open
            || verb == Call::Downgrade && lock.terms.mode() != Mode::Exclusive
            || verb == Call::Downgrade && lock.downgraded.is_some();
        if is_local || !(verb.takes_guard() || verb.takes_lease()) {
            return Ok(());
        }
        if verb.takes_guard() {
            let was_valid = call.was_open && !is_before(lock.guards[call.guard].invalid);
            require!(
                was_valid,
                EndIsFinal,
                id,
                "{verb:?} succeeds on a guard that had ended"
            );
        }
        // A release that is repeated cannot know who removed the lease.
        let is_release = verb.releases_guard() || verb == Call::ReleaseLease;
        let is_unsure = is_release && self.was_faulty(step.client, call.began, now);
        let was_held = !is_before(lock.ended) || is_unsure;
        require!(
            was_held,
            EndIsFinal,
            id,
            "{verb:?} succeeds on a lease that had ended"
        );
        let is_outdated = call.has_write_lease && is_before(lock.downgraded);
        require!(
            !is_outdated || !matches!(verb, Call::Adopt | Call::Renew),
            Exclusion,
            id,
            "{verb:?} succeeds on a writer's lease after its downgrade"
        );
        if verb == Call::Adopt {
            let own = |&(by, at): &(usize, Ms)| by == step.client && at < call.began;
            require!(
                !lock.releases.iter().any(own),
                EndIsFinal,
                id,
                "adopted during its release"
            );
            let has_guard = lock.guards.last().is_some_and(Guard::is_live);
            require!(
                !has_guard,
                Exclusion,
                id,
                "one client has two guards of one lease"
            );
        }
        Ok(())
    }

    /// A guard has reached its caller.
    fn grant(&mut self, call: &Begun, now: Ms, tokens: &[u64], ttl: Ms) -> Checked {
        let (step, id, began) = (&call.step, call.step.lock, call.began);
        let is_closed = self.clients[step.client].shut_down.is_some();
        let lock = self.lock(id);
        let mut guard = Guard {
            client: step.client,
            policy: step.renew,
            span: step.span,
            began,
            delivered: now,
            progress: began,
            last_valid: now,
            is_open: true,
            ..Guard::default()
        };
        if step.call == Call::Downgrade {
            let writer = lock.guards[call.guard].clone();
            guard = Guard {
                is_open: call.was_open,
                is_moved: false,
                is_downgraded: true,
                ..writer
            };
            lock.downgraded = lock.downgraded.or(lock.may_be_reader.then_some(now));
        } else {
            // If a short lease is never extended, its loss lacks a cause.
            let may_start_early = step.call == Call::Acquire
                && step.wait > 0
                && step.hold == 0
                && step.renew != Policy::Never
                && step.kind != Kind::Leader;
            guard.lasts(began, if may_start_early { ttl.min(9_000) } else { ttl });
            // A request to release goes to the guard of its time, and is not stored.
            lock.notified = lock.notified.filter(|_| lock.is_forced);
        }
        if step.call == Call::Acquire {
            require!(ttl >= step.ttl, FullTtl, id, "granted a TTL of {ttl} ms");
            let held = tokens.iter().filter(|it| **it > 0).count();
            require!(
                held == lock.choices()[0].len(),
                Outcome,
                id,
                "it holds {held} names"
            );
            (lock.returned, lock.tokens) = (Some(now), tokens.to_vec());
            lock.values[0].1 = Some(now);
            if step.kind != Kind::RetriedJob {
                lock.held_until = began + at_least(step.hold);
            }
        }
        require!(
            lock.tokens == tokens,
            TokenOrder,
            id,
            "its token has changed"
        );
        lock.ttl = lock.ttl.max(ttl);
        lock.is_undermined |= !lock.releases.is_empty();
        lock.promised = lock.promised.max(guard.floor);
        lock.guards.push(guard);
        self.may_renew(id, step.client, now, 0);
        if is_closed {
            self.close_guards(step.client, now);
        }
        if step.call == Call::Acquire {
            self.check_order(id, now)?;
        }
        Ok(())
    }

    /// Compares a new grant with the earlier grants and the waiters of its names.
    fn check_order(&self, id: usize, now: Ms) -> Checked {
        let new = &self.locks[&id];
        let held = Vec::from_iter(new.terms.names().filter(|it| new.token(it).is_some()));
        for (&other, old) in self.locks.iter().filter(|(_, it)| it.meets_on(new, &held)) {
            let shares = are_compatible(&[old.weakest_mode(), new.terms.mode()]);
            let is_overtaken = !shares && self.is_ahead(old, new, now);
            require!(!is_overtaken, Fifo, id, "granted before {other}");
            let is_earlier = old.returned.is_some_and(|it| it < new.began);
            for name in new.terms.names() {
                let (Some(before), Some(token)) = (old.token(name), new.token(name)) else {
                    continue;
                };
                let is_in_order = match old.weakest_mode().joins(new.terms.mode()) {
                    false => token > before,
                    true if is_earlier && self.is_promised(other, now) => token == before,
                    true => token >= before || !is_earlier,
                };
                require!(
                    is_in_order,
                    TokenOrder,
                    id,
                    "token {token} after {before} of {other}"
                );
            }
        }
        Ok(())
    }

    /// A call on a guard has reported its loss.
    fn lose(&mut self, call: &Begun, now: Ms, reason: &str) -> Checked {
        let (id, verb) = (call.step.lock, call.step.call);
        let guard = &self.locks[&id].guards[call.guard];
        let ends_it = verb.releases_guard() || verb.converts_guard();
        let is_shut_down = self.clients[guard.client].shut_down.is_some();
        let is_news = call.was_open && guard.invalid.is_none() && !is_shut_down;
        if is_news && (guard.is_open || ends_it) {
            self.check_loss(id, call.guard, reason, now)?;
        }
        self.lock(id).guards[call.guard].invalid.get_or_insert(now);
        Ok(())
    }

    /// Ends the newest guard of a lock. Its last renewal may be on its way.
    fn close(&mut self, id: usize, now: Ms) {
        let lock = self.lock(id);
        let guard = lock.guards.last_mut().unwrap();
        let client = guard.client;
        lock.is_undermined |= guard.may_be_capped(now);
        if std::mem::take(&mut guard.is_open) {
            lock.claims.push((client, now));
            self.may_renew(id, client, now, 0);
        }
    }

    /// A shutdown releases the guards of its client, and a crash leaves them to expire.
    pub(super) fn close_guards(&mut self, client: usize, now: Ms) {
        let is_own = |it: &Guard| it.is_open && it.client == client;
        let own = self
            .locks
            .iter()
            .filter(|(_, it)| it.guards.last().is_some_and(is_own));
        for id in own.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close(id, now);
            if !self.has_crashed(client) {
                self.lock(id).releases.push((client, now));
            }
        }
    }

    fn confirm_shutdown(&mut self, call: &Begun, now: Ms) {
        let own = self.locks.values_mut().flat_map(|it| it.guards.last_mut());
        for guard in own.filter(|it| it.client == call.step.client && !it.is_moved) {
            guard.invalid.get_or_insert(now);
        }
    }

    fn was_shut_down(&self, call: &Begun) -> bool {
        let since = self.clients[call.step.client].shut_down;
        let first =
            |it: &Begun| it.step.call == Call::Shutdown && it.step.client == call.step.client;
        // Within one millisecond, the order of two calls is unknown unless the first has returned.
        since.is_some_and(|at| at < call.began) && !self.calls.values().any(first)
    }

    pub(super) fn may_fail(&self, call: &Begun, now: Ms) -> bool {
        let client = call.step.client;
        let is_closed = self.clients[client].shut_down.is_some();
        is_closed && call.step.call != Call::Shutdown || self.was_faulty(client, call.began, now)
    }
}
