//! Ending somebody else's lease, so that the next holder does not begin beside the old one.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::join_all};
use leasehold::{Client, Error, Holder, HolderKind};

use crate::{
    concurrent::{AT_ONCE, in_order},
    duration,
    output::{Level, lock},
    time::CLOCK,
};

/// How long a holder may take to stop its work.
const PATIENCE: Duration = Duration::from_secs(30);

/// After how long people are told what is waited for.
const SILENCE: Duration = Duration::from_secs(1);

/// How often the request is repeated. The store does not keep it, so a process that is still
/// acquiring, adopting or reconnecting misses it.
const REPEAT: Duration = Duration::from_secs(1);

/// Receives what people should know while holders are evicted.
type Say<'a> = &'a (dyn Fn(Level, String) + Sync);

/// As [`evict_all`], for one holder. Returns whether it held the lock at all.
///
/// # Errors
///
/// The store does not answer.
pub(super) async fn evict(
    client: &Client,
    name: &str,
    holder: &Holder,
    say: Say<'_>,
) -> Result<bool, Error> {
    let mut has_ended = false;
    evict_all(client, name, &[holder], say, &mut |_| has_ended = true).await?;
    Ok(has_ended)
}

/// Asks all `holders` of `name` to release, and waits until they have. Force-releases those that
/// cannot be asked, and at one deadline those that are left. Calls `ended` for each hold that ends.
///
/// # Errors
///
/// The store does not answer.
pub(super) async fn evict_all<'a>(
    client: &'a Client,
    name: &'a str,
    holders: &[&'a Holder],
    say: Say<'_>,
    ended: &mut (dyn FnMut(&Holder) + Send),
) -> Result<(), Error> {
    let ask = |holders: &[&'a Holder]| {
        in_order(
            holders
                .iter()
                .map(|&it| client.ask_to_release(name, &it.value)),
        )
    };
    let answers: Vec<bool> = ask(holders).try_collect().await?;
    let (mut left, mut deaf) = (Vec::new(), Vec::new());
    for (&holder, was_asked) in holders.iter().zip(answers) {
        if was_asked { &mut left } else { &mut deaf }.push(holder);
    }
    force(client, name, &deaf, ended).await?;
    let begun = CLOCK.now();
    let (mut said, mut asked) = (false, begun);
    let mut pause = Duration::from_millis(5);
    while !left.is_empty() && CLOCK.now() - begun < PATIENCE {
        if CLOCK.now() - asked >= REPEAT {
            // The next repeat makes up for one that fails.
            ask(&left).count().await;
            asked = CLOCK.now();
        }
        if CLOCK.now() - begun >= SILENCE && !std::mem::replace(&mut said, true) {
            let most = duration::show(PATIENCE);
            let text = match left[..] {
                [holder] => format!("waiting up to {most} for {holder} to stop its work"),
                _ => format!(
                    "waiting up to {most} for {} holders to stop their work",
                    left.len()
                ),
            };
            say(Level::Note, text);
        }
        CLOCK.sleep_until(CLOCK.now().after(pause)).await;
        pause = (pause * 2).min(Duration::from_millis(200));
        let current = client.inspect(name).await?.holders;
        let kinds = BTreeMap::from_iter(current.into_iter().map(|it| (it.value, it.kind)));
        for holder in std::mem::take(&mut left) {
            match kinds.get(&holder.value) {
                None => ended(holder),
                // It has released the lock, and only its minimum hold is left.
                Some(HolderKind::Kept) => {
                    client.force_release(name, &holder.value).await?;
                    ended(holder);
                }
                Some(_) => left.push(holder),
            }
        }
    }
    for holder in &left {
        let text = format!(
            "{}: {holder} did not release and may still be running, unless it has handed its lease over",
            lock(name)
        );
        say(Level::Warning, text);
    }
    force(client, name, &left, ended).await
}

async fn force(
    client: &Client,
    name: &str,
    holders: &[&Holder],
    ended: &mut (dyn FnMut(&Holder) + Send),
) -> Result<(), Error> {
    // Each batch runs to its end, so that a failure hides no hold that has ended.
    for batch in holders.chunks(AT_ONCE) {
        let calls = Vec::from_iter(batch.iter().map(|it| client.force_release(name, &it.value)));
        let mut outcome = Ok(());
        for (holder, result) in batch.iter().zip(join_all(calls).await) {
            match result {
                Ok(true) => ended(holder),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome?;
    }
    Ok(())
}
