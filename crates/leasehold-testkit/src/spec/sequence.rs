//! Sequences of calls, their replies, and their text form.

use std::{fmt, str::FromStr};

use leasehold::{Mode, Owner};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A duration, or the time since the sequence began, in milliseconds.
pub(super) type Ms = u64;

/// Steps that three clients take. As text, it has a line `seed N` and then one line per step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sequence {
    /// Decides latencies and which messages a fault hits.
    pub(super) seed: u64,
    pub(super) steps: Vec<Step>,
}

/// One call or fault. It uses the fields that it needs, and the others are zero.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Step {
    pub(super) call: Call,
    /// The number of an acquisition, which is also its label. A call on a guard goes to its newest
    /// guard, so a step stays meaningful when others are removed.
    pub(super) lock: usize,
    /// From 1.
    pub(super) client: usize,
    /// Several names are separated by commas.
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) limit: u32,
    pub(super) weight: u32,
    pub(super) ttl: Ms,
    pub(super) wait: Ms,
    /// The minimum hold. A job's period is twice as long.
    pub(super) hold: Ms,
    pub(super) renew: Policy,
    /// The duration of a renewal policy, a fault or a sleep.
    pub(super) span: Ms,
    /// A leader's value. The runner puts a lease or an owner here for the calls that take one.
    pub(super) value: String,
    /// Cancels the call after it was polled this often.
    pub(super) cancel: u32,
    /// How long the caller is not scheduled between its last poll and the cancellation.
    pub(super) stall: Ms,
    /// The next step starts after this long, and does not wait for this one.
    pub(super) overlap: Option<Ms>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Call {
    Acquire,
    /// Cancels an acquisition that waits.
    Abort,
    Check,
    Extend,
    Proclaim,
    Progress,
    Downgrade,
    HandOver,
    IntoLease,
    Release,
    /// Releases the last clone of a shared guard.
    ReleaseShared,
    /// Runs empty work under the guard, which releases it.
    Run,
    Drop,
    Adopt,
    Renew,
    ReleaseLease,
    ForceRelease,
    AskToRelease,
    Inspect,
    List,
    Leader,
    Observe,
    Shutdown,
    Crash,
    /// Disconnects one client.
    Outage,
    /// Loses, delays and repeats the messages of all clients.
    Faults,
    /// The store refuses writes, but still renews and removes leases.
    Full,
    /// Suspends every machine.
    Suspend,
    #[default]
    Sleep,
}

impl Call {
    pub(super) const fn releases_guard(self) -> bool {
        matches!(
            self,
            Self::Release | Self::ReleaseShared | Self::Run | Self::Drop
        )
    }

    /// Whether it ends its guard, and releases the lock unless it succeeds.
    pub(super) const fn converts_guard(self) -> bool {
        matches!(self, Self::Downgrade | Self::HandOver | Self::IntoLease)
    }

    pub(super) const fn takes_guard(self) -> bool {
        self.releases_guard()
            || self.converts_guard()
            || matches!(self, Self::Extend | Self::Proclaim | Self::Progress)
    }

    /// Whether its client has or gets a guard during the call.
    pub(super) const fn claims_lease(self) -> bool {
        self.converts_guard() || matches!(self, Self::Adopt)
    }

    /// Whether it renews a lease beside the background renewals.
    pub(super) const fn renews(self) -> bool {
        self.claims_lease() || matches!(self, Self::Extend | Self::Proclaim | Self::Renew)
    }

    pub(super) const fn takes_lease(self) -> bool {
        matches!(self, Self::Adopt | Self::Renew | Self::ReleaseLease)
    }

    pub(super) const fn is_query(self) -> bool {
        matches!(
            self,
            Self::Inspect | Self::List | Self::Leader | Self::Observe
        )
    }

    pub(super) const fn is_fault(self) -> bool {
        matches!(
            self,
            Self::Crash | Self::Outage | Self::Faults | Self::Full | Self::Suspend
        )
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    #[default]
    Mutex,
    /// Any one of several names.
    Any,
    Read,
    Permit,
    Leader,
    Job,
    /// A job that uses up its period only if it completes.
    RetriedJob,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Policy {
    #[default]
    UntilReleased,
    Never,
    AtMost,
    WhileProgress,
}

impl Step {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.name.split(',')
    }

    pub(super) fn is_multi(&self) -> bool {
        self.name.contains(',')
    }

    pub(super) const fn is_job(&self) -> bool {
        matches!(self.kind, Kind::Job | Kind::RetriedJob)
    }

    pub(super) const fn mode(&self) -> Mode {
        let Self { limit, weight, .. } = *self;
        match self.kind {
            Kind::Read => Mode::Read,
            Kind::Permit => Mode::Permit { limit, weight },
            _ => Mode::Exclusive,
        }
    }
}

/// What a call returned.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    Done,
    /// A guard, with the token of each name, or zero for one that it does not have.
    Granted {
        tokens: Vec<u64>,
        ttl: Ms,
    },
    /// A non-blocking attempt found the lock busy, or a job is not due.
    Declined,
    Lease(String),
    Answer(bool),
    /// A guard's remaining validity.
    Valid(Ms),
    Status(Snapshot),
    /// The term and the value.
    Leader(Option<(u64, String)>),
    Cancelled,
    Failed {
        code: String,
        /// Why the lock was lost.
        reason: String,
        message: String,
    },
}

/// What the store shows of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Snapshot {
    pub(super) holders: Vec<Holder>,
    /// Owners, in the order of the queue. The packages do not list them.
    pub(super) waiters: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Holder {
    pub(super) owner: String,
    pub(super) kept: bool,
    pub(super) mode: String,
    pub(super) token: u64,
    pub(super) remaining: Ms,
    pub(super) value: Option<String>,
}

/// The acquisition that an owner belongs to; zero for a foreign one.
pub(super) fn lock_of(owner: &str) -> usize {
    let owner = Owner::parse(owner).ok();
    owner.and_then(|it| it.label().parse().ok()).unwrap_or(0)
}

/// A mode as the packages name it.
pub(super) const fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Read => "shared",
        Mode::Permit { .. } => "permit",
        _ => "exclusive",
    }
}

/// `extend lock=1 ttl=30000`
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [own, zero] = [self, &Self::default()].map(|it| serde_json::to_value(it).unwrap());
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), Into::into);
        f.write_str(&text(&own["call"]))?;
        let mut fields: Vec<_> = own.as_object().unwrap().iter().collect();
        fields.retain(|(key, value)| *key != "call" && **value != zero[key]);
        fields.sort_by_key(|(key, _)| (*key != "lock", *key != "client"));
        let mut fields = fields.into_iter();
        fields.try_for_each(|(key, value)| write!(f, " {key}={}", text(value)))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let field = |word: &str| {
            let (key, value) = word.split_once('=').unwrap_or(("call", word));
            let value = value
                .parse::<u64>()
                .map_or_else(|_| value.into(), Value::from);
            (key.to_owned(), value)
        };
        let fields: Map<_, _> = line.split_whitespace().map(field).collect();
        serde_json::from_value(fields.into()).map_err(|error| format!("{line:?}: {error}"))
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text.lines();
        let seed = lines.next().and_then(|it| it.strip_prefix("seed "));
        let seed = seed.and_then(|it| it.parse().ok());
        Ok(Self {
            seed: seed.ok_or("a sequence begins with `seed N`")?,
            steps: lines.map(str::parse).collect::<Result<_, _>>()?,
        })
    }
}
