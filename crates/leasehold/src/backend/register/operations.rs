//! What a register's store does for each call of the driver.

use std::{slice, sync::Arc, time::Duration};

use leasehold_core::{
    Instant,
    register::{Answer, Command},
};

use super::{
    interface::Register,
    properties::Properties,
    renew::renewed,
    store::{RegisterStore, Shared, closed},
};
use crate::backend::{
    Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
    Failure, Finding, Holder, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies,
    Request, ScanStep, Status,
    common::clients::{activity, releases::Release},
};

impl<R: Register> Backend for RegisterStore<R> {
    fn capabilities(&self) -> Capabilities {
        let Properties { notifies, pace, .. } = self.shared.properties;
        Capabilities {
            shared: true,
            permits: true,
            fair: true,
            tickets: true,
            hand_off: notifies,
            detach: true,
            min_hold: true,
            multi_lock: self.shared.properties.writes_several,
            downgrade: true,
            notes: true,
            release_requests: notifies,
            notifies_revocation: notifies,
            networked: true,
            shared_renewals_race: true,
            ttl: pace.ttl,
            watch_every_ms: pace.watch_every_ms,
            ..Capabilities::new(self.shared.properties.name)
        }
        .with_failover_ttl(self.shared.properties.failover_ttl)
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let shared = &self.shared;
        let events = shared.listeners.attach(client.id());
        shared.clients.attach(client.clone());
        let attachment = match &shared.activity {
            Some(activity) => activity.attach(client.clone(), events),
            None => Attachment::new(events),
        };
        shared.listen(client.id());
        attachment.with_clock(shared.clock.clone())
    }

    fn acquire<'a>(
        &'a self,
        cx: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        self.track(move || async move {
            let shared = &self.shared;
            let pace = shared.properties.pace;
            let mut request = request.clone();
            if let Some(wait) = &mut request.wait {
                wait.patience = shared.conditions().patience(wait.patience, pace.patience);
            }
            if let Some(parked) = shared.overflow.intercept(&mut request, shared.now()) {
                return Ok(parked);
            }
            let command = Command::Acquire(request.clone());
            let answer = self.run(&request.name, command).await?;
            shared.share_loss_soon();
            let mut attempt = match answer {
                Answer::Attempt(attempt) => attempt,
                Answer::InGrace(until) => return Ok(Attempt::InGrace { until }),
                _ => return Err(closed()),
            };
            if let Attempt::Granted(grant) = &mut attempt
                && request.name.as_str().starts_with("leasehold-run.")
            {
                let share =
                    |shared: Arc<Shared<R>>, cx| async move { shared.share_loss(&cx).await };
                grant.lost_before = self.read(cx, share).await.map_err(Failure::maybe_sent)?;
            }
            shared.overflow.answered(&request, &attempt, shared.now());
            if let Attempt::Busy(busy) = &mut attempt
                && busy.is_shed
            {
                busy.change_in = busy.change_in.max(pace.look_every);
            }
            if let Attempt::Queued(queued) = &mut attempt
                && let Some(interval) = shared.poll_interval(&request.name, queued.place)
            {
                shared.silence.note_poll();
                queued.change_in = queued.change_in.min(interval);
                queued.must_poll = true;
            }
            Ok(attempt)
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        self.track(move || async move {
            for adopted in renewals
                .iter()
                .filter(|it| !self.shared.listeners.knows(&it.owner))
            {
                self.shared.listen(&adopted.owner.client());
            }
            let replies = match renewals {
                [only] => vec![self.change(only, Command::Renew(only.clone())).await].into(),
                _ => self.shared.renew_all(renewals).await,
            };
            self.shared.share_loss_soon();
            replies
        })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        self.track(move || async move {
            if min_hold.is_none() {
                self.shared.history.forget(name, owner);
            }
            if self.shared.names.cancel_unsent(name, owner) {
                return Ok(Released::NotOurs);
            }
            let release = Command::Release(owner.clone(), min_hold);
            let answer = self.shared.submit(name, release);
            // In this order, those who are woken find the room that the release makes.
            self.shared.overflow.leave(name, owner);
            let Answer::Released(released) = answer.await.unwrap_or_else(|_| Err(closed()))? else {
                return Err(closed());
            };
            let Shared {
                releases,
                clients,
                clock,
                ..
            } = &*self.shared;
            releases.note(
                Release::new(name, owner, min_hold),
                released,
                clients,
                clock.now(),
            );
            Ok(released)
        })
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.track(move || self.change(renewal, Command::Detach(renewal.clone())))
    }

    fn acquire_all<'a>(
        &'a self,
        _: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        self.track(move || async move {
            if !self.shared.properties.writes_several {
                return Err(Failure::unsupported(
                    "this store cannot acquire several locks atomically",
                ));
            }
            let answer = self.shared.submit_all(requests.to_vec());
            answer.await.unwrap_or_else(|_| Err(closed()))
        })
    }

