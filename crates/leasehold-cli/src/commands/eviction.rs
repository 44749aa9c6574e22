//! Ending somebody else's lease, so that the next holder does not begin beside the old one.

use std::time::Duration;

use leasehold::{Client, Error, Holder, HolderKind};

use crate::{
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

/// Asks `holder` of `name` to release and waits until it has. Ends its lease if it has not in time,
/// or cannot be asked. Whether it held at all. What people should know meanwhile goes to `say`.
///
/// # Errors
///
/// The store does not answer.
pub(super) async fn evict(
    client: &Client,
    name: &str,
    holder: &Holder,
    say: &(dyn Fn(Level, String) + Sync),
) -> Result<bool, Error> {
    let begun = CLOCK.now();
    if client.ask_to_release(name, &holder.value).await? {
        let (mut said, mut asked) = (false, begun);
        let mut pause = Duration::from_millis(5);
        while CLOCK.now() - begun < PATIENCE {
            CLOCK.sleep_until(CLOCK.now().after(pause)).await;
            pause = (pause * 2).min(Duration::from_millis(200));
            let holders = client.inspect(name).await?.holders;
            match holders.iter().find(|it| it.value == holder.value) {
                None => return Ok(true),
                // It has released the lock, and only its minimum hold is left.
                Some(it) if it.kind == HolderKind::Kept => {
                    return client.force_release(name, &it.value).await.map(|_| true);
                }
                Some(_) => {}
            }
            if CLOCK.now() - asked >= REPEAT {
                asked = CLOCK.now();
                // The next repeat makes up for one that fails.
                let _ = client.ask_to_release(name, &holder.value).await;
            }
            if CLOCK.now() - begun >= SILENCE && !std::mem::replace(&mut said, true) {
                let most = duration::show(PATIENCE);
                let text = format!("waiting up to {most} for {holder} to stop its work");
                say(Level::Note, text);
            }
        }
        let text = format!(
            "{}: the holder did not release and may still be running, unless it has handed its lease over",
            lock(name)
        );
        say(Level::Warning, text);
    }
    client.force_release(name, &holder.value).await
}
