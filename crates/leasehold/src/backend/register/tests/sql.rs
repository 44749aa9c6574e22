//! A simulated register like those of SQL, with latency and injected faults.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use leasehold_core::register::GracePeriod;
use tokio::time::sleep;

use super::*;
use crate::{
    Client,
    backend::{
        CallContext,
        common::{clients::activity::Activity, warnings::Acknowledged},
        register::Properties,
    },
};

pub(super) const ROUND_TRIP: Duration = Duration::from_millis(50);

/// How a server differs from the default.
#[derive(Clone, Debug)]
pub(super) struct Profile {
    pub(super) round_trip: Duration,
    /// Each way takes up to so many milliseconds longer.
    pub(super) jitter: u64,
    /// For so long a write locks its row, and is not visible.
    pub(super) commit: Duration,
    /// Without notifications, waiters poll at this interval.
    pub(super) poll: Option<Duration>,
    pub(super) random: Random,
    /// It makes edits, and its notifications take half a round trip.
    pub(super) edits: bool,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            round_trip: ROUND_TRIP,
            jitter: 0,
            commit: Duration::ZERO,
            poll: None,
            random: Random::seeded(0),
            edits: false,
        }
    }
}

/// What all processes share.
#[derive(Debug, Default)]
pub(super) struct Server {
    pub(super) cells: Cells,
    profile: Profile,
    requests: AtomicU32,
    row_lock: tokio::sync::Mutex<()>,
    /// So many of the next swaps lose.
    pub(super) losses: AtomicU32,
    /// The next swap that is made reports that it has lost, as its second copy would.
    pub(super) is_replayed: AtomicBool,
    /// So many of the next swaps find the row locked by their own copy, which the cells keep back.
    pub(super) copies: AtomicU32,
    /// Requests get no reply.
    pub(super) is_silent: AtomicBool,
    /// The next append gets no reply, and arrives so much later.
    pub(super) append_delay: Mutex<Option<Duration>>,
    listeners: Mutex<BTreeMap<ClientId, (Listener, Hint)>>,
    /// A hint for whoever asks next.
    pub(super) hint: Mutex<Option<Found<u64>>>,
    /// The clock of all processes, on a server that makes edits.
    clock: Option<Clock>,
    /// The base and the grace period of the last failover.
    epoch: Mutex<(u64, Option<GracePeriod>)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Sql(pub(super) Arc<Server>, Process);

/// What one store has to itself.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Its clock, if it makes edits.
    editor: Option<Clock>,
    hint: Hint,
}

type Hint = Arc<Mutex<Option<Found<u64>>>>;

impl Sql {
    pub(super) fn new(profile: Profile) -> Self {
        let server = Server {
            // The first token of a name comes from its client's clock.
            clock: profile.edits.then(Clock::virtual_time),
            profile,
            ..Server::default()
        };
        Self(Arc::new(server), Process::default())
    }

    pub(super) fn with_standby() -> Self {
        let mut server = Server::default();
        (server.clock, server.profile.edits) = (Some(Clock::virtual_time()), true);
        Self(Arc::new(server), Process::default())
    }

    pub(super) fn store(&self, seed: u64) -> RegisterStore<Self> {
        self.store_that(self.0.profile.edits, seed)
    }

    /// A client that only compares and swaps, as one of the previous release does.
    pub(super) fn former_client(&self, seed: u64) -> Client {
        let builder = Client::builder().random(Random::seeded(seed));
        builder.build(self.store_that(false, seed)).unwrap()
    }

    fn store_that(&self, edits: bool, seed: u64) -> RegisterStore<Self> {
        let clock = self.0.clock.clone().unwrap_or_else(Clock::virtual_time);
        let process = Process {
            editor: edits.then(|| clock.clone()),
            hint: Hint::default(),
        };
        let activity = Activity::new(clock.clone(), None, Acknowledged::default(), None);
        let settings = Settings::new().with_clock(clock).with_activity(activity);
        let settings = settings.with_random(Random::seeded(seed));
        RegisterStore::new(
            Self(Arc::clone(&self.0), process),
            settings.with_machine(&seed.to_string()),
        )
    }

    pub(super) fn client(&self, seed: u64) -> Client {
        let builder = Client::builder().random(Random::seeded(seed));
        builder.build(self.store(seed)).unwrap()
    }

