//! The calls that renew a lease. Plain renewals are batched; all else goes to the entry's task.

use std::sync::Arc;

use leasehold_core::{Instant, Renewal, Renewed};
use tokio::{join, sync::Semaphore};

use super::{
    OrderedQueue, QueueStore, Session as _,
    task::Message,
    update::{Edit, Update},
};
use crate::backend::{CallContext, Failure};

/// How many renewals of a batch may read and write their entries at a time.
const AT_ONCE: usize = 32;

/// Renews leases, with one keepalive for their sessions and one check of their versions.
pub async fn renew<S: QueueStore>(
    cx: &CallContext,
    ordered: &Arc<OrderedQueue<S>>,
    renewals: &[Renewal],
) -> Vec<Result<Renewed, Failure>> {
    let sent = ordered.clock.now();
    let permits = Arc::new(Semaphore::new(AT_ONCE));
    let mut batch = Vec::new();
    let mut entries = Vec::new();
    let mut sessions = Vec::new();
    let mut calls = Vec::new();
    for (at, renewal) in renewals.iter().enumerate() {
        let mut update = prepare(cx, ordered, renewal, Edit::None, sent);
        update.permits = Some(Arc::clone(&permits));
        let handle = ordered.registry.find(&renewal.name, &renewal.owner);
        match handle.and_then(|it| Some((it.shared().renewable.clone()?, Arc::clone(&it)))) {
            Some(((token, entry, session), handle))
                if token == renewal.token && !session.is_over() && session.serves(renewal.ttl) =>
            {
                batch.push((at, update, handle));
                entries.push(entry);
                sessions.push(session);
            }
            _ => calls.push((at, send(ordered, update))),
        }
    }
    let renewing = &cx.renewing(renewals.iter().map(|it| it.ttl.get()));
    let (kept, same) = join!(
        ordered.store.renew(renewing, &sessions, sent),
        ordered.store.check(renewing, &entries)
    );
    let outcome = kept.and_then(|kept| Ok((kept, same?)));
    let mut answers = Vec::with_capacity(renewals.len());
    for (index, (at, update, handle)) in batch.into_iter().enumerate() {
        let is_confirmed = match &outcome {
            Ok((kept, same)) => kept[index] && same[index],
            Err(failure) => {
                answers.push((at, Err(failure.clone())));
                continue;
            }
        };
        let ttl = sessions[index].in_effect(update.renewal.ttl);
        let mut shared = handle.shared();
        // The task may have begun a write or a removal meanwhile.
        if is_confirmed
            && shared
                .renewable
                .as_ref()
                .is_some_and(|it| it.1 == entries[index])
        {
            shared.deadline = shared.deadline.max(ordered.clock.now().after(ttl.get()));
            answers.push((at, Ok(Renewed::Renewed(ttl))));
        } else {
            drop(shared);
            calls.push((at, send(ordered, update)));
        }
    }
    for (at, call) in calls {
        answers.push((at, call.await));
    }
    answers.sort_by_key(|(at, _)| *at);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Binds a lease to nothing but its TTL.
pub async fn detach<S: QueueStore>(
    cx: &CallContext,
    ordered: &Arc<OrderedQueue<S>>,
    renewal: &Renewal,
) -> Result<Renewed, Failure> {
    super::outliving::<S>("detached leases")?;
    send(
        ordered,
        prepare(cx, ordered, renewal, Edit::Detach, ordered.clock.now()),
    )
    .await
}

/// Turns a writer into a reader, in the same place of the queue.
pub async fn downgrade<S: QueueStore>(
    cx: &CallContext,
    ordered: &Arc<OrderedQueue<S>>,
    renewal: &Renewal,
) -> Result<Renewed, Failure> {
    send(
        ordered,
        prepare(cx, ordered, renewal, Edit::Downgrade, ordered.clock.now()),
    )
    .await
}

/// Publishes a note about a holder, or takes it back.
pub async fn annotate<S: QueueStore>(
    cx: &CallContext,
    ordered: &Arc<OrderedQueue<S>>,
    renewal: &Renewal,
    note: Option<&str>,
) -> Result<Renewed, Failure> {
    let edit = Edit::Note(note.map(str::to_owned));
    send(
        ordered,
        prepare(cx, ordered, renewal, edit, ordered.clock.now()),
    )
    .await
}

fn prepare<S: QueueStore>(
    cx: &CallContext,
    ordered: &OrderedQueue<S>,
    renewal: &Renewal,
    edit: Edit,
    sent: Instant,
) -> Update {
    let handle = ordered.registry.find(&renewal.name, &renewal.owner);
    Update {
        renewal: renewal.clone(),
        edit,
        sent,
        is_repeat: cx.is_repeat(),
        gone: handle.map(|it| it.shared().gone.clone()),
        permits: None,
    }
}

fn send<S: QueueStore>(
    ordered: &Arc<OrderedQueue<S>>,
    update: Update,
) -> impl Future<Output = Result<Renewed, Failure>> + Send + use<S> {
    let name = update.renewal.name.clone();
    let owner = update.renewal.owner.clone();
    ordered.call(&name, &owner, move |reply| Message::Update(update, reply))
}
