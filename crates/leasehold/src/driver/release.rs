//! Giving a lock back.

use std::{sync::Arc, time::Duration};

use leasehold_core::{
    Grant, Mode, Name, Owner, Released, Renewed,
    lease::{Loss, Renew, State},
};

use super::{Driver, held::Held, progress::Unfinished, reaper::Attempts, registry::Releasing};
use crate::{
    backend::Failure,
    error::{Error, ErrorKind, Result},
};

/// Releases a lock in the background if it is dropped while armed.
#[derive(Debug)]
pub(crate) struct Undo {
    driver: Arc<Driver>,
    name: Name,
    owner: Owner,
    min_hold: Option<Duration>,
    ttl: Duration,
    releasing: Option<Releasing>,
    /// There while armed: a shutdown waits for what is to be undone.
    armed: Option<Unfinished>,
}

impl Undo {
    pub(super) fn new(
        driver: &Arc<Driver>,
        name: &Name,
        owner: &Owner,
        min_hold: Option<Duration>,
        ttl: Duration,
    ) -> Self {
        let driver = Arc::clone(driver);
        Self {
            driver,
            name: name.clone(),
            owner: owner.clone(),
            min_hold,
            ttl,
            releasing: None,
            armed: None,
        }
    }

    pub(super) fn arm(&mut self) {
        let progress = &self.driver.shared.reaping;
        self.armed.get_or_insert_with(|| Unfinished::new(progress));
    }

    pub(super) fn disarm(&mut self) {
        self.armed = None;
    }

    /// Releases now, and again while the store is away, for `limit` at most; what is not answered
    /// by then goes on in the background.
    pub(super) async fn release(&mut self, limit: Duration) -> Result<Released, Failure> {
        self.arm();
        let shared = &self.driver.shared;
        let begun = shared.clock.now();
        let until = begun.after(limit);
        // After that the lease is over, and there is nothing to repeat.
        let last_try = until.min(begun.after(self.ttl));
        let mut attempts = Attempts::new(shared, &self.name, &self.owner, self.min_hold);
        let answer = loop {
            let answer = attempts.next(until).await;
            if !answer.as_ref().is_err_and(Failure::is_passing) {
                break answer;
            }
            attempts.pause(last_try).await;
            if shared.clock.now() >= last_try {
                break answer;
            }
        };
        if answer.is_ok() {
            self.disarm();
        }
        answer
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        if self.armed.is_some() {
            let releasing = self.releasing.take();
            self.driver
                .reap(&self.name, &self.owner, self.min_hold, self.ttl, releasing);
        }
    }
}

/// Gives up `held` and tells the store.
pub(crate) async fn release(driver: &Arc<Driver>, held: &Held) -> Result<()> {
    let (mut undo, before) = end(driver, held)?;
    // Who was asked to let go keeps the others out until the store knows that it has.
    let revoked = matches!(before, State::Lost(Loss::Revoked));
    if !revoked {
        check(held, before)?;
    }
    let answer = undo.release(driver.shared.settings.call_limit).await;
    match answer {
        _ if revoked => Err(lost(held, Loss::Revoked)),
        Ok(Released::Released | Released::Kept) => Ok(()),
        Ok(Released::NotOurs) => Err(lost(held, Loss::Missing)),
        Err(failure) => Err(driver
            .shared
            .error(failure)
            .with_lock_name(held.name.as_str())
            .with_hint("the release is retried in the background until the TTL expires")),
    }
}

/// Gives up `held`, unless that is done, and leaves telling the store to the reaper.
pub(crate) fn release_later(driver: &Arc<Driver>, held: &Held) {
    if !held.is_given_up() && !driver.shared.is_forked() {
        drop(give_up(driver, held));
    }
}

/// Gives up `held` for this process and binds its entry to nothing but its TTL.
pub(crate) async fn detach(driver: &Arc<Driver>, held: &Held) -> Result<()> {
    let ttl = held.ttl();
    let shared = &driver.shared;
    // A released version would remove the key's next owner when it releases this lease.
    shared.retire_key(&held.name, &held.owner);
    let mut undo = give_up(driver, held)?;
    let until = shared.clock.now().after(shared.settings.call_limit);
    let renewal = held.renewal(ttl);
    shared.renewing.idle().await;
    let answer = tokio::select! { biased;
        answer = shared.backend.detach(&renewal) => answer,
        () = shared.clock.sleep_until(until) => Err(shared.no_answer("the hand-over")),
    };
    match answer {
        Ok(Renewed::Renewed(_)) => {
            undo.disarm();
            Ok(())
        }
        Ok(Renewed::NotOurs) => Err(lost(held, Loss::Taken)),
        Ok(Renewed::Missing) => Err(lost(held, Loss::Missing)),
        Err(failure) => Err(shared.error(failure).with_lock_name(held.name.as_str())),
    }
}

