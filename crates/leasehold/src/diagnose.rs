//! Looking a store over for what could cost a lock, and trying one out.

use std::time::Duration;

use leasehold_core::{Attempt, HolderKind, Owner, Released, Renewal, Renewed, Request, Status};

use crate::{
    Guard, Lock,
    backend::{
        CallContext, Failure,
        common::settings::duration::rounded,
        health::{Check, Finding, Verdict},
    },
    client::Client,
    error::{Error, Result},
    scan::Listing,
};

/// The lock that is tried out.
const NAME: &str = "leasehold-doctor";

/// The shortest TTL of the test lock, which is also how long it is waited for. A slow store gets
/// ten times its latency.
const SHORTEST_TTL: Duration = Duration::from_secs(5);

/// The longest one, unless the client's is longer. It lasts that long if `doctor` is killed.
const LONGEST_TTL: Duration = Duration::from_secs(180);

/// How much longer the hand-off may take: it needs several writes and polls on a throttled bucket.
const HAND_OVER_FACTOR: u32 = 3;

/// Some stores report the time that is left in whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// The search for leftovers ends after so many names, or after so long.
const SCAN_NAMES: usize = 1000;
const SCAN_TIME: Duration = Duration::from_secs(30);

const TRY_AGAIN: &str = "check the store's log, and run doctor again";

const STORE: Check = Check::new(
    "store",
    "settings that cannot be read may be unsafe",
    TRY_AGAIN,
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
    "another owner, such as a former holder, can take, release or extend a lock that is held",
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
    /// Checks the store for unsafe settings, and exercises a test lock: it is acquired, renewed,
    /// defended against a wrong owner, handed over and released. A job record is written and
    /// removed. Nothing else is changed.
    ///
    /// It never fails: even an unavailable store is reported as a finding.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> leasehold::Result<()> {
    /// use leasehold::backend::health::Verdict;
    ///
    /// # let client = leasehold::Client::connect("memory:").await?;
    /// for finding in client.diagnose().await {
    ///     if finding.verdict >= Verdict::Risk {
    ///         println!("{finding}"); // what happens, what was seen, how to fix it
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
        match try_out(self, &mut tried).await {
            Ok(()) => tried.extend(self.diagnose_records(NAME).await),
            Err(broken) => tried.push(broken),
        }
        // Behind the trial, in which it shows whether messages arrive.
        let asked = self.driver().shared.backend.diagnose(CallContext::NORMAL);
        let mut findings = match self.bounded(asked, "diagnose").await {
            Ok(findings) => findings,
            Err(error) => vec![unread(STORE, &error)],
        };
        findings.push(leftovers(self).await);
        // Latency can be acknowledged, but not a lock that fails the trial.
        let optional = ["speed", "job records", "run markers"];
        findings.extend(tried.extract_if(.., |it| optional.contains(&it.topic)));
        self.driver().shared.acknowledged.mark(&mut findings);
        findings.append(&mut tried);
        findings
    }

    /// The finding of [`diagnose`](Self::diagnose) that a restart of Redis costs runs of jobs, unless
    /// it is acknowledged. It takes no lock.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    #[doc(hidden)]
    pub async fn restart_risk(&self) -> Option<Finding> {
        let shared = &self.driver().shared;
        let asked = (self.capabilities().name == "redis")
            .then(|| shared.backend.diagnose(CallContext::NORMAL));
        let mut findings = self.bounded(asked?, "diagnose").await.ok()?;
        shared.acknowledged.mark(&mut findings);
        let is_risk = |it: &Finding| it.verdict >= Verdict::Risk && !it.is_acknowledged;
        (findings.into_iter()).find(|it| it.topic == "persistence" && is_risk(it))
    }
}