    /// A standby takes over that has these `values`, and every client notices it.
    pub(super) fn fail_over(&self, values: BTreeMap<String, (u64, String)>) {
        let (clock, mut cells) = (
            self.0.clock.as_ref().unwrap(),
            self.0.cells.0.lock().unwrap(),
        );
        cells.values = values;
        let period = GracePeriod::new(GracePeriod::LENGTH, Duration::ZERO, clock.now());
        *self.0.epoch.lock().unwrap() = (clock.wall_micros(), Some(period));
        (self.0.listeners.lock().unwrap().values()).for_each(|it| it.0.reconnected());
    }

    pub(super) fn notify(&self, owner: &Owner, message: &str) {
        self.0.listeners.lock().unwrap()[&owner.client()]
            .0
            .hear(message);
    }

    pub(super) fn take_requests(&self) -> u32 {
        self.0.requests.swap(0, Relaxed)
    }

    async fn send<T: Send>(&self, request: impl Future<Output = T> + Send) -> T {
        let profile = &self.0.profile;
        let jitter = || Duration::from_millis(profile.random.bits() % (profile.jitter + 1));
        self.0.requests.fetch_add(1, Relaxed);
        sleep(profile.round_trip / 2 + jitter()).await;
        if self.0.is_silent.load(Relaxed) {
            std::future::pending::<()>().await;
        }
        let reply = request.await;
        sleep(profile.round_trip / 2 + jitter()).await;
        reply
    }

    async fn apply(&self, swap: Swap<'_, u64>) -> Result<Swapped<u64>, Failure> {
        let (server, change) = (&self.0, swap.change);
        let current = self.aged(server.cells.read(CallContext::NORMAL, change.key).await?);
        let is_forged = |text| current.as_ref().is_none_or(|it| it.text != text);
        let take = |count: &AtomicU32| {
            let taken = count.try_update(Relaxed, Relaxed, |it| it.checked_sub(1));
            taken.is_ok()
        };
        if take(&server.copies) {
            let copy = (
                change.key.into(),
                change.seen.copied(),
                Some(change.text.into()),
            );
            server.cells.0.lock().unwrap().kept.push(copy);
            return Ok((Written::Changed, current));
        }
        if let (true, Some(current)) = (take(&server.losses), &current) {
            // A rival writes the same text.
            let (seen, text) = (Some(&current.version), current.text.as_str());
            let rival = Change {
                seen,
                text,
                ..change
            };
            server.cells.write(CallContext::NORMAL, &[rival]).await?;
            return Ok((
                Written::Changed,
                server.cells.read(CallContext::NORMAL, change.key).await?,
            ));
        }
        let is_outdated = current.as_ref().map(|it| &it.version) != change.seen;
        let row = server.row_lock.try_lock();
        if is_outdated || row.is_err() || swap.hinted.is_some_and(is_forged) {
            return Ok((Written::Changed, current));
        }
        if !server.profile.commit.is_zero() {
            sleep(server.profile.commit).await;
        }
        let written = server.cells.write(CallContext::NORMAL, &[change]).await?;
        if server.is_replayed.swap(false, Relaxed) {
            return Ok((
                Written::Changed,
                server.cells.read(CallContext::NORMAL, change.key).await?,
            ));
        }
        self.deliver(change.key, change.notifications, 0);
        Ok((written, None))
    }

    fn deliver(&self, key: &str, notifications: &[(ClientId, String)], token: u64) {
        let server = &self.0;
        for (client, message) in notifications
            .iter()
            .filter(|_| server.profile.poll.is_none())
        {
            let (listener, hint) = server.listeners.lock().unwrap()[client].clone();
            let (row, message) = (self.row(key), with_token(message, token));
            if !server.profile.edits {
                *server.hint.lock().unwrap() = row;
                listener.hear(&message);
                continue;
            }
            let transit = sleep(server.profile.round_trip / 2);
            tokio::spawn(async move {
                transit.await;
                *hint.lock().unwrap() = row;
                listener.hear(&message);
            });
        }
    }

    fn row(&self, key: &str) -> Option<Found<u64>> {
        let cells = self.0.cells.0.lock().unwrap();
        let (version, text) = cells.values.get(key).cloned()?;
        let (age, floor) = (None, cells.floor);
        self.aged(Some(Found {
            version,
            text,
            age,
            floor,
        }))
    }

