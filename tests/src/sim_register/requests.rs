//! The requests of the `Register` trait, and how a server with each profile executes them.

use leasehold::backend::{
    CallContext, ClientId, Cursor, Failure,
    register::{
        Change, Claim, Claimed, Edit, Edited, Found, Listener, Properties, Register, ScannedKeys,
        Swap, Swapped, Written, with_token,
    },
};
use leasehold_core::register::GracePeriod;

use super::{Profile, Shelf, Way};

/// A [`Change`] in transit.
struct Update {
    key: String,
    seen: Option<u64>,
    text: String,
    is_free: bool,
    notifications: Vec<(ClientId, String)>,
}

impl Update {
    fn new(change: &Change<'_, u64>) -> Self {
        Self {
            key: change.key.to_owned(),
            seen: change.seen.copied(),
            text: change.text.to_owned(),
            is_free: change.is_free,
            notifications: change.notifications.to_vec(),
        }
    }
}

impl Way {
    fn profile(&self) -> Profile {
        self.shelf.server.profile
    }

    /// In half of the schedules, every other client makes no edits, like one of the previous release.
    fn is_former(&self) -> bool {
        self.shelf.is_mixed && self.client.is_multiple_of(2)
    }

    /// PostgreSQL skips a row that another transaction has locked.
    fn finds_row_locked(&self) -> bool {
        let odds = self.weather.odds(self.weather.faults().refused);
        self.profile() == Profile::Postgres && self.dice.chance(odds)
    }
}

impl Register for Way {
    type Version = u64;

    fn properties(&self) -> Properties {
        let mut properties = Properties::new("simulated");
        properties.can_claim = self.profile() == Profile::Postgres;
        properties.can_edit = self.profile().is_sql() && !self.is_former();
        properties.keeps_free_values = self.profile() == Profile::Bucket;
        properties.max_in_flight = match self.profile() {
            Profile::MySql => 8,
            _ => 1 << 20,
        };
        properties.writes_several = self.profile() != Profile::Bucket;
        properties.can_forget_holds = self.profile().is_sql();
        properties.pace = self.shelf.pace;
        properties.notifies = self.profile() != Profile::Bucket;
        properties.polls = self.profile() == Profile::MySql;
        properties.has_cheap_reads = properties.polls;
        properties
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        let key = key.to_owned();
        self.send(move |shelf| shelf.read(&key)).await
    }

    async fn open(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        let key = key.to_owned();
        self.send(move |shelf| shelf.open(&key)).await
    }

    async fn claim(&self, _: &CallContext, claim: Claim<'_>) -> Result<Claimed<u64>, Failure> {
        let (key, text) = (claim.key.to_owned(), claim.text.to_owned());
        let (way, deadline) = (self.clone(), claim.deadline);
        let claim = move |shelf: &Shelf| {
            let is_new = shelf.version(&key).is_none();
            match shelf.open(&key) {
                Some(empty) if is_new && way.clock.now() < deadline && !way.is_in_grace() => {
                    let token = empty.floor + 1;
                    let version = shelf.put(&key, &text.replace(Claim::TOKEN, &token.to_string()));
                    Claimed::Granted { version, token }
                }
                found => Claimed::Found(found),
            }
        };
        self.send(claim).await
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        let updates = Vec::from_iter(changes.iter().map(Update::new));
        self.send(move |shelf| shelf.write(&updates)).await
    }

    async fn swap(&self, _: &CallContext, swap: Swap<'_, u64>) -> Result<Swapped<u64>, Failure> {
        if !self.profile().is_sql() {
            return Ok((self.write(CallContext::NORMAL, &[swap.change]).await?, None));
        }
        let update = Update::new(&swap.change);
        let hinted = swap.hinted.map(str::to_owned);
        let is_locked = self.finds_row_locked();
        let swap = move |shelf: &Shelf| {
            let current = shelf.read(&update.key);
            let differs = |text| current.as_ref().is_none_or(|it| it.text != text);
            if is_locked || hinted.is_some_and(differs) {
                return (Written::Changed, current);
            }
            let written = shelf.write(&[update]);
            let winner = current.filter(|_| written == Written::Changed);
            (written, winner)
        };
        self.send(swap).await
    }

