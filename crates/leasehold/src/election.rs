use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_core::Stream;
use leasehold_core::{
    FencingToken, Holder, HolderKind, Mode, Owner, backoff::jittered, lease::Loss,
};
use tokio_util::sync::CancellationToken;

use crate::{
    client::Client,
    error::{Error, Result},
    guard::Guard,
    request,
    run::{self, Hold, RunError},
    terms::{Terms, terms},
};

/// An election by name: of all who campaign, one leads until it resigns, dies or is cut off.
///
/// It is the exclusive lock of that name, with what the leader publishes about itself. The term is
/// the lock's fencing token: strictly greater for every leader, so that a resource can reject a
/// former leader's writes.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> leasehold::Result<()> {
/// # let client = leasehold::Client::connect("memory:").await?;
/// let election = client.election("scheduler");
/// let lead = election.campaign("http://10.0.0.7:8080").await?;
/// let leader = election.leader().await?.expect("somebody leads");
/// assert_eq!((leader.value.as_str(), leader.term), ("http://10.0.0.7:8080", lead.term()));
/// lead.check()?; // before each thing that only the leader may do
/// lead.resign().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "an election does nothing until someone campaigns or observes"]
pub struct Election {
    terms: Terms,
}

/// Who leads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The unique id of this leadership; `None` if the leader is another program.
    pub owner: Option<Owner>,
    /// The term: greater than that of every leader before.
    pub term: FencingToken,
    /// What the leader published; empty in the moment between its election and that. Untrusted
    /// text.
    pub value: String,
}

impl Leader {
    fn read(holder: &Holder) -> Option<Self> {
        let stands = match holder.kind {
            HolderKind::Held => true,
            // Else it holds a lock, and stands for nothing.
            HolderKind::Foreign => holder.note.is_some(),
            _ => false,
        };
        let leads = stands && holder.mode == Mode::Exclusive;
        let value = holder.note.clone().unwrap_or_default();
        let (owner, term) = (holder.owner(), holder.token?);
        leads.then_some(Self { owner, term, value })
    }
}

impl Client {
    /// The election `name`: of all who campaign, one leads.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election {
            terms: Terms::new(self, [name]),
        }
    }
}

impl Election {
    /// The longest value a leader can publish, in bytes.
    pub const MAX_VALUE: usize = request::MAX_VALUE;

    /// [Campaigns](Self::campaign) with `value`, runs `work` as the leader, and resigns. The work is
    /// cancelled if the leadership is lost, as by [`Lock::run`](crate::Lock::run).
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::run`](crate::Lock::run).
    pub async fn run<T, F>(&self, value: impl Into<String>, work: F) -> Result<T, RunError<T>>
    where
        F: AsyncFnOnce(&Leadership) -> T,
    {
        let leadership = self.campaign(value).await.map_err(RunError::NotAcquired)?;
        leadership.run(work).await
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`Lock::run_fallible`](crate::Lock::run_fallible).
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn run_fallible<T, E, F>(&self, value: impl Into<String>, work: F) -> Result<T, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Leadership) -> Result<T, E>,
    {
        run::flatten(self.run(value, work).await)
    }

    /// Stands for election and waits until this candidate leads, as long as
    /// [`with_wait`](Self::with_wait) says; then publishes `value`. The client's default wait does
    /// not apply.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`](crate::Lock::acquire); `Invalid` for a value longer than
    /// [`MAX_VALUE`](Self::MAX_VALUE). After an error this candidate does not lead.
    ///
    /// # Cancel safety
    ///
    /// Safe: the candidacy is withdrawn, or the leadership resigned, in the background.
    pub async fn campaign(&self, value: impl Into<String>) -> Result<Leadership> {
        let mut request = self.terms.request.clone();
        request.leader_value = Some(value.into());
        let guard = self.terms.client.acquire(&request).await?.guards.remove(0);
        Ok(Leadership { guard })
    }

    /// Becomes leader if there is no leader and no other candidate.
    ///
    /// # Errors
    ///
    /// As [`Lock::try_acquire`](crate::Lock::try_acquire) and [`campaign`](Self::campaign).
    ///
    /// # Cancel safety
    ///
    /// As [`campaign`](Self::campaign).
    pub async fn try_campaign(&self, value: impl Into<String>) -> Result<Leadership> {
        self.clone().with_wait(Duration::ZERO).campaign(value).await
    }

    /// Who leads at this moment; `None` when nobody does.
    ///
    /// # Errors
    ///
    /// As [`Client::inspect`].
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        let status = self.inspect().await?;
        Ok(status.holders.iter().find_map(Leader::read))
    }

    /// A stream of the current leader, and then of each change of the leader or its value. It polls
    /// twice a second, and yields nothing while the store is unavailable.
    pub fn observe(&self) -> Observe {
        Observe(Box::pin(next_change(self.clone(), None)))
    }
}