    /// A server that makes edits tells a row's age. Appends and cuts keep that, and the first line.
    fn aged(&self, found: Option<Found<u64>>) -> Option<Found<u64>> {
        let found = found?;
        let age = (self.0.clock.as_ref().zip(wire::parse(&found.text)))
            .map(|(clock, it)| clock.wall_micros().saturating_sub(it.moment.wall_micros));
        // That time is the draft's, which then had to travel.
        let transit = self.0.profile.round_trip / 2;
        let age = age.map(|it| Duration::from_micros(it).saturating_sub(transit));
        Some(Found { age, ..found })
    }

    /// Returns the token if the edit is made. As on PostgreSQL, only a prefix swap waits for the disk.
    async fn make(&self, key: &str, edit: &Edit) -> Option<u64> {
        let (server, now) = (&self.0, self.1.editor.as_ref()?.now());
        let _row = server.row_lock.try_lock().ok()?;
        (!self.grace_period().is_some_and(|it| it.lasts(now))).then_some(())?;
        let row = self.row(key)?;
        let (token, notifications) = match edit {
            Edit::Prefix {
                last_token,
                notifications,
                ..
            } => ((row.floor + 1).max(*last_token), &notifications[..]),
            _ => (0, &[][..]),
        };
        let text = edit.apply(&row.text, row.age?, now, token)?;
        if token > 0 && !server.profile.commit.is_zero() {
            sleep(server.profile.commit).await;
        }
        (server.cells.0.lock().unwrap()).make((key.into(), Some(row.version), Some(text)));
        self.deliver(key, notifications, token);
        Some(token)
    }
}

impl Register for Sql {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties {
            pace: {
                let usual = Pace::default();
                let look_every = self.0.profile.poll.unwrap_or(usual.look_every);
                Pace {
                    look_every,
                    ..usual
                }
            },
            notifies: self.0.profile.poll.is_none(),
            can_edit: self.1.editor.is_some(),
            has_cheap_reads: self
                .0
                .profile
                .poll
                .is_none_or(|it| it <= Pace::default().look_every),
            ..Properties::new("sql")
        }
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        self.send(async { Ok(self.aged(self.0.cells.read(CallContext::NORMAL, key).await?)) })
            .await
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        let (change, hinted, opens) = (changes[0], None, false);
        Ok(self
            .swap(
                CallContext::NORMAL,
                Swap {
                    change,
                    hinted,
                    opens,
                },
            )
            .await?
            .0)
    }

    async fn swap(&self, _: &CallContext, swap: Swap<'_, u64>) -> Result<Swapped<u64>, Failure> {
        self.send(self.apply(swap)).await
    }

    async fn edit(&self, _: &CallContext, key: &str, edit: &Edit) -> Result<Edited<u64>, Failure> {
        let is_append = matches!(edit, Edit::Append { .. });
        let delay = self.0.append_delay.lock().unwrap().take_if(|_| is_append);
        if let Some(delay) = delay {
            let (sql, key, edit) = (self.clone(), key.to_owned(), edit.clone());
            tokio::spawn(async move {
                sleep(delay).await;
                sql.make(&key, &edit).await;
            });
            return Err(Failure::no_answer("kept back"));
        }
        let edited = async {
            let token = self.make(key, edit).await;
            Edited {
                is_made: token.is_some(),
                token: token.unwrap_or(0),
                found: self.row(key),
            }
        };
        Ok(self.send(edited).await)
    }

    fn shows_unconfirmed_writes(&self) -> bool {
        self.1.editor.is_none()
    }

    fn take_hint(&self, _: &str) -> Option<Found<u64>> {
        let own = self.1.hint.lock().unwrap().take();
        self.0.hint.lock().unwrap().take().or(own)
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }

    fn base(&self) -> u64 {
        self.0.epoch.lock().unwrap().0
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        self.0.epoch.lock().unwrap().1.clone()
    }

    fn listen(&self, client: &ClientId, listener: Listener) {
        let mut listeners = self.0.listeners.lock().unwrap();
        listeners.insert(client.clone(), (listener, Arc::clone(&self.1.hint)));
    }
}
