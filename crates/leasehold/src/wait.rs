//! How long a call waits for a lock.

use std::time::Duration;

use leasehold_core::Mode;

use crate::{
    client::Client, driver::acquire::LONGEST_WAIT, error::Error, random::Random,
    request::LockRequest,
};

pub(crate) mod budget;

/// The shortest default wait, before its jitter.
const DEFAULT: Duration = Duration::from_secs(30);

impl LockRequest {
    /// How long the default wait would last, by this request's TTL alone.
    #[doc(hidden)] // for the replacement of redis-py's lock, whose wait has no limit
    #[must_use]
    pub fn default_wait(&self) -> Duration {
        Wait::outlasting(self.ttl.unwrap_or_default(), self, &Random::system()).limit
    }
}

impl Client {
    /// How long the claim of a lock with this `ttl` and `wait` waits for an earlier transaction. It
    /// is at least the default wait, because a short one is meant for holders, not for a commit.
    pub(crate) fn claim_wait(&self, ttl: Duration, wait: Option<Duration>) -> Duration {
        let defaults = self.defaults();
        let chosen = wait.or(defaults.wait).unwrap_or_default();
        chosen.max(default_limit(ttl, &defaults.jitter))
    }
}

fn default_limit(lifetime: Duration, random: &Random) -> Duration {
    let base = lifetime.clamp(DEFAULT, LONGEST_WAIT);
    let thousandths = 100 + (random.dice() % 101) as u32;
    base + base * thousandths / 1000
}

/// The wait of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub(crate) limit: Duration,
    /// If nobody has chosen the limit: how the caller's language lifts it.
    no_limit: Option<&'static str>,
}

impl Wait {
    /// The wait of `request` in `mode` on a connected client.
    pub(crate) fn of(request: &LockRequest, mode: Mode, client: &Client) -> Self {
        let (defaults, shared) = (client.defaults(), &client.driver().shared);
        Self::chosen(request, mode, defaults.wait).unwrap_or_else(|| {
            let ttl = request.ttl.unwrap_or(defaults.ttl.get());
            let session = (shared.session.timeout)().unwrap_or_default();
            Self::outlasting(ttl.max(session), request, &defaults.jitter)
        })
    }

    /// The wait that the request, its type or the client has set. A standby waits as long as the
    /// leader lives, whatever the client says, and a long queue for permits is no fault.
    pub(crate) fn chosen(
        request: &LockRequest,
        mode: Mode,
        of_client: Option<Duration>,
    ) -> Option<Self> {
        let fallback = match (&request.leader_value, mode) {
            (Some(_), _) => Some(LONGEST_WAIT),
            (None, Mode::Permit { .. }) => of_client.or(Some(LONGEST_WAIT)),
            (None, _) => of_client,
        };
        request.wait.or(fallback).map(|limit| Self {
            limit,
            no_limit: None,
        })
    }

    /// The default wait. It outlasts a holder whose lock survives its crash by `lifetime`, and its
    /// jitter lets one side of a deadlock fail first, so that the other can go on.
    pub(crate) fn outlasting(lifetime: Duration, request: &LockRequest, random: &Random) -> Self {
        Self {
            limit: default_limit(lifetime, random),
            no_limit: Some(request.no_limit),
        }
    }

    /// Adds the way to a longer wait to the error of a call that has `waited` out the default.
    pub(crate) fn explain(self, error: Error, waited: Duration) -> Error {
        let has_ended = error.is_retryable() && waited >= DEFAULT;
        let Some(no_limit) = self.no_limit.filter(|_| has_ended) else {
            return error;
        };
        let advice = format!("the default wait has ended, and {no_limit} waits without a limit");
        let hint = match error.hint() {
            Some(hint) => format!("{hint}; {advice}"),
            None => advice,
        };
        error.with_hint(hint)
    }
}
