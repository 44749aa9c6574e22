//! Stores with conditional writes: one loop for all of them.
//!
//! Implement [`Versioned`] for a store that replaces a value on condition that it is still the one
//! that was read, and the store is a [`Fence`]. [`memory`](super::memory) is the shortest example.
//!
//! Beside the content the store keeps a line of text: the largest fencing token that was shown, and
//! the ids of the last writes.
//!
//! ```text
//! fence 1764435600000000 5b0e7f3a9c21d846 e94d01b7f2a6c358
//! ```
//!
//! By its id a write recognises itself when its answer was lost, or when a client library has sent
//! it twice and tells how the second one ended. So [`Error::Stale`] means that nothing was written.

use std::{fmt, iter::once};

use leasehold_core::FencingToken;

use super::{Claim, Error, Fence, Pass, Result, pass};
use crate::random::Random;

/// More races than this one after another are no accident.
pub(super) const RACES: usize = 1000;

/// How many writes are remembered.
const REMEMBERED: usize = 16;

/// A store that replaces a value on condition that it is still the one that was read.
pub trait Versioned: Clone + Send + Sync {
    /// What values are compared by: a revision, an `ETag`. That there is none is a version too.
    type Version: Clone + Send + Sync;

    /// What is kept for `resource`, as it was last written.
    ///
    /// Behaviour:
    /// - where nothing was ever written, line and content are empty
    /// - the fencing token in the line outlives the content, whoever removes that
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a name that the store does not take, [`Error::Store`].
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    fn read(&self, resource: &str) -> impl Future<Output = Result<Found<Self::Version>>> + Send;

    /// Replaces line and content of `resource` in one step if they are still those that were
    /// `seen`. Answers their new version; `None` if they are not.
    ///
    /// Behaviour:
    /// - without `content`, there is afterwards what was there before
    /// - no version ever comes back, also not after a removal
    ///
    /// # Errors
    ///
    /// [`Error::Store`], and then they may have been replaced.
    ///
    /// # Cancel safety
    ///
    /// They may or may not be replaced, but never by half.
    fn replace(
        &self,
        resource: &str,
        seen: &Self::Version,
        line: &str,
        content: Option<&[u8]>,
    ) -> impl Future<Output = Result<Option<Self::Version>>> + Send;
}

/// What a [`Versioned`] store keeps for a resource.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs)] // a store fills in every field
pub struct Found<V> {
    /// Which value it is.
    pub version: V,
    /// The fencing token and the last writes, without an end of line.
    pub line: String,
    /// The content.
    pub content: Vec<u8>,
}

impl<S: Versioned> Fence for S {
    type Claim = Claimed<S>;

    async fn claim(&self, resource: &str, pass: impl Into<Pass> + Send) -> Result<Claimed<S>> {
        let pass = pass.into();
        let token = pass.for_resource(resource)?;
        pass::in_normal_form(resource)?;
        let (claimed, _) = raise(self, resource, token).await?;
        pass.check()?;
        Ok(claimed)
    }
}

/// A claimed resource. Every call checks again.
#[derive(Clone, Debug)]
#[must_use = "only reads and writes through the claim are fenced"]
pub struct Claimed<S: Versioned> {
    pub(super) store: S,
    pub(super) resource: String,
    /// What this claim has last seen, or written.
    pub(super) version: S::Version,
    mark: Mark,
}

impl<S: Versioned> Claim for Claimed<S> {
    async fn read(&mut self) -> Result<Vec<u8>> {
        let content;
        (*self, content) = raise(&self.store, &self.resource, self.mark.token).await?;
        Ok(content)
    }

    async fn write(&mut self, content: &[u8]) -> Result<()> {
        let id = new_id();
        for _ in 0..RACES {
            let mark = self.mark.followed_by(id.clone(), self.mark.token);
            let line = mark.to_string();
            let replaced = self
                .store
                .replace(&self.resource, &self.version, &line, Some(content));
            let answer = replaced.await;
            if let Ok(Some(version)) = answer {
                (self.version, self.mark) = (version, mark);
                return Ok(());
            }
            // Either another was quicker, or this very write has changed it.
            let now = self.store.read(&self.resource).await?;
            let writes = Mark::parse(&self.resource, &now.line)?.map_or(Vec::new(), |it| it.writes);
            if writes.contains(&id) {
                return Ok(());
            }
            // Without an answer it may still arrive.
            answer?;
            // None are there after a removal, and then nothing is there of this one either.
            if !writes.is_empty() && !writes.contains(&self.mark.writes[0]) {
                let reason = format!("{:?} has changed too often to tell", self.resource);
                return Err(Error::store(reason));
            }
            self.read().await?;
        }
        Err(crowded(&self.resource))
    }
}

/// Makes sure that `token` is the mark of `resource`, and answers the claim and the content.
async fn raise<S: Versioned>(
    store: &S,
    resource: &str,
    token: FencingToken,
) -> Result<(Claimed<S>, Vec<u8>)> {
    let claimed = |version, mark| Claimed {
        store: store.clone(),
        resource: resource.into(),
        version,
        mark,
    };
    for _ in 0..RACES {
        let Found {
            version,
            line,
            content,
        } = store.read(resource).await?;
        let mark = Mark::parse(resource, &line)?;
        let is_raised = !pass::raises(resource, token, mark.as_ref().map(|it| it.token))?;
        let mark = match mark {
            Some(mark) if is_raised && !mark.writes.is_empty() => {
                return Ok((claimed(version, mark), content));
            }
            // Without writes, the fencing token is all that is left of a resource.
            Some(mark) => mark.followed_by(new_id(), token),
            None => Mark {
                token,
                writes: vec![new_id()],
            },
        };
        let line = mark.to_string();
        if let Some(version) = store.replace(resource, &version, &line, None).await? {
            return Ok((claimed(version, mark), content));
        }
    }
    Err(crowded(resource))
}

/// The line of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) token: FencingToken,
    /// The ids of the last writes, the newest first.
    writes: Vec<String>,
}

impl Mark {
    /// Reads a line; `None` when it is empty.
    pub(super) fn parse(resource: &str, line: &str) -> Result<Option<Self>> {
        if line.is_empty() {
            return Ok(None);
        }
        let mut words = line.split(' ');
        let token = match (words.next(), words.next()) {
            (Some("fence"), Some(token)) => pass::parse(token).ok(),
            _ => None,
        };
        let found = || line.chars().take(60).collect::<String>();
        Ok(Some(Self {
            token: token.ok_or_else(|| Error::unreadable(resource, &found()))?,
            writes: words.map(String::from).collect(),
        }))
    }

    /// The mark after a write by `token`.
    fn followed_by(&self, id: String, token: FencingToken) -> Self {
        let writes = once(id).chain(self.writes.iter().cloned());
        Self {
            token,
            writes: writes.take(REMEMBERED).collect(),
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fence {}", self.token)?;
        self.writes.iter().try_for_each(|id| write!(f, " {id}"))
    }
}

fn new_id() -> String {
    format!("{:016x}", Random::system().bits())
}

pub(super) fn crowded(resource: &str) -> Error {
    Error::store(format!(
        "{resource:?} has changed {RACES} times while it was being written"
    ))
}

#[cfg(test)]
mod tests;
