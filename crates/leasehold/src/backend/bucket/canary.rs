//! Proof that the provider honours conditions. On one that ignores them, two would hold a lock.
//!
//! The first client tries everything on the object `~canary`, and notes there that all went well.
//! Later ones only look whether what must be refused still is: software is changed, and buckets are
//! copied to other providers.

use std::time::Duration;

use object_store::path::Path;

use super::{
    failure::is_throttled,
    keys,
    objects::{Objects, Version},
};
use crate::backend::{CallContext, Failure, hedge, register::Found};

/// What the object says of a provider that has passed. A version that the object had before
/// follows.
const PASSED: &str =
    "leasehold has seen that writes are refused here if their condition is not met";

/// How long a throttled client waits: long enough for the winner of a race to record its result.
const THROTTLED: Duration = Duration::from_millis(1200);

/// How often it is begun again because other clients try the same.
const TRIES: usize = 20;

/// So often all rivals must be refused. Now and then, some providers refuse all writes that meet.
const REFUSALS: usize = 3;

/// Makes sure that the provider takes a write whose condition is met, and no other.
pub(super) async fn prove(cx: &CallContext, objects: &Objects) -> Result<(), Failure> {
    let path = &keys::canary(&objects.config.folder)?;
    let repeat = &cx.repeated();
    let mut refusals = 0;
    for _ in 0..TRIES {
        let read = |cx| objects.get(cx, path);
        let read = hedge::backed_up(&objects.config.clock, Duration::ZERO, read(cx), || {
            read(repeat)
        });
        let Some(Found { version, text, .. }) = read.await? else {
            // If it conflicts, another client has created it.
            let _ = objects.put(cx, path, None, &attempt(objects)).await?;
            continue;
        };
        let former = text.strip_prefix(PASSED).and_then(Version::parse);
        if let Some(former) = former {
            return refuses(cx, objects, path, &former).await;
        }
        let Some(winners) = race(cx, objects, path, &version).await? else {
            objects.pause(THROTTLED).await;
            continue;
        };
        match winners[..] {
            // Another client was faster, unless nothing has changed.
            [] => {
                let now = objects.get(cx, path).await?;
                refusals += usize::from(now.is_some_and(|now| now.version == version));
                if refusals == REFUSALS {
                    return Err(unfit("rejects valid conditional writes"));
                }
            }
            [ref winner] => {
                refuses(cx, objects, path, &version).await?;
                // Without the note, the next client tries everything again.
                let note = format!("{PASSED}{version}");
                let _ = objects.put(cx, path, Some(winner), &note).await;
                return Ok(());
            }
            _ => return Err(ignores()),
        }
    }
    Err(Failure::unavailable(
        "the bucket is throttled, or too many clients are connecting at once",
    ))
}

/// Replaces `seen` twice at once. Returns what was written, or `None` if throttling let nothing in.
async fn race(
    cx: &CallContext,
    objects: &Objects,
    path: &Path,
    seen: &Version,
) -> Result<Option<Vec<Version>>, Failure> {
    let rival = || async {
        objects
            .put_once(cx, path, Some(seen), &attempt(objects))
            .await
    };
    let mut winners = Vec::new();
    let mut throttled = false;
    for outcome in <[_; 2]>::from(tokio::join!(rival(), rival())) {
        match outcome {
            Err(failure) if is_throttled(&failure) => throttled = true,
            outcome => winners.extend(outcome?.ok()),
        }
    }
    Ok(Some(winners).filter(|it| !throttled || !it.is_empty()))
}

/// Makes sure that nothing is written in place of a `former` version, or of none.
async fn refuses(
    cx: &CallContext,
    objects: &Objects,
    path: &Path,
    former: &Version,
) -> Result<(), Failure> {
    for seen in [None, Some(former)] {
        if objects
            .put(cx, path, seen, &attempt(objects))
            .await?
            .is_ok()
        {
            return Err(ignores());
        }
    }
    Ok(())
}

/// A text that the object has not had: some providers compare by a hash of it.
fn attempt(objects: &Objects) -> String {
    let number = objects.config.random.bits();
    format!("leasehold tries here whether writes are refused: {number:x}")
}

fn ignores() -> Failure {
    unfit("ignores write preconditions (If-Match)")
}

fn unfit(fault: &str) -> Failure {
    let message = format!("cannot store locks: the provider {fault}");
    Failure::invalid(message).with_hint(
        "Amazon S3, Google Cloud Storage, Azure and Cloudflare R2 can; so can current versions of \
         most S3-compatible servers",
    )
}