    async fn edit(&self, _: &CallContext, key: &str, edit: &Edit) -> Result<Edited<u64>, Failure> {
        let (key, edit) = (key.to_owned(), edit.clone());
        let (way, is_locked) = (self.clone(), self.finds_row_locked());
        let edit = move |shelf: &Shelf| {
            let token = (!is_locked && !way.is_in_grace())
                .then(|| shelf.edit(&key, &edit, way.clock.now()))
                .flatten();
            Edited {
                is_made: token.is_some(),
                token: token.unwrap_or(0),
                found: match edit {
                    Edit::Append { .. } => shelf.open(&key),
                    _ => shelf.read(&key),
                },
            }
        };
        self.send(edit).await
    }

    fn shows_unconfirmed_writes(&self) -> bool {
        !self.properties().can_edit
    }

    fn take_hint(&self, key: &str) -> Option<Found<u64>> {
        self.hints.lock().unwrap().remove(key)
    }

    async fn scan(
        &self,
        _: &CallContext,
        prefix: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        let values = self.shelf.values.lock().unwrap();
        let keys = values.values.keys().filter(|key| key.starts_with(prefix));
        Ok((keys.map(|key| (key.clone(), None)).collect(), None))
    }

    fn base(&self) -> u64 {
        self.epoch.lock().unwrap().base
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        self.epoch.lock().unwrap().period.clone()
    }

    fn listen(&self, client: &ClientId, listener: Listener) {
        let mut listeners = self.shelf.listeners.lock().unwrap();
        listeners.insert((client.clone(), self.client), (self.clone(), listener));
    }
}

impl Shelf {
    fn version(&self, key: &str) -> Option<u64> {
        self.values.lock().unwrap().values.get(key).map(|it| it.0)
    }

    fn open(&self, key: &str) -> Option<Found<u64>> {
        if self.read(key).is_none() && self.server.profile != Profile::Bucket {
            self.put(key, "");
        }
        self.read(key)
    }

    /// Returns the token if the edit is made. `now` is on its client's clock.
    fn edit(&self, key: &str, edit: &Edit, now: leasehold_core::Instant) -> Option<u64> {
        let mut values = self.values.lock().unwrap();
        let number = values.next();
        let (version, text, written) = values.values.get_mut(key)?;
        let age = self.clock.now() - *written;
        let Edit::Prefix {
            last_token,
            notifications,
            ..
        } = edit
        else {
            (*text, *version) = (edit.apply(text, age, now, 0)?, number);
            return Some(0);
        };
        let token = (number + 1).max(*last_token);
        let fill = |(client, it): &(ClientId, String)| (client.clone(), with_token(it, token));
        let update = Update {
            key: key.to_owned(),
            seen: None,
            text: edit.apply(text, age, now, token)?,
            is_free: false,
            notifications: notifications.iter().map(fill).collect(),
        };
        drop(values);
        self.apply(&update);
        Some(token)
    }

    fn write(&self, updates: &[Update]) -> Written<u64> {
        // In SQL, only `open` and `claim` create a row.
        let may_create = !self.server.profile.is_sql();
        let matches =
            |it: &Update| self.version(&it.key) == it.seen && (it.seen.is_some() || may_create);
        if !updates.iter().all(matches) {
            return Written::Changed;
        }
        Written::Done(updates.iter().map(|it| self.apply(it)).collect())
    }

    fn apply(&self, update: &Update) -> Option<u64> {
        let profile = self.server.profile;
        let version = if update.is_free && profile.removes_free_values() {
            self.values.lock().unwrap().values.remove(&update.key);
            None
        } else {
            Some(self.put(&update.key, &update.text))
        };
        let is_grant = |message: &str| message.contains(" granted ");
        let grants = update
            .notifications
            .iter()
            .filter(|it| is_grant(&it.1))
            .count();
        let hinted = version.filter(|_| profile == Profile::Postgres && grants == 1);
        let hint = hinted.map(|version| {
            let found = Found {
                version,
                text: update.text.clone(),
                age: None,
                floor: 0,
            };
            (update.key.clone(), found)
        });
        for notifications in &update.notifications {
            self.tell(
                notifications,
                hint.as_ref().filter(|_| is_grant(&notifications.1)),
            );
        }
        version
    }
}
