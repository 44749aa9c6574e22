//! A client: the machines under test, and what a driver does with them.

use std::sync::Arc;

use leasehold_core::{
    Attempt, ClientId, Instant, Label, Mode, Name, Owner, Renewal, Renewed, Request, Ttl,
    acquisition::{Acquisition, Next, Terms},
    lease::{Lease, Outcome, Renew},
    register::{Answer, Command},
    round::{NameState, Round},
};

use super::{Asked, Call, Change, Client, HandOff, Intent, Mutant, Register, Stage, State, TICK};

fn name() -> Name {
    Name::new("x").expect("a name")
}

impl Register {
    /// In milliseconds.
    pub(super) const fn tick(&self) -> u64 {
        match self.hand_off {
            HandOff::Short => TICK,
            HandOff::Hinted => 15 * TICK,
        }
    }

    pub(super) fn ttl(&self) -> Ttl {
        Ttl::from_millis(2 * self.tick()).expect("in range")
    }

    /// A client's clock.
    pub(super) fn clock(&self, state: &State, at: usize) -> Instant {
        let origin = [1_000_000_000_000, 77_000_000_000_000][at];
        Instant::from_nanos(origin + u64::from(state.now) * self.tick() * self.rates[at] * 1_000)
    }

    /// Whose lock `at` asks for or has.
    pub(super) fn owner(&self, state: &State, at: usize) -> Owner {
        let number = at as u64;
        let lock = u128::from(state.clients[at].locks);
        Owner::new(lock, &ClientId::new(number), "", 1, &Label::default())
    }

    /// Leaves out what makes no difference any more.
    pub(super) fn settle(&self, state: &mut State) {
        let version = state.cell.as_ref().map(|it| it.version);
        let first_line = state.cell.as_ref().map(|it| it.value.write);
        let clocks = [0, 1].map(|at| self.clock(state, at));
        for (at, client) in state.clients.iter_mut().enumerate() {
            let name = &mut client.name;
            (name.overtaken_at, name.losses, name.last_read) = (None, 0, None);
            // No version ever comes back. A claim expects none, and may win until its deadline.
            let deadline = client.name.claim_deadline;
            let may_win = |late: &Arc<Change>| match &**late {
                Change::Write(late) => deadline.map_or(late.seen == version, |it| clocks[at] < it),
                Change::Swap(_, prefix) => Some(prefix.old.write) == first_line,
                Change::Append(append, _) => clocks[at] < append.deadline,
                // Only a holder releases here, and its line is never cut.
                Change::Cut(..) => false,
            };
            client.late = client.late.take().filter(may_win);
            if !matches!(client.stage, Stage::Asking(_)) {
                client.notification = None;
            }
            if !matches!(client.stage, Stage::Asking(_) | Stage::Confirming(..)) {
                client.hint = None;
            }
            let is_spent = client.calls == self.calls[at] && client.call.is_none();
            if is_spent
                && client.notification.is_none()
                && !matches!(client.stage, Stage::Holding(..))
            {
                client.stage = Stage::Over;
                client.name = NameState::default();
                client.name.claim_deadline = deadline.filter(|_| client.late.is_some());
                client.first_look = None;
            }
        }
    }

    /// All clients look at their clock.
    pub(super) fn observe(&self, state: &mut State) {
        for at in 0..state.clients.len() {
            let now = self.clock(state, at);
            let stage = &mut state.clients[at].stage;
            if let Stage::Holding(lease, _) = stage
                && !lease.observe(now).is_held()
            {
                *stage = Stage::Idle;
            }
        }
    }

    /// A client reads the value for what it wants.
    pub(super) fn look(&self, state: &mut State, at: usize, intent: Intent) -> Option<()> {
        let sent = self.clock(state, at);
        let command = match intent {
            Intent::Acquire => self.acquire(state, at)?,
            Intent::Renew => self.renew(state, at)?,
            Intent::Release => self.release(state, at)?,
        };
        let client = &mut state.clients[at];
        client.calls += 1;
        if self.tries || self.mutant == Mutant::ForgetsExpiries {
            client.name = NameState::default();
        }
        let is_repeat = self.repeats && intent != Intent::Acquire && client.late.is_some();
        let copy = is_repeat.then(|| client.name.clone());
        let round = Round::new([command].into(), Instant::ORIGIN, copy);
        self.begin(state, at, Asked { round, sent })
    }

