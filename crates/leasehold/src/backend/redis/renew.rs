//! Renewing thousands of leases in a few commands.

use std::sync::atomic::Ordering::Relaxed;

use leasehold_core::{Name, Renewal, Renewed, Ttl};
use redis::Value;

use super::{
    Redis,
    connection::{Fault, Timeouts},
    failure,
    keys::Keys,
    reply,
    script::{ANNOTATE, Call, DOWNGRADE, RENEW, RENEW_SHARED},
    servers::Servers,
    wire,
};
use crate::backend::{CallContext, Failure, Replies, hedge};

/// How many leases one command renews: half a millisecond of the server's time.
const BATCH: usize = 256;

impl Redis {
    /// Renews the leases of each shard independently.
    pub(super) async fn renew_by_shard(
        &self,
        cx: &CallContext,
        renewals: &[Renewal],
    ) -> Replies<'_> {
        let Servers::Cluster(cluster) = &*self.servers else {
            return self.renew_in_batches(cx, renewals).await.into();
        };
        let keys = Vec::from_iter(renewals.iter().map(|it| self.prefix().lock(&it.name)));
        let renew = |group: &[usize]| {
            let some = Vec::from_iter(group.iter().map(|&at| renewals[at].clone()));
            let cx = cx.clone();
            async move { self.renew_in_batches(&cx, &some).await }
        };
        Box::pin(cluster.by_shard(cx, &keys, Timeouts::of(renewals).slack, renew)).await
    }

    /// One answer for each renewal, in their order; all commands are sent in one go.
    async fn renew_in_batches(
        &self,
        cx: &CallContext,
        renewals: &[Renewal],
    ) -> Vec<Result<Renewed, Failure>> {
        let renew = || self.renew_on_primaries(cx, renewals);
        self.replicated(renewals, || self.restoring(renewals, &renew))
            .await
    }

    /// Runs `renew`, and again if a lock that it has not found reveals a grace period. Behind a proxy
    /// that hides a failover, a renewal can be the first request to reach the new server.
    async fn restoring<F: Future<Output = Vec<Result<Renewed, Failure>>> + Send>(
        &self,
        renewals: &[Renewal],
        renew: &(impl Fn() -> F + Sync),
    ) -> Vec<Result<Renewed, Failure>> {
        let was_in_grace = self.router.may_be_in_grace();
        let answers = renew().await;
        let clients = self.config.activity.clients();
        let lost = renewals.iter().zip(&answers).find(|(renewal, answer)| {
            matches!(answer, Ok(Renewed::Missing | Renewed::NotOurs))
                && clients.reclaim(&renewal.owner, false).is_some()
        });
        if !was_in_grace
            && let Some((lost, _)) = lost
            && Box::pin(self.finds_grace(&lost.name)).await
        {
            return Box::pin(renew()).await;
        }
        answers
    }

    /// Whether the server that has lost the lock `name` turns out to be in a grace period.
    pub(super) async fn finds_grace(&self, name: &Name) -> bool {
        if self.router.recovery.is_some()
            && let Some(connection) = self.servers.current_for(&self.prefix().lock(name))
        {
            // The holder must learn of a real loss, even if the server falls silent now.
            self.config
                .clock
                .within(hedge::DELAY, connection.recheck_epoch())
                .await;
        }
        self.router.may_be_in_grace()
    }

    async fn renew_on_primaries(
        &self,
        cx: &CallContext,
        renewals: &[Renewal],
    ) -> Vec<Result<Renewed, Failure>> {
        // In a cluster the keys of a call must be in one slot, and while that moves in one place.
        if !self.servers.are_apart() && !self.hides_shards.load(Relaxed) {
            let answers = self.renew_in_calls_of(cx, BATCH, renewals).await;
            let spans_slots = |it: &Result<_, _>| it.as_ref().is_err_and(failure::spans_slots);
            if !answers.iter().any(spans_slots) {
                return answers;
            }
            self.hides_shards.store(true, Relaxed);
        }
        self.renew_in_calls_of(cx, 1, renewals).await
    }

    async fn renew_in_calls_of(
        &self,
        cx: &CallContext,
        size: usize,
        renewals: &[Renewal],
    ) -> Vec<Result<Renewed, Failure>> {
        let (shared, exclusive): (Vec<usize>, Vec<usize>) =
            (0..renewals.len()).partition(|&index| renewals[index].mode.is_shared());
        let batches: Vec<&[usize]> = exclusive.chunks(size).chain(shared.chunks(size)).collect();
        let call = |batch: &&[usize]| {
            let items: Vec<&Renewal> = batch.iter().map(|&index| &renewals[index]).collect();
            self.renew_call(&items)
        };
        let calls: Vec<Call> = batches.iter().map(call).collect();
        self.listen_for(renewals).await;
        let replies = self.run_with_notes(cx, calls, renewals).await;
        let mut answers: Vec<Result<Renewed, Failure>> = renewals
            .iter()
            .map(|_| Err(Failure::unavailable("not asked")))
            .collect();
        for (batch, reply) in batches.iter().zip(replies) {
            for (&index, answer) in batch.iter().zip(read(batch, renewals, reply)) {
                answers[index] = answer;
            }
        }
        answers
    }

    /// Runs `calls`, which renew `renewals`, and renews their notes in the same round trip. The notes
    /// go first, so that no lease is renewed without its note, and their replies do not count.
    async fn run_with_notes(
        &self,
        cx: &CallContext,
        calls: Vec<Call>,
        renewals: &[Renewal],
    ) -> Vec<Result<Value, Fault>> {
        let noted = renewals.iter().filter(|it| it.may_have_note);
        let mut all: Vec<Call> = noted.map(|it| self.note_call(it)).collect();
        let notes = all.len();
        all.extend(calls);
        let mut replies = self.servers.run_all(cx, all, Timeouts::of(renewals)).await;
        replies.split_off(notes)
    }

    fn note_call(&self, renewal: &Renewal) -> Call {
        Call::new(&ANNOTATE, &[self.keys(&renewal.name).notes()])
            .arg(renewal.owner.as_str())
            .number(renewal.ttl.as_millis())
    }

    pub(super) async fn renew_one(
        &self,
        cx: &CallContext,
        renewal: &Renewal,
    ) -> Result<Renewed, Failure> {
        let mut renewed = self
            .renew_in_batches(cx, std::slice::from_ref(renewal))
            .await;
        renewed.pop().unwrap_or(Ok(Renewed::Missing))
    }

    /// Turns an exclusive lease into a reader's.
    pub(super) async fn become_reader(
        &self,
        cx: &CallContext,
        renewal: &Renewal,
    ) -> Result<Renewed, Failure> {
        let keys = self.keys(&renewal.name);
        let call = with_lease(Call::new(&DOWNGRADE, &keys.all()), renewal);
        self.run_for_lease(cx, &call, renewal).await
    }

    /// Publishes what a holder has to say, or takes it back.
    pub(super) async fn set_note(
        &self,
        cx: &CallContext,
        renewal: &Renewal,
        note: Option<&str>,
    ) -> Result<Renewed, Failure> {
        let call = Call::new(&ANNOTATE, &self.keys(&renewal.name).all());
        let call = note
            .into_iter()
            .fold(with_lease(call, renewal), |call, note| call.arg(note));
        self.run_for_lease(cx, &call, renewal).await
    }

    async fn run_for_lease(
        &self,
        cx: &CallContext,
        call: &Call,
        renewal: &Renewal,
    ) -> Result<Renewed, Failure> {
        let renewals = std::slice::from_ref(renewal);
        let run = || async { read(&[0], renewals, self.servers.run(cx, call).await) };
        let mut answers = self
            .replicated(renewals, || self.restoring(renewals, &run))
            .await;
        answers.pop().unwrap_or(Ok(Renewed::Missing))
    }

    /// The call for a batch that is exclusive or shared throughout.
    fn renew_call(&self, batch: &[&Renewal]) -> Call {
        if batch.first().is_some_and(|item| item.mode.is_shared()) {
            let keys: Vec<Keys> = batch.iter().map(|item| self.keys(&item.name)).collect();
            let names = keys.iter().flat_map(|keys| [keys.lock(), keys.held()]);
            let call = Call::new(&RENEW_SHARED, &names.collect::<Vec<_>>());
            return batch.iter().fold(call, |call, item| {
                call.arg(wire::shared(item.mode, item.token))
                    .arg(item.owner.as_str())
                    .number(item.mode.weight().into())
                    .number(item.ttl.as_millis())
                    .about(&item.owner)
            });
        }
        let names = batch.iter().map(|item| self.prefix().lock(&item.name));
        let call = Call::new(&RENEW, &names.collect::<Vec<_>>());
        batch.iter().fold(call, |call, item| {
            call.arg(wire::exclusive(&item.owner, item.token))
                .number(item.ttl.as_millis())
                .about(&item.owner)
        })
    }
}

/// What lease.lua takes.
fn with_lease(call: Call, renewal: &Renewal) -> Call {
    call.arg(renewal.owner.as_str())
        .number(renewal.token.get())
        .number(renewal.mode.weight().into())
        .number(renewal.ttl.as_millis())
        .about(&renewal.owner)
}

fn read(
    batch: &[usize],
    renewals: &[Renewal],
    reply: Result<Value, Fault>,
) -> Vec<Result<Renewed, Failure>> {
    let ttls: Vec<Ttl> = batch.iter().map(|&index| renewals[index].ttl).collect();
    match reply
        .map_err(Failure::from)
        .and_then(|reply| reply::renewed(&reply, &ttls))
    {
        Ok(answers) => answers.into_iter().map(Ok).collect(),
        Err(failure) => ttls.iter().map(|_| Err(failure.clone())).collect(),
    }
}
