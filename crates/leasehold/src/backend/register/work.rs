//! Reading, running, writing back: one task for each name in use, so that what this process asks
//! for happens in its order and in as few writes as possible.

use std::{
    collections::{HashMap, VecDeque, hash_map},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasehold_core::{
    Instant,
    register::{Answer, Command, Desk, Known},
};
use tokio::sync::oneshot;

use super::{
    claim::Start,
    draft::Draft,
    interface::{Register, TOKENS_A_WRITE, Written},
    store::{Shared, closed},
    unwind::catch_panic,
};
use crate::backend::{Failure, Grant, Name, Request, Sent, common::listeners::event};

/// How long to retry a write that others overtake.
const LIMIT: Duration = Duration::from_secs(10);

const LONGEST_PAUSE: Duration = Duration::from_millis(100);

type Reply<T> = oneshot::Sender<Result<T, Failure>>;

/// The names that this process uses.
#[derive(Debug)]
pub(super) struct Names<V>(Mutex<HashMap<Name, Slot<V>>>);

/// One of them.
#[derive(Debug)]
struct Slot<V> {
    calls: VecDeque<Call>,
    /// A task sees to the calls.
    is_served: bool,
    desk: Desk<V>,
    /// The deadline of a claim that got no answer, and may still be granted.
    unsettled: Option<Instant>,
}

#[derive(Debug)]
enum Call {
    Command(Command, Reply<Answer>),
    /// Says that everything before it is done. What comes later waits until `over`.
    Pause {
        begun: oneshot::Sender<()>,
        over: oneshot::Receiver<()>,
    },
}

impl<V> Default for Names<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V> Default for Slot<V> {
    fn default() -> Self {
        Self {
            calls: VecDeque::new(),
            is_served: false,
            desk: Desk::default(),
            unsettled: None,
        }
    }
}

impl<V> Names<V> {
    /// Does something with what is known of `name`.
    pub(super) fn at<T>(&self, name: &Name, act: impl FnOnce(&mut Desk<V>) -> T) -> T {
        act(&mut self.lock().entry(name.clone()).or_default().desk)
    }

    /// The same, with the deadline of its unsettled claim.
    pub(super) fn with_claim<T>(
        &self,
        name: &Name,
        act: impl FnOnce(&mut Desk<V>, &mut Option<Instant>) -> T,
    ) -> T {
        let mut names = self.lock();
        let slot = names.entry(name.clone()).or_default();
        act(&mut slot.desk, &mut slot.unsettled)
    }

    /// The same for a name of which something is known.
    pub(super) fn known<T>(&self, name: &Name, act: impl FnOnce(&mut Desk<V>) -> T) -> Option<T> {
        self.lock().get_mut(name).map(|slot| act(&mut slot.desk))
    }

    // Each change is made by one call that cannot panic half-way.
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Slot<V>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<R: Register> Shared<R> {
    /// Puts a command in line.
    pub(super) fn submit(
        self: &Arc<Self>,
        name: &Name,
        command: Command,
    ) -> oneshot::Receiver<Result<Answer, Failure>> {
        let (reply, answer) = oneshot::channel();
        self.line_up([(name.clone(), Call::Command(command, reply))]);
        answer
    }

    /// Puts an attempt in line that takes all or none.
    pub(super) fn submit_all(
        self: &Arc<Self>,
        requests: Vec<Request>,
    ) -> oneshot::Receiver<Result<Option<Vec<Grant>>, Failure>> {
        let mut calls = Vec::new();
        let mut pauses = Vec::new();
        for request in &requests {
            let ((begun, ready), (done, over)) = (oneshot::channel(), oneshot::channel());
            calls.push((request.name.clone(), Call::Pause { begun, over }));
            pauses.push((ready, done));
        }
        // At once: two that name the same in any order do not wait for each other.
        self.line_up(calls);
        let (reply, answer) = oneshot::channel();
        let shared = Arc::clone(self);
        self.runtime.spawn(async move {
            let mut held = Vec::new();
            for (ready, done) in pauses {
                let _ = ready.await;
                held.push(done);
            }
            let taken = catch_panic(shared.take_all(&requests)).await;
            let _ = reply.send(taken.unwrap_or_else(Err));
        });
        answer
    }

    fn line_up(self: &Arc<Self>, calls: impl IntoIterator<Item = (Name, Call)>) {
        let mut names = self.names.lock();
        for (name, call) in calls {
            let slot = names.entry(name.clone()).or_default();
            slot.calls.push_back(call);
            if !mem::replace(&mut slot.is_served, true) {
                self.runtime.spawn(Arc::clone(self).serve(name));
            }
        }
    }

    async fn serve(self: Arc<Self>, name: Name) {
        while let Some(mut calls) = self.next_calls(&name) {
            if let Some(Call::Pause { .. }) = calls.first()
                && let Some(Call::Pause { begun, over }) = calls.pop()
            {
                if begun.send(()).is_ok() {
                    let _ = over.await;
                }
                continue;
            }
            let (commands, replies): (Vec<_>, Vec<_>) = calls
                .into_iter()
                .filter_map(|call| match call {
                    Call::Command(command, reply) => Some((command, reply)),
                    Call::Pause { .. } => None,
                })
                .filter(|(command, reply)| !command.is_idle_alone() || !reply.is_closed())
                .unzip();
            if commands.is_empty() {
                continue;
            }
            let changed = catch_panic(self.change(&name, &commands)).await;
            match changed.unwrap_or_else(Err) {
                Ok(answers) => {
                    for (reply, answer) in replies.into_iter().zip(answers) {
                        let _ = reply.send(Ok(answer));
                    }
                }
                Err(failure) => {
                    for reply in replies {
                        let _ = reply.send(Err(failure.clone()));
                    }
                }
            }
        }
    }

    /// What can be done in one write, or a pause. When there is nothing, the name is left alone,
    /// and forgotten if nothing is known that matters.
    fn next_calls(&self, name: &Name) -> Option<Vec<Call>> {
        let mut names = self.names.lock();
        let hash_map::Entry::Occupied(mut place) = names.entry(name.clone()) else {
            return None;
        };
        let slot = place.get_mut();
        let is_command = |call: &Call| matches!(call, Call::Command(..));
        let most = slot.calls.len().min(TOKENS_A_WRITE as usize - 1);
        let commands = slot.calls.iter().take(most).take_while(|it| is_command(it));
        let count = commands.count().max(1).min(slot.calls.len());
        if count > 0 {
            return Some(slot.calls.drain(..count).collect());
        }
        slot.is_served = false;
        if !slot.desk.matters() && slot.unsettled.is_none() {
            place.remove();
        }
        None
    }

    /// Runs `commands` on what the register has, and replaces it.
    async fn change(&self, name: &Name, commands: &[Command]) -> Result<Vec<Answer>, Failure> {
        let acquires = commands.iter().any(|it| matches!(it, Command::Acquire(_)));
        let mut first = match self.start(name, commands).await? {
            Start::Granted(answers) => return Ok(answers),
            Start::Opened(known) => Some(known),
            Start::Nothing => None,
        };
        let last = self.names.at(name, Desk::recall);
        // Whoever acquires reads first: else it would be faster than all others, again and again.
        // Whoever renews does so too while others wait, who write signs of life.
        let is_alone =
            |last: &Known<_>| !self.silence.is_there() || last.value.entry.queue.is_empty();
        let mut last = last.filter(|last| !acquires && first.is_none() && is_alone(last));
        let mut patience = Patience::new(self);
        // What is on the way to the store may make a write twice, and tell how the second ended.
        let mut maybe_made = false;
        loop {
            let is_fresh = last.is_none();
            let known = match last.take().or_else(|| first.take()) {
                Some(known) => known,
                None => match self.look(name, acquires).await {
                    Err(failure) if maybe_made => return Err(failure.maybe_sent()),
                    known => known?,
                },
            };
            let last_token = known.value.last_token;
            let draft = self.draft(name, known, commands);
            // A new fencing token needs a fresh floor: the store may have lost commits since.
            if !is_fresh && draft.next.value.last_token != last_token {
                continue;
            }
            if draft.next.matters {
                let written = self.write(std::slice::from_ref(&draft)).await;
                if written.map_err(|it| if maybe_made { it.maybe_sent() } else { it })? {
                    return Ok(draft.next.answers);
                }
                maybe_made = true;
                // A remembered value that is outdated is no sign of a race.
                if is_fresh {
                    patience.pause().await.map_err(Failure::maybe_sent)?;
                }
            } else if is_fresh {
                return Ok(draft.next.answers);
            }
            // Else it rests on what is remembered, which proves nothing by itself.
        }
    }

    /// Takes all of these locks or none; the calls for their names wait meanwhile.
    async fn take_all(
        self: &Arc<Self>,
        requests: &[Request],
    ) -> Result<Option<Vec<Grant>>, Failure> {
        let mut patience = Patience::new(self);
        // At first only a look, so that nothing is made for names that are not to be had.
        let mut opens = false;
        loop {
            let names = requests.iter().map(|it| it.name.clone());
            let known = self.look_at(names, opens).await?;
            let draft = |(request, known): (&Request, _)| {
                self.draft(&request.name, known, &[Command::Acquire(request.clone())])
            };
            let drafts: Vec<_> = requests.iter().zip(known).map(draft).collect();
            let Some(grants) = drafts.iter().map(Draft::grant).collect() else {
                for request in requests.iter().filter(|_| opens) {
                    let release = Command::Release(request.owner.clone(), None);
                    drop(self.submit(&request.name, release));
                }
                return Ok(None);
            };
            if !mem::replace(&mut opens, true) && drafts.iter().any(|it| it.next.seen.is_none()) {
                continue;
            }
            if self.write(&drafts).await? {
                return Ok(Some(grants));
            }
            patience.pause().await?;
        }
    }

    /// What the register has for all of `names`, asked for at once.
    async fn look_at(
        self: &Arc<Self>,
        names: impl Iterator<Item = Name> + Send,
        opens: bool,
    ) -> Result<Vec<Known<R::Version>>, Failure> {
        let look = |name| {
            let shared = Arc::clone(self);
            self.runtime
                .spawn(async move { catch_panic(shared.look(&name, opens)).await? })
        };
        let looks: Vec<_> = names.map(look).collect();
        let mut known = Vec::with_capacity(looks.len());
        for look in looks {
            known.push(look.await.unwrap_or_else(|_| Err(closed()))?);
        }
        Ok(known)
    }

    /// Replaces all values or none; `false` when others were faster.
    async fn write(&self, drafts: &[Draft<R::Version>]) -> Result<bool, Failure> {
        let changes: Vec<_> = drafts.iter().map(Draft::change).collect();
        let written = catch_panic(self.register.write(&changes)).await;
        let versions = match written.unwrap_or_else(Err) {
            Ok(Written::Done(versions)) => versions,
            Ok(Written::Changed) => return Ok(false),
            Err(failure) => {
                for draft in drafts.iter().filter(|_| failure.sent() == Sent::Maybe) {
                    self.names.at(&draft.name, |it| it.unanswered(&draft.next));
                }
                return Err(failure);
            }
        };
        for (draft, version) in drafts.iter().zip(versions) {
            self.names
                .at(&draft.name, |it| it.wrote(&draft.next, version));
        }
        for draft in drafts {
            for notice in &draft.next.notices {
                self.overflow
                    .tell(event(draft.name.clone(), notice.clone()));
            }
        }
        Ok(true)
    }

    /// Clears away what holders and waiters left that nobody has asked for since.
    pub(super) async fn sweep(self: &Arc<Self>) -> Result<(), Failure> {
        let now = self.now();
        let known: Vec<Name> = {
            let names = self.names.lock();
            let over = names.iter().filter(|(_, slot)| slot.desk.is_over(now));
            over.map(|(name, _)| name.clone()).collect()
        };
        let keys = catch_panic(self.register.silent()).await??;
        let found = keys
            .iter()
            .filter_map(|key| key.strip_prefix(&*self.prefix));
        let found = found.filter_map(|name| Name::new(name).ok());
        for name in known.into_iter().chain(found) {
            // Every command begins with clearing away: this one does nothing else.
            let _ = self.submit(&name, Command::Force(String::new())).await;
        }
        Ok(())
    }
}

/// For how long, and how often, it is tried again when others were faster.
struct Patience<'a, R: Register> {
    shared: &'a Shared<R>,
    begun: Instant,
    tries: u32,
}

impl<'a, R: Register> Patience<'a, R> {
    fn new(shared: &'a Shared<R>) -> Self {
        Self {
            shared,
            begun: shared.now(),
            tries: 0,
        }
    }

    /// Waits for about as long as a try takes.
    async fn pause(&mut self) -> Result<(), Failure> {
        let Self { shared, begun, .. } = self;
        let spent = shared.now() - *begun;
        if spent > LIMIT {
            return Err(Failure::unavailable(
                "every write lost to a concurrent one for 10 s",
            ));
        }
        self.tries += 1;
        let most = (spent / self.tries).min(LONGEST_PAUSE).as_nanos() as u64;
        let pause = Duration::from_nanos(shared.random.bits() % (most + 1));
        shared
            .clock
            .sleep_until(shared.clock.now().after(pause))
            .await;
        Ok(())
    }
}