/// Goes on as a reader under the same fencing token. The exclusive lease ends here before anything
/// is sent, so that a renewal of it that is still under way can say nothing about the reader's.
pub(crate) async fn downgrade(driver: &Arc<Driver>, held: &Held) -> Result<Arc<Held>> {
    let ttl = held.ttl();
    let cap = held.cap();
    let shared = &driver.shared;
    let mut undo = give_up(driver, held)?;
    let sent = shared.clock.now();
    let mut identity = held.identity(Mode::Read, sent);
    if let Renew::AtMost(_) = identity.renew {
        identity.renew = Renew::AtMost(cap - sent);
    }
    let until = sent.after(shared.settings.call_limit).min(held.deadline());
    let renewal = held.renewal(ttl);
    shared.renewing.idle().await;
    let answer = tokio::select! { biased;
        answer = shared.backend.downgrade(&renewal) => answer,
        () = shared.clock.sleep_until(until) => Err(shared.no_answer("the downgrade")),
    };
    match answer {
        Ok(Renewed::Renewed(_)) | Err(_) if shared.clock.now() >= held.deadline() => {
            Err(lost(held, Loss::Expired))
        }
        Ok(Renewed::Renewed(ttl)) => {
            let grant = Grant::new(held.token, ttl);
            // The reader takes over the owner's route.
            undo.releasing = None;
            let reader = shared.begin_holding(identity, sent, grant);
            reader.inherit(held);
            undo.disarm();
            driver.hand_out(reader)
        }
        Ok(Renewed::NotOurs) => Err(lost(held, Loss::Taken)),
        Ok(Renewed::Missing) => Err(lost(held, Loss::Missing)),
        Err(failure) => Err(shared.error(failure).with_lock_name(held.name.as_str())),
    }
}

/// Ends `held` for its holder, who must still have it.
fn give_up(driver: &Arc<Driver>, held: &Held) -> Result<Undo> {
    let (undo, before) = end(driver, held)?;
    check(held, before)?;
    Ok(undo)
}

fn check(held: &Held, before: State) -> Result<()> {
    match before {
        State::Released => Err(given_up(held)),
        State::Lost(loss) => Err(lost(held, loss)),
        _ => Ok(()),
    }
}

/// Ends `held`. Renewal stops here, before any release starts. A lease that was lost is released
/// all the same, so that nothing of its owner stays in the store. Answers how things were before.
fn end(driver: &Arc<Driver>, held: &Held) -> Result<(Undo, State)> {
    let shared = &driver.shared;
    if shared.is_forked() {
        return Err(driver
            .check_usable()
            .err()
            .unwrap_or_else(|| lost(held, Loss::Expired)));
    }
    let before = held.release(shared.clock.now());
    let ttl = held.longest();
    let mut undo = Undo::new(driver, &held.name, &held.owner, held.min_hold(), ttl);
    if before != State::Released {
        undo.releasing = shared.forget(held);
        undo.arm();
    }
    Ok((undo, before))
}

/// The error of a holder that may no longer claim its lock.
pub(crate) fn lost(held: &Held, loss: Loss) -> Error {
    Error::new(ErrorKind::Lost, format!("lost: {loss}"))
        .with_lock_name(held.name.as_str())
        .with_loss(loss)
}

/// The error of a holder that gave its lock up.
pub(crate) fn given_up(held: &Held) -> Error {
    Error::new(ErrorKind::Lost, "already released").with_lock_name(held.name.as_str())
}

impl Driver {
    /// Gives a lease to its caller, unless a shutdown went by before it was among those held.
    pub(super) fn hand_out(self: &Arc<Self>, held: Arc<Held>) -> Result<Arc<Held>> {
        if let Err(refused) = self.check_open() {
            release_later(self, &held);
            return Err(refused);
        }
        Ok(held)
    }
}