/// Entries that never end, among the first that the store lists.
async fn leftovers(client: &Client) -> Finding {
    let until = client.clock().now().after(SCAN_TIME);
    let is_enough = |read| read >= SCAN_NAMES || client.clock().now() >= until;
    let (entries, is_all) = match client.scan_until("", is_enough).await {
        Ok(Listing {
            missing: Some(error),
            ..
        })
        | Err(error) => return unread(LEFTOVERS, &error),
        Ok(listing) => (listing.entries, listing.is_finished),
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
        [] if is_all => LEFTOVERS.good("every lock has an expiry"),
        [] => LEFTOVERS.good(format!("the first {} locks have an expiry", entries.len())),
        _ => LEFTOVERS.risk(format!("without an expiry: {}", found.join(", "))),
    }
}

/// The finding about something that could not be read.
fn unread(check: Check, error: &Error) -> Finding {
    let finding = check.unknown(error.to_string()).with_fix(TRY_AGAIN);
    finding.caused_by(error.kind(), error.hint())
}

/// Adds a finding for each step that succeeds, and ends with that of the first that does not.
async fn try_out(client: &Client, found: &mut Vec<Finding>) -> Result<(), Finding> {
    let clock = client.clock();
    let ttl = client.defaults().ttl.get();
    let begun = clock.now();
    let latency = client.inspect(NAME).await.map(|_| clock.now() - begun);
    // A store without minimum holds may refuse more than the client's own TTL. Elsewhere the trial
    // needs more on a slow network, because its steps delay the renewals of its own lock.
    let longest = match client.capabilities().min_hold {
        true => ttl.max(LONGEST_TTL),
        false => ttl,
    };
    let limit = (latency.unwrap_or_default() * 10)
        .min(longest)
        .max(SHORTEST_TTL);
    let long_wait = limit * HAND_OVER_FACTOR;
    let long_ttl = long_wait.min(longest).max(SHORTEST_TTL * HAND_OVER_FACTOR);
    let lock = client.lock(NAME).with_ttl(limit).with_wait(limit);
    let lock = lock.with_label("doctor");
    let begun = clock.now();
    let first = lock.acquire().await.map_err(|error| match error.kind() {
        kind if kind.is_busy() || client.driver().shared.grace_end() > clock.now() => {
            ACQUIRE.unknown(error.to_string())
        }
        _ => broken(ACQUIRE, &error),
    })?;
    let token = first.fencing_token();
    let acquired = clock.now();
    found.push(ACQUIRE.good(took(acquired - begun)));

    // First as a holder renews, with the same TTL: a longer one takes another path on some stores.
    let renewed = first.extend(limit).await;
    renewed.map_err(|error| broken(RENEW, &error))?;
    let renewal = clock.now() - acquired;
    // The wait for a grace period is no latency.
    let slowest = renewal.max(acquired - begun.max(client.driver().shared.grace_end()));
    let extended = first.extend(long_ttl).await;
    let deadline = extended.map_err(|error| broken(RENEW, &error))?;
    let stored = remaining(client, first.owner()).await;
    let stored = stored.map_err(|error| broken(RENEW, &error))?;
    if stored.unwrap_or_default() + ROUNDING < deadline - clock.now() {
        return Err(RENEW.danger("the store confirmed a renewal, and shows an earlier expiry"));
    }
    found.push(RENEW.good(took(renewal)));

    // Before the other steps, because latency may be why one of them fails.
    let seen = format!("latency up to {:?}", rounded(slowest));
    // A renewal that is this slow leaves no time for another try.
    found.push(if slowest > ttl / 20 {
        SPEED.risk(seen)
    } else {
        SPEED.good(seen)
    });

    let refused = refuses_strangers(client, &first).await;
    found.push(refused.map_err(|error| broken(STRANGER, &error))?);

    let lock = lock.with_ttl(long_ttl).with_wait(long_wait);
    let (second, span) = hand_over(client, &lock, first, limit).await?;
    if second.fencing_token() <= token {
        return Err(HAND_OVER.danger("the fencing token did not rise"));
    }
    found.push(match span {
        Some(span) => HAND_OVER.good(took(span)),
        None => HAND_OVER.unknown("the waiter did not appear in the queue"),
    });

    let owner = second.owner().clone();
    let releasing = clock.now();
    let released = second.release().await;
    released.map_err(|error| broken(RELEASE, &error))?;
    let span = clock.now() - releasing;
    let stored = remaining(client, &owner).await;
    if stored.map_err(|error| broken(RELEASE, &error))?.is_some() {
        return Err(RELEASE.danger("the store confirmed a release, and still shows the holder"));
    }
    found.push(RELEASE.good(took(span)));
    Ok(())
}

