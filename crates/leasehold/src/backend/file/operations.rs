//! What the file store does for each call of the driver.

use std::{sync::Arc, time::Duration};

use tokio::sync::mpsc;

use super::{Dropped, File, health, loaded};
use crate::{
    backend::{
        Attachment, Attempt, Backend, BoxFuture, CallContext, Capabilities, ClientHandle, Cursor,
        Failure, Finding, MultiAttempt, Name, Owner, Released, Renewal, Renewed, Replies, Request,
        ScanStep, Status,
    },
    process,
    runtime::Placement,
};

impl Backend for File {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: true,
            permits: true,
            fair: true,
            tickets: true,
            hand_off: true,
            detach: true,
            min_hold: true,
            multi_lock: true,
            downgrade: true,
            notes: true,
            notices_death: true,
            release_requests: true,
            ..Capabilities::new("file")
        }
    }

    fn attach(&self, client: ClientHandle) -> Attachment {
        let Ok(parts) = self.parts() else {
            return Attachment::new(mpsc::channel(1).1);
        };
        let session = Arc::downgrade(&parts.session);
        let opener = self.process;
        // A forked child must not keep its parent's session alive.
        let share = move || (process::id() == opener).then(|| session.upgrade()?.share().ok())?;
        Attachment::new(parts.notifier.attach(client.id()))
            .with_clock(self.config.clock.clone())
            .with_placement(Placement::Background)
            .with_session(share)
    }

    fn acquire<'a>(
        &'a self,
        _: &'a CallContext,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Attempt, Failure>> {
        Box::pin(async move {
            let key = self.key(&request.name);
            let request = request.clone();
            let notifier = Arc::clone(&self.parts()?.notifier);
            self.call(1, Dropped::GivesUp, move |batch| {
                let answer = batch.acquire(&key, &request)?;
                // Here, so that it comes before any notification of a grant.
                match (&answer, request.wait) {
                    (Attempt::Queued(queued), Some(wait)) => {
                        notifier.watch(&request.owner, &key, queued.ticket, wait.patience);
                    }
                    _ => notifier.unwatch(&request.owner),
                }
                Ok(answer)
            })
            .await
        })
    }

    fn renew<'a: 'b, 'b>(
        &'a self,
        _: &'b CallContext,
        renewals: &'b [Renewal],
    ) -> BoxFuture<'b, Replies<'a>> {
        Box::pin(async move { self.renew_all(renewals).await.into() })
    }

    fn release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        owner: &'a Owner,
        min_hold: Option<Duration>,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        Box::pin(async move {
            let key = self.key(name);
            let owner = owner.clone();
            let notifier = Arc::clone(&self.parts()?.notifier);
            self.call(1, Dropped::GoesOn, move |batch| {
                notifier.unwatch(&owner);
                let caller = Some(loaded::Caller {
                    owner: &owner,
                    ticket: None,
                });
                batch.change_for(&key, caller, |entry, turn| {
                    entry.release(&owner, min_hold, turn)
                })
            })
            .await
        })
    }

    fn detach<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let key = self.key(&renewal.name);
            let renewal = renewal.clone();
            self.call(1, Dropped::GoesOn, move |batch| {
                batch.change(&key, |entry, turn| entry.detach(&renewal, turn))
            })
            .await
        })
    }

    fn acquire_all<'a>(
        &'a self,
        _: &'a CallContext,
        requests: &'a [Request],
    ) -> BoxFuture<'a, Result<MultiAttempt, Failure>> {
        Box::pin(async move {
            let keyed = requests
                .iter()
                .map(|request| (self.key(&request.name), request.clone()));
            let keyed: Vec<(String, Request)> = keyed.collect();
            self.call(keyed.len(), Dropped::GivesUp, move |batch| {
                batch.take_all(&keyed)
            })
            .await
        })
    }

    fn downgrade<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let key = self.key(&renewal.name);
            let renewal = renewal.clone();
            self.call(1, Dropped::GoesOn, move |batch| {
                batch.change(&key, |entry, turn| entry.downgrade(&renewal, turn))
            })
            .await
        })
    }

    fn annotate<'a>(
        &'a self,
        _: &'a CallContext,
        renewal: &'a Renewal,
        note: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Renewed, Failure>> {
        Box::pin(async move {
            let key = self.key(&renewal.name);
            let renewal = renewal.clone();
            let note = note.map(str::to_owned);
            self.call(1, Dropped::GivesUp, move |batch| {
                batch.change(&key, |entry, turn| {
                    entry.annotate(&renewal, note.as_deref(), turn)
                })
            })
            .await
        })
    }

    fn inspect<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Status, Failure>> {
        Box::pin(async move {
            let name = name.clone();
            self.read(move |reader| reader.inspect(name.as_str())).await
        })
    }

    fn scan<'a>(
        &'a self,
        _: &'a CallContext,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<ScanStep, Failure>> {
        Box::pin(async move {
            let prefix = prefix.to_owned();
            let after = Cursor::text(cursor)?.map(str::to_owned);
            self.read(move |reader| reader.scan(&prefix, after.as_deref()))
                .await
        })
    }

    fn ask_to_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let key = self.key(name);
            let observed = observed.to_owned();
            self.call(1, Dropped::GivesUp, move |batch| {
                batch.change(&key, |entry, turn| {
                    let holder = entry.ask_to_release(&observed, turn);
                    // No process listens for a detached lease.
                    holder.is_some_and(|holder| holder.session.is_some())
                })
            })
            .await
        })
    }

    fn force_release<'a>(
        &'a self,
        _: &'a CallContext,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        Box::pin(async move {
            let key = self.key(name);
            let observed = observed.to_owned();
            self.call(1, Dropped::GoesOn, move |batch| {
                batch.change(&key, |entry, turn| entry.force_release(&observed, turn))
            })
            .await
        })
    }

    fn ping<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { self.call(1, Dropped::GivesUp, |_| Ok(())).await })
    }

    fn diagnose<'a>(&'a self, _: &'a CallContext) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
        Box::pin(async move { health::examine(&self.parts()?.place, &self.config) })
    }
}
