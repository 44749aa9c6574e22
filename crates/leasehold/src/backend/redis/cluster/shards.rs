//! Splits a batch of renewals by shard, so that a silent one does not hold back the others.

use std::{collections::BTreeMap, time::Duration};

use super::{Cluster, slot};
use crate::backend::{CallContext, Failure, Renewed, Replies, redis::connection::Fault};

impl Cluster {
    /// Calls `renew` with the positions of each shard's `keys`. Once a shard has responded, the others
    /// get the `slack`, or as long again as that took. Then they are late.
    pub(in crate::backend::redis) async fn by_shard<'a, F>(
        &self,
        cx: &CallContext,
        keys: &[String],
        slack: Duration,
        renew: impl Fn(&[usize]) -> F + Send,
    ) -> Replies<'a>
    where
        F: Future<Output = Vec<Result<Renewed, Failure>>> + Send + 'a,
    {
        if let Err(failure) = self.slots.refreshed(cx).await {
            return vec![Err(failure); keys.len()].into();
        }
        let owner = |key: &String| self.slots.owner(slot::of(key.as_bytes())).ok();
        let owners = Vec::from_iter(keys.iter().map(owner));
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (at, owner) in owners.iter().enumerate() {
            groups
                .entry(owner.as_ref().map(|it| it.0))
                .or_default()
                .push(at);
        }
        let silent = Err(Failure::no_answer("no response from the shard"));
        let mut replies = Replies::from(vec![silent; keys.len()]);
        for group in groups.into_values() {
            let answers = renew(&group);
            replies.late.push((group, Box::pin(answers)));
        }
        let clock = &self.slots.config().clock;
        let began = clock.now();
        let mut limit = Duration::MAX;
        while let Some(Some(part)) = clock.within(limit, replies.next_late()).await {
            for (at, answer) in part {
                if answer.is_ok() {
                    limit = limit.min(slack.max(clock.now() - began));
                }
                replies.answers[at] = answer;
            }
        }
        // Only now: a primary may have been replaced while another shard was awaited.
        for (answer, owner) in replies.answers.iter_mut().zip(owners) {
            if let (Ok(renewed), Some((_, node))) = (&*answer, owner) {
                *answer = node.accept(Ok::<_, Fault>(*renewed)).map_err(Failure::from);
            }
        }
        replies
    }
}