    fn acquire(&self, state: &mut State, at: usize) -> Option<Command> {
        let now = self.clock(state, at);
        let client = &mut state.clients[at];
        if client.stage == Stage::Idle {
            if client.locks == self.locks[at] {
                return None;
            }
            client.locks += 1;
            client.attempts = 0;
            client.stage = Stage::Asking(Arc::new(Acquisition::new(Terms {
                ttl: self.ttl(),
                drift: self.drift,
                waits: !self.tries,
                give_up: Instant::MAX,
                backoff_deadline: Instant::ORIGIN,
                renews: true,
                starts_early: false,
                fresh_owners: false,
            })));
        }
        let Stage::Asking(acquisition) = &mut client.stage else {
            return None;
        };
        client.attempts += 1;
        let wait = Arc::make_mut(acquisition).call(now);
        let mut request = Request::new(name(), self.owner(state, at), Mode::Exclusive, self.ttl());
        request.wait = wait;
        request.min_hold = self.min_hold.then(|| self.ttl().get() * 3);
        Some(Command::Acquire(request))
    }

    fn renew(&self, state: &mut State, at: usize) -> Option<Command> {
        let now = self.clock(state, at);
        let token = match &mut state.clients[at].stage {
            Stage::Holding(lease, token) => lease.observe(now).is_held().then_some(*token)?,
            Stage::Confirming(_, token) => *token,
            _ => return None,
        };
        let renewal = Renewal::new(
            name(),
            self.owner(state, at),
            Mode::Exclusive,
            token,
            self.ttl(),
        );
        Some(Command::Renew(renewal))
    }

    fn release(&self, state: &mut State, at: usize) -> Option<Command> {
        let now = self.clock(state, at);
        let Stage::Holding(lease, _) = &mut state.clients[at].stage else {
            return None;
        };
        lease.release(now);
        state.clients[at].stage = Stage::Over;
        Some(Command::Release(self.owner(state, at), None))
    }

    /// The call that `at` began at `sent` has an unknown outcome.
    pub(super) fn failed(&self, state: &mut State, at: usize, sent: Instant) {
        let now = self.clock(state, at);
        let client = &mut state.clients[at];
        match &mut client.stage {
            Stage::Holding(lease, _) => {
                lease.renewed(now, sent, Outcome::Failed, 0);
            }
            Stage::Asking(acquisition) | Stage::Confirming(acquisition, _) => {
                Arc::make_mut(acquisition).failed(now, true, 0);
            }
            Stage::Idle | Stage::Over => {}
        }
    }

    /// The answer to what `at` began at `sent`.
    pub(super) fn answered(&self, state: &mut State, at: usize, sent: Instant, answer: &Answer) {
        let now = self.clock(state, at);
        let client = &mut state.clients[at];
        let was_unconfirmed = client.unconfirmed.take().is_some();
        match (&mut client.stage, answer) {
            (Stage::Asking(_), Answer::Attempt(Attempt::Busy(_))) => client.stage = Stage::Idle,
            (Stage::Asking(acquisition), Answer::Attempt(answer)) => {
                let next = Arc::make_mut(acquisition).answered(now, answer, 0);
                self.go_on(client, now, next);
            }
            (Stage::Confirming(acquisition, token), Answer::Renewed(answer)) => {
                let acquisition = Arc::make_mut(acquisition);
                let next = acquisition.confirmed(now, sent, *token, Some(*answer), 0);
                self.go_on(client, now, next);
            }
            (Stage::Holding(lease, _), Answer::Renewed(answer)) => {
                state.stopped |= was_unconfirmed && !matches!(answer, Renewed::Renewed(_));
                lease.renewed(now, sent, Outcome::Answered(*answer), 0);
            }
            (Stage::Over, Answer::Released(_)) => client.stage = Stage::Idle,
            _ => {}
        }
    }

    /// A release made `at` the holder, and it hears of that.
    pub(super) fn hear(&self, state: &mut State, at: usize) -> Option<()> {
        let now = self.clock(state, at);
        let client = &mut state.clients[at];
        let (token, seq) = client.notification.take()?;
        let Stage::Asking(acquisition) = &mut client.stage else {
            return None;
        };
        let seq = match self.mutant {
            Mutant::CountsFromLastAttempt => client.attempts - 1,
            _ => seq,
        };
        let next = acquisition.pushed(now, token, seq);
        // An attempt that is under way is left to itself.
        if let Some(Call::Sent(_, change)) = client.call.take() {
            (change.draft()).inspect(|it| client.name.cache.unanswered(it));
            client.late = Some(change);
        }
        self.go_on(client, now, next);
        Some(())
    }

    fn go_on(&self, client: &mut Client, now: Instant, next: Next) {
        match next {
            Next::Hold { grant, sent } => {
                let lease = Lease::granted(sent, now, grant, self.drift, Renew::Never, 0);
                client.stage = Stage::Holding(lease, grant.token);
            }
            Next::Confirm(token) => {
                if let Stage::Asking(it) | Stage::Confirming(it, _) = &client.stage {
                    client.stage = Stage::Confirming(Arc::clone(it), token);
                }
            }
            Next::StartOver(_) => client.stage = Stage::Over,
            Next::Call | Next::Sleep(_) | Next::Stop(_) => {}
        }
    }
}