fn took(span: Duration) -> String {
    format!("done in {:?}", rounded(span))
}

fn broken(check: Check, error: &Error) -> Finding {
    let finding = check.danger(error.to_string());
    finding.caused_by(error.kind(), error.hint())
}

/// For how long the store says that `owner` holds the lock; `None` if it does not.
async fn remaining(client: &Client, owner: &Owner) -> Result<Option<Duration>> {
    let holders = client.inspect(NAME).await?.holders;
    let holder = holders.iter().find(|it| it.value == owner.as_str());
    Ok(holder.and_then(|it| it.remaining))
}

/// Acquires, renews and releases the lock of `holder` as another owner, which must change nothing.
async fn refuses_strangers(client: &Client, holder: &Guard) -> Result<Finding> {
    let shared = &client.driver().shared;
    let stranger = shared.new_owner(holder.name(), &client.defaults().label);
    let name = holder.name();
    let mode = holder.mode();
    let ttl = holder.ttl();
    let request = Request::new(name.clone(), stranger.clone(), mode, ttl);
    let acquired = client
        .bounded(
            shared.backend.acquire(CallContext::NORMAL, &request),
            "acquire",
        )
        .await?;
    if let Attempt::InGrace { .. } = acquired {
        return Err(shared.error(Failure::in_grace()));
    }
    let token = holder.fencing_token();
    let renewals = [Renewal::new(
        name.clone(),
        stranger.clone(),
        mode,
        token,
        ttl,
    )];
    let renewed = async {
        shared
            .backend
            .renew(CallContext::NORMAL, &renewals)
            .await
            .answers
            .pop()
            .transpose()
    };
    let renewed = client.bounded(renewed, "renew").await?;
    let released = shared
        .backend
        .release(CallContext::NORMAL, name, &stranger, None);
    let released = client.bounded(released, "release").await?;
    let still_holds = remaining(client, holder.owner()).await?.is_some();
    Ok(match (acquired, renewed, released, still_holds) {
        (Attempt::Granted(_), ..) => STRANGER.danger("another owner could acquire"),
        (_, Some(Renewed::Renewed(_)), ..) => STRANGER.danger("another owner could renew"),
        (.., Released::Released | Released::Kept, _) => {
            STRANGER.danger("another owner could release")
        }
        (.., false) => STRANGER.danger("the lock was gone afterwards"),
        _ => STRANGER.good("refused"),
    })
}

/// Releases the lock of `first` to one that waits for it; for how long that had to wait then,
/// unless it was never seen waiting.
async fn hand_over(
    client: &Client,
    lock: &Lock,
    first: Guard,
    limit: Duration,
) -> Result<(Guard, Option<Duration>), Finding> {
    let clock = client.clock();
    let release = async {
        let is_waiting = wait_for_waiter(client, limit).await;
        let begun = clock.now();
        first.release().await.map(|()| is_waiting.then_some(begun))
    };
    let (second, released) = tokio::join!(lock.acquire(), release);
    let begun = released.map_err(|error| broken(RELEASE, &error))?;
    let second = second.map_err(|error| broken(HAND_OVER, &error))?;
    Ok((second, begun.map(|begun| clock.now() - begun)))
}

/// Whether somebody has joined the queue in time, where the store has one that shows.
async fn wait_for_waiter(client: &Client, limit: Duration) -> bool {
    let clock = client.clock();
    let end = clock.now().after(limit);
    let mut pause = Duration::from_millis(5);
    while client.capabilities().fair {
        clock.sleep_until(clock.now().after(pause)).await;
        if client.inspect(NAME).await.is_ok_and(|it| it.waiting() > 0) {
            break;
        }
        if clock.now() >= end {
            return false;
        }
        pause = (pause * 2).min(limit / 10);
    }
    true
}
