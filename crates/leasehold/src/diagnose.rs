//! Looking a store over for what could cost a lock, and trying one out.

use std::time::Duration;

use leasehold_core::{HolderKind, Released, Renewal, Renewed, Status};

use crate::{
    Guard, Lock,
    backend::{
        common::warnings,
        health::{Check, Finding},
    },
    client::Client,
    error::{Error, ErrorKind, Result},
};

/// The lock that is tried out.
const NAME: &str = "leasehold-doctor";

/// How long each step may take, and how long the lock stays taken if this process dies.
const LIMIT: Duration = Duration::from_secs(5);

/// The same for the hand-off, which takes several writes and polls on a throttled bucket.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(15);

const STORE: Check = Check::new(
    "store",
    "settings that cannot be read may be unsafe",
    "run doctor as a user with permission to read them",
);
const LEFTOVERS: Check = Check::new(
    "leftovers",
    "a lock without an expiry stays held forever",
    "find its owner with leasehold status NAME, and remove it",
);
const ACQUIRE: Check = Check::new(
    "acquire",
    "no lock can be acquired",
    "check the store's log and the other findings",
);
const RENEW: Check = Check::new(
    "renew",
    "every holder loses its lock after one TTL",
    "check the store's log and the other findings",
);
const STRANGER: Check = Check::new(
    "wrong owner",
    "a former holder's delayed request can release or extend the current holder's lock",
    "connect directly to the server: a proxy is answering in its place",
);
const HAND_OVER: Check = Check::new(
    "hand over",
    "waiters do not get the lock when it is released, or not in time",
    "check the store's log and the other findings",
);
const RELEASE: Check = Check::new(
    "release",
    "a lock stays held for its whole TTL after its work is done",
    "check the store's log and the other findings",
);
const SPEED: Check = Check::new(
    "speed",
    "at this latency, renewals can miss their deadline",
    "use longer TTLs, or find out what keeps the store busy",
);

impl Client {
    /// Looks the store over for what could cost a lock, and tries one out: a lock is acquired,
    /// renewed, defended against a wrong owner, handed over and released. Nothing else is changed.
    ///
    /// What is found is never an error: also that the store does not answer.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// use leasehold::backend::health::Verdict;
    ///
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// for finding in client.diagnose().await {
    ///     if finding.verdict >= Verdict::Risk {
    ///         println!("{finding}"); // what happens, what was seen, how to mend it
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock that was tried out is released.
    pub async fn diagnose(&self) -> Vec<Finding> {
        let mut tried = Vec::new();
        if let Err(broken) = try_out(self, &mut tried).await {
            tried.push(broken);
        }
        // Behind the trial, in which it shows whether messages arrive.
        let asked = self.driver().shared.backend.diagnose();
        let mut findings = match self.bounded(asked, "diagnose").await {
            Ok(findings) => findings,
            Err(error) => vec![STORE.unknown(error.to_string())],
        };
        let url = self.driver().shared.settings.store.as_deref();
        findings.extend(url.into_iter().flat_map(warnings::of));
        findings.push(leftovers(self).await);
        findings.append(&mut tried);
        findings
    }
}

/// Entries that never end, among the first that the store lists.
async fn leftovers(client: &Client) -> Finding {
    let list = client.driver().shared.backend.list("", None);
    let entries = match client.bounded(list, "list").await {
        Ok(page) => page.entries,
        Err(error) => return LEFTOVERS.unknown(error.to_string()),
    };
    let stays = |status: &&Status| {
        let mut holders = status.holders.iter();
        holders.any(|it| it.remaining.is_none() || it.kind == HolderKind::WrongType)
    };
    let found: Vec<&str> = entries
        .iter()
        .filter(stays)
        .map(|it| &*it.name)
        .take(3)
        .collect();
    match found[..] {
        [] => LEFTOVERS.good("every lock has an expiry"),
        _ => LEFTOVERS.risk(format!("without an expiry: {}", found.join(", "))),
    }
}