terms!(Election);

/// A stream of who leads; see [`Election::observe`].
#[must_use = "a stream does nothing until it is polled"]
pub struct Observe(Pin<Box<dyn Future<Output = (Election, Option<Leader>)> + Send>>);

impl std::fmt::Debug for Observe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observe").finish_non_exhaustive()
    }
}

impl Stream for Observe {
    type Item = Option<Leader>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (election, leader) = ready!(self.0.as_mut().poll(cx));
        self.0 = Box::pin(next_change(election, Some(leader.clone())));
        Poll::Ready(Some(leader))
    }
}

/// Looks until what is seen differs from `known`; the first look always does.
async fn next_change(
    mut election: Election,
    known: Option<Option<Leader>>,
) -> (Election, Option<Leader>) {
    const LOOKS: Duration = Duration::from_millis(500);
    let mut pause = known.is_some();
    loop {
        let shared = &election.terms.client.driver().shared;
        if pause {
            let until = shared
                .clock
                .now()
                .after(jittered(LOOKS, shared.random.bits()));
            shared.clock.sleep_until(until).await;
        }
        pause = true;
        let seen = election.leader().await;
        election.terms.client = election.terms.client.polling();
        match seen {
            Ok(seen) if known.as_ref() != Some(&seen) => return (election, seen),
            _ => {}
        }
    }
}

/// The lead of an [`Election`]. Dropping it resigns in the background.
#[derive(Debug)]
#[must_use = "if unused, the leadership is resigned at once"]
pub struct Leadership {
    guard: Guard,
}

impl Leadership {
    /// The term: greater than that of every leader before. Pass it to resources as the fencing
    /// token.
    #[must_use]
    pub fn term(&self) -> FencingToken {
        self.guard.fencing_token()
    }

    /// The guard behind it: its deadline, its remaining validity, its checks.
    pub const fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Runs `work` as the leader and resigns, as [`Election::run`] does.
    ///
    /// # Errors
    ///
    /// As [`Lock::run`](crate::Lock::run).
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::run`](crate::Lock::run).
    pub async fn run<T, F>(self, work: F) -> Result<T, RunError<T>>
    where
        F: AsyncFnOnce(&Self) -> T,
    {
        run::run(self, work).await
    }

    /// [`run`](Self::run) for work that returns a `Result`, with one error type for both.
    ///
    /// # Errors
    ///
    /// As [`Lock::run_fallible`](crate::Lock::run_fallible).
    ///
    /// # Cancel safety
    ///
    /// As [`run`](Self::run).
    pub async fn run_fallible<T, E, F>(self, work: F) -> Result<T, E>
    where
        E: From<Error>,
        F: AsyncFnOnce(&Self) -> Result<T, E>,
    {
        run::flatten(self.run(work).await)
    }

    /// Makes sure this candidate still leads, by its own clock.
    ///
    /// # Errors
    ///
    /// `Lost`.
    pub fn check(&self) -> Result<()> {
        self.guard.check()
    }

    /// Waits until the lead is lost, and says why.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn lost(&self) -> Loss {
        self.guard.lost().await
    }

    /// As [`Guard::ended_signal`]: a token for the leader's spawned work.
    #[must_use]
    pub fn ended_signal(&self) -> CancellationToken {
        self.guard.ended_signal()
    }

    /// Publishes another value.
    ///
    /// # Errors
    ///
    /// `Invalid` for a value longer than [`Election::MAX_VALUE`]; `Lost`; `Unavailable` or
    /// `Ambiguous`, and then it is published with the next renewal.
    ///
    /// # Cancel safety
    ///
    /// Safe: the value may have been published.
    pub async fn proclaim(&self, value: impl Into<String>) -> Result<()> {
        self.guard.publish(value.into()).await
    }

    /// Gives up the lead.
    ///
    /// # Errors
    ///
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    ///
    /// As [`Guard::release`].
    pub async fn resign(self) -> Result<()> {
        self.guard.release().await
    }
}

impl Hold for Leadership {
    fn guards(&self) -> &[Guard] {
        self.guard.guards()
    }

    async fn over(&self) {
        self.guard.over().await;
    }

    async fn give_back(&self) -> Result<()> {
        self.guard.give_back().await
    }

    async fn flush(&self) {}
}