    fn downgrade<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.track(move || async move {
            self.change(renewal, Command::Downgrade(renewal.clone()))
                .await
        })
    }

    fn annotate<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        self.track(move || async move {
            let note = note.map(Into::into);
            self.change(renewal, Command::Annotate(renewal.clone(), note))
                .await
        })
    }

    fn inspect<'a>(
        &'a self,
        cx: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        self.track(move || {
            let name = name.clone();
            self.read(cx, |shared, cx| async move {
                let mut status = Arc::clone(&shared).status(cx.clone(), name).await?;
                shared.add_loss(&cx, slice::from_mut(&mut status)).await?;
                Ok(status)
            })
        })
    }

    fn scan<'a>(
        &'a self,
        cx: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        self.track(move || async move {
            let prefix = prefix.to_owned();
            let cursor = cursor.cloned();
            self.read(cx, |shared, cx| async move {
                let mut step = shared.scan_step(&cx, &prefix, cursor.as_ref()).await?;
                shared.add_loss(&cx, &mut step.entries).await?;
                Ok(step)
            })
            .await
        })
    }

    fn ask_to_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.track(move || async move {
            if !self.shared.properties.notifies {
                return Ok(false);
            }
            self.find(name, Command::Ask(observed.into())).await
        })
    }

    fn force_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.track(move || self.find(name, Command::Force(observed.into())))
    }

    fn ping<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        self.track(move || async move {
            self.read(cx, |shared, cx| async move {
                shared.fetch(&cx, "~ping", false).await.map(drop)
            })
            .await
        })
    }

    fn diagnose<'a>(&'a self, cx: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        self.track(move || async move {
            let mut findings = self.shared.register.diagnose(cx).await?;
            findings.extend(self.shared.silence.finding());
            Ok(findings)
        })
    }

    fn explain_timeout(&self, name: &Name) -> Option<Failure> {
        let overtaken_at = self.shared.names.known(name, |it| it.overtaken_at)??;
        // A retry takes a pause, a read and a write. After a longer silence, the store is at fault.
        let is_recent = self.shared.clock.now() - overtaken_at < 2 * self.shared.latency.overdue();
        is_recent.then(Failure::contended)
    }

    fn known_blocker(&self, request: &Request, since: Instant) -> Option<Holder> {
        let last_read = (self.shared.names).known(&request.name, |it| it.last_read.clone())??;
        last_read.blocker(request, since, self.shared.now())
    }
}

impl<R: Register> RegisterStore<R> {
    fn track<'a, F: Future + Send + 'a>(
        &'a self,
        call: impl FnOnce() -> F + Send + 'a,
    ) -> BoxFuture<'a, F::Output> {
        activity::track(self.shared.activity.as_slice(), call)
    }

    /// Reads share their connections and credentials with renewals.
    async fn read<T, F>(
        &self,
        cx: &CallContext,
        read: impl FnOnce(Arc<Shared<R>>, CallContext) -> F + Send,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let read: BoxFuture<'static, _> = Box::pin(read(Arc::clone(&self.shared), cx.clone()));
        match &self.shared.activity {
            Some(activity) => activity.off_caller(read).await,
            None => read.await,
        }
    }

    async fn run(&self, name: &Name, command: Command) -> Result<Answer, Failure> {
        let answer = self.shared.submit(name, command);
        answer.await.unwrap_or_else(|_| Err(closed()))
    }

    async fn change(&self, renewal: &Renewal, command: Command) -> Result<Renewed, Failure> {
        renewed(self.run(&renewal.name, command).await)
    }

    async fn find(&self, name: &Name, command: Command) -> Result<bool, Failure> {
        Ok(self.run(name, command).await? == Answer::Found(true))
    }
}