/// Adds a finding for each step that succeeds, and ends with that of the first that does not.
async fn try_out(client: &Client, found: &mut Vec<Finding>) -> Result<(), Finding> {
    let clock = client.clock();
    let lock = client.lock(NAME).with_ttl(LIMIT).with_wait(LIMIT);
    let lock = lock.with_label("doctor");
    let begun = clock.now();
    let first = lock.acquire().await.map_err(|error| match error.kind() {
        ErrorKind::Busy => ACQUIRE.unknown(error.to_string()),
        _ => broken(ACQUIRE, &error),
    })?;
    let token = first.fencing_token();
    let acquired = clock.now();
    found.push(ACQUIRE.good(took(acquired - begun)));

    let renewed = first.extend(HAND_OVER_LIMIT).await;
    renewed.map_err(|error| broken(RENEW, &error))?;
    let slowest = (acquired - begun).max(clock.now() - acquired);
    found.push(RENEW.good(took(clock.now() - acquired)));

    let refused = refuses_strangers(client, &first).await;
    found.push(refused.map_err(|error| broken(STRANGER, &error))?);

    let (second, span) = hand_over(client, &lock, first).await?;
    if second.fencing_token() <= token {
        return Err(HAND_OVER.danger("the fencing token did not rise"));
    }
    found.push(HAND_OVER.good(took(span)));

    let releasing = clock.now();
    let released = second.release().await;
    released.map_err(|error| broken(RELEASE, &error))?;
    found.push(RELEASE.good(took(clock.now() - releasing)));

    let ttl = client.defaults().ttl.get();
    let seen = format!("latency up to {slowest:.0?}, with a TTL of {ttl:?}");
    // A renewal that is this slow leaves no time for another try.
    found.push(if slowest > ttl / 20 {
        SPEED.risk(seen)
    } else {
        SPEED.good(seen)
    });
    Ok(())
}

fn took(span: Duration) -> String {
    format!("done in {span:.0?}")
}

fn broken(check: Check, error: &Error) -> Finding {
    let finding = check.danger(error.to_string());
    match error.hint() {
        Some(hint) => finding.with_mend(hint.to_owned()),
        None => finding,
    }
}

/// Renews and releases the lock of `holder` in the name of another, which must change nothing.
async fn refuses_strangers(client: &Client, holder: &Guard) -> Result<Finding> {
    let shared = &client.driver().shared;
    let stranger = shared.new_owner(&client.defaults().label);
    let (name, mode) = (holder.name().clone(), holder.mode());
    let renewal = Renewal::new(name, stranger, mode, holder.fencing_token(), holder.ttl());
    let renewals = [renewal];
    let renewed = async { Ok(shared.backend.renew(&renewals).await) };
    let renewed = client.bounded(renewed, "renew").await?.pop();
    let Renewal { name, owner, .. } = &renewals[0];
    let released = shared.backend.release(name, owner, None);
    let released = client.bounded(released, "release").await?;
    let holds = client.inspect(name.as_str()).await?.holders;
    let still_holds = holds.iter().any(|it| it.value == holder.owner().as_str());
    Ok(match (renewed, released, still_holds) {
        (Some(Ok(Renewed::Renewed(_))), ..) => STRANGER.danger("another owner could renew"),
        (_, Released::Released | Released::Kept, _) => {
            STRANGER.danger("another owner could release")
        }
        (_, _, false) => STRANGER.danger("the lock was gone afterwards"),
        _ => STRANGER.good("refused"),
    })
}

/// Releases the lock of `first` to one that waits for it; for how long that had to wait then.
async fn hand_over(
    client: &Client,
    lock: &Lock,
    first: Guard,
) -> Result<(Guard, Duration), Finding> {
    let clock = client.clock();
    let lock = lock
        .clone()
        .with_ttl(HAND_OVER_LIMIT)
        .with_wait(HAND_OVER_LIMIT);
    let release = async {
        wait_for_waiter(client).await;
        let begun = clock.now();
        first.release().await.map(|()| begun)
    };
    let (second, released) = tokio::join!(lock.acquire(), release);
    let begun = released.map_err(|error| broken(RELEASE, &error))?;
    let second = second.map_err(|error| broken(HAND_OVER, &error))?;
    Ok((second, clock.now() - begun))
}

/// Until somebody is in the queue, where the store has one that shows.
async fn wait_for_waiter(client: &Client) {
    const PAUSE: Duration = Duration::from_millis(5);
    let clock = client.clock();
    let end = clock.now().after(Duration::from_secs(1));
    while client.capabilities().fair && clock.now() < end {
        clock.sleep_until(clock.now().after(PAUSE)).await;
        if client.inspect(NAME).await.is_ok_and(|it| it.waiting() > 0) {
            return;
        }
    }
}
