//! Plays one sequence, and tells the model everything that happens.

use std::{
    collections::BTreeMap,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use leasehold::{Client, Instant, clock::Clock};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

use super::{
    generate::Generator,
    model::{CLIENTS, Checked, Model, Rule, Violation},
    rust::{Rust, millis},
    sequence::{Call, Ms, Reply, Sequence, Step},
};
use crate::{conformance::SOON, sim::Setting};

pub(super) type Pending = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// A client under test.
pub(super) trait Subject: Send + Sync {
    fn call(&self, step: Step) -> Pending;
}

/// Where the steps come from.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Random(u64),
    /// Steps that the model's state does not allow are skipped.
    Replay(&'a Sequence),
}

impl Source<'_> {
    pub(super) const fn seed(self) -> u64 {
        match self {
            Self::Random(seed) => seed,
            Self::Replay(sequence) => sequence.seed,
        }
    }
}

/// What came of a sequence.
pub(super) struct Outcome {
    /// The steps that were taken.
    pub(super) sequence: Sequence,
    pub(super) trace: Vec<String>,
    pub(super) violation: Option<Violation>,
}

/// Number 0 is the observer, which inspects the store between the steps of the others.
pub(super) struct Runner {
    model: Model,
    subjects: Vec<Box<dyn Subject>>,
    /// Only a simulation has faults.
    setting: Option<Setting>,
    /// Separates this sequence's names from those of others on the same store.
    prefix: String,
    clock: Clock,
    origin: Instant,
    tasks: JoinSet<()>,
    sender: mpsc::UnboundedSender<(usize, Ms, Reply)>,
    replies: mpsc::UnboundedReceiver<(usize, Ms, Reply)>,
    is_replay: bool,
    steps: Vec<Step>,
    trace: Vec<String>,
    /// The last line of the trace about each name.
    shown: BTreeMap<&'static str, String>,
}

impl Runner {
    pub(super) fn new(
        model: Model,
        observer: Client,
        mut subjects: Vec<Box<dyn Subject>>,
        setting: Option<Setting>,
        prefix: String,
    ) -> Self {
        let ((sender, replies), clock) = (mpsc::unbounded_channel(), observer.clock());
        subjects.insert(0, Box::new(Rust::new(observer)));
        Self {
            model,
            subjects,
            setting,
            prefix,
            origin: clock.now(),
            clock,
            tasks: JoinSet::new(),
            sender,
            replies,
            is_replay: false,
            steps: Vec::new(),
            trace: Vec::new(),
            shown: BTreeMap::new(),
        }
    }

    pub(super) async fn play(mut self, source: Source<'_>) -> Outcome {
        self.is_replay = matches!(source, Source::Replay(_));
        let violation = self.take_steps(source).await.err();
        let (seed, steps) = (source.seed(), self.steps);
        Outcome {
            sequence: Sequence { seed, steps },
            trace: self.trace,
            violation,
        }
    }

    async fn take_steps(&mut self, source: Source<'_>) -> Checked {
        let mut generator = Generator::new(source.seed());
        for at in 0.. {
            self.receive()?;
            let step = match source {
                Source::Random(_) => generator.next(&self.model),
                Source::Replay(sequence) => sequence.steps.get(at).cloned(),
            };
            let Some(step) = step else { break };
            if self.model.allows(&step) {
                self.steps.push(step.clone());
                self.take(step).await?;
            }
        }
        self.close().await
    }

    /// Lets the faults pass and closes all clients. The model knows what may remain.
    async fn close(&mut self) -> Checked {
        self.watch_until(self.model.calm_from()).await?;
        self.settle().await?;
        for client in 1..=CLIENTS {
            let shutdown = Step {
                call: Call::Shutdown,
                client,
                ..Step::default()
            };
            if self.model.allows(&shutdown) {
                self.take(shutdown).await?;
            }
        }
        Ok(())
    }

    async fn take(&mut self, step: Step) -> Checked {
        let (now, overlap) = (self.now(), step.overlap);
        self.trace.push(format!("{now:>7} {step}"));
        match step.call {
            Call::Sleep => self.watch_until(now + step.span).await?,
            call if call.is_fault() => self.inject(&step),
            call if call.is_query() => self.query(step).await?,
            _ => self.start(step),
        }
        match overlap {
            Some(0) => Ok(()),
            Some(gap) => {
                self.pause(gap).await?;
                self.check_guards().await
            }
            None => self.settle().await,
        }
    }

    /// Polls the call once, so that overlapping calls begin in the order of their steps.
    fn start(&mut self, step: Step) {
        let (id, step) = self.model.begin(step, self.now());
        let mut call = self.send(step);
        let (sender, clock, origin) = (self.sender.clone(), self.clock.clone(), self.origin);
        let reply = move |reply| drop(sender.send((id, millis(clock.now() - origin), reply)));
        match call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(ready) => reply(ready),
            Poll::Pending => drop(self.tasks.spawn(async move { reply(call.await) })),
        }
    }

    fn send(&self, mut step: Step) -> Pending {
        let names = step.names().map(|name| format!("{}{name}", self.prefix));
        step.name = names.collect::<Vec<_>>().join(",");
        self.subjects[step.client].call(step)
    }

    fn inject(&mut self, step: &Step) {
        self.model.fault(step, self.now());
        let (setting, span) = (self.setting.as_ref(), Duration::from_millis(step.span));
        let setting = setting.expect("only a simulation has faults");
        match step.call {
            Call::Crash => setting.lives.kill(step.client, step.client > 1),
            Call::Outage => setting.weather.cut_off(step.client, span),
            Call::Faults => setting.weather.inject_faults(span),
            Call::Full => setting.weather.fill(span),
            _ => setting.clocks.iter().for_each(|clock| clock.leap(span)),
        }
    }

    /// Inspects the store. No step begins meanwhile, and replies wait, so the model stands still.
    async fn query(&mut self, step: Step) -> Checked {
        self.receive()?;
        let before = self.now();
        let limit = if self.model.is_virtual() {
            Duration::from_secs(4)
        } else {
            SOON
        };
        let reply = timeout(limit, self.send(step.clone())).await;
        let reply = reply.unwrap_or(Reply::Cancelled);
        let checked = self.model.see_store(&step, before, self.now(), &reply);
        if step.client > 0 || checked.is_err() {
            self.trace.push(format!("{before:>7}   {reply:?}"));
        }
        checked
    }

    async fn check_guards(&mut self) -> Checked {
        self.receive()?;
        for check in self.model.guard_checks() {
            let (lock, before) = (check.lock, self.now());
            let reply = self.send(check).await;
            let checked = self.model.see_guard(lock, before, self.now(), &reply);
            if checked.is_err() {
                self.trace.push(format!("{before:>7}   {lock}: {reply:?}"));
            }
            checked?;
        }
        self.model.check_exclusion(self.now())
    }

    async fn observe(&mut self) -> Checked {
        self.check_guards().await?;
        for name in self.model.observable(self.now()) {
            let inspect = Step {
                call: Call::Inspect,
                name: name.into(),
                ..Step::default()
            };
            self.query(inspect).await?;
            let summary = self.model.summary(name);
            if self.shown.insert(name, summary.clone()).as_ref() != Some(&summary) {
                let line = format!("{:>7}   {name}: {summary}", self.now());
                self.trace.push(line);
            }
        }
        Ok(())
    }

    /// Waits until everything has happened that the model expects.
    async fn settle(&mut self) -> Checked {
        let (mut since, mut pause) = (BTreeMap::<(Rule, usize), Ms>::new(), 2);
        loop {
            self.observe().await?;
            let now = self.now();
            let expected = self.model.expectations(now);
            if expected.is_empty() && self.replies.is_empty() {
                return Ok(());
            }
            since.retain(|key, _| expected.iter().any(|it| (it.rule, it.lock) == *key));
            for violation in expected {
                let since = since.entry((violation.rule, violation.lock)).or_insert(now);
                if now > self.model.deadline(*since, self.is_replay) {
                    return Err(violation);
                }
            }
            self.pause(pause).await?;
            pause = (pause * 2).min(self.model.tick());
        }
    }

    async fn watch_until(&mut self, end: Ms) -> Checked {
        while let Some(left @ 1..) = end.checked_sub(self.now()) {
            self.pause(left.min(self.model.tick())).await?;
            self.observe().await?;
        }
        Ok(())
    }

    /// Sleeps for `span`, or until a call returns.
    async fn pause(&mut self, span: Ms) -> Checked {
        let began = self.now();
        let reply = timeout(Duration::from_millis(span), self.replies.recv()).await;
        self.model.note_latency(began + span, self.now());
        reply.ok().flatten().map_or(Ok(()), |it| self.finish(it))
    }

    fn receive(&mut self) -> Checked {
        while let Some(task) = self.tasks.try_join_next() {
            task.expect("a call panicked");
        }
        while let Ok(reply) = self.replies.try_recv() {
            self.finish(reply)?;
        }
        Ok(())
    }

    fn finish(&mut self, (id, at, reply): (usize, Ms, Reply)) -> Checked {
        let Some(call) = self.model.take_call(id) else {
            return Ok(());
        };
        let (verb, lock) = (call.step.call, call.step.lock);
        let line = format!("{at:>7}   {verb:?} of {lock} returns {reply:?}");
        self.trace.push(line);
        self.model.end(&call, at, &reply)
    }

    fn now(&self) -> Ms {
        millis(self.clock.now() - self.origin)
    }
}
