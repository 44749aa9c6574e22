//! A register value in a Lease: the text in an annotation, and the holder in `spec`, where
//! client-go and kubectl look for it.
//!
//! Each write copies `spec` into an annotation. If the two differ, another program wrote `spec`,
//! and its holder appears in the value as a *foreign* member.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use leasehold_core::{
    ClientId, FencingToken, Label, Mode, Owner,
    entry::Member,
    register::{Moment, Stamp, Value as State, WRITTEN},
};
use serde_json::{Value, json};

use super::keys;
use crate::backend::register::{Change, rollback::evict, wire};

const ENTRY: &str = "leasehold/entry";
const NAME: &str = "leasehold/name";
const SPEC: &str = "leasehold/spec";
const NOTIFICATIONS: &str = "leasehold/news";

/// The label by which watches select the writes that concern them: a client id, or [`EVERYONE`].
pub(super) const NOTIFY: &str = "leasehold/notify";
pub(super) const EVERYONE: &str = "all";

/// The label of a Lease that this store created, and so may delete.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "leasehold";

/// The managers to which the API server assigns fields whose writer it no longer knows.
const PLACEHOLDERS: [&str; 2] = ["before-first-apply", "ancient-changes"];

/// The API server's limit on all annotations of an object, in bytes.
pub(super) const MAX_ANNOTATIONS: usize = 256 << 10;

/// By how many seconds the API servers' clocks may differ.
pub(super) const MAX_SKEW: u64 = 2;

/// A Lease as it was read, so that a write keeps other programs' fields.
#[derive(Clone, Debug)]
pub struct Lease(Arc<Value>);

impl Lease {
    pub(super) fn new(object: Value) -> Self {
        Self(Arc::new(object))
    }

    /// The object to create for `key`.
    pub(super) fn blank(key: &str) -> Value {
        json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": keys::lease_name(key), "labels": { MANAGED_BY: MANAGER } },
        })
    }

    pub(super) fn metadata(&self, field: &str) -> &str {
        self.0["metadata"][field].as_str().unwrap_or("")
    }

    /// The register's key, unless the Lease belongs to none.
    pub(super) fn key(&self) -> Option<&str> {
        let name = self.metadata("name");
        let mut keys = [name, self.annotation(NAME)].into_iter();
        keys.find(|key| keys::lease_name(key) == name)
    }

    /// The text that this store wrote last; empty if it has written none.
    pub(super) fn entry(&self) -> &str {
        self.annotation(ENTRY)
    }

    /// Whether the stored text names a holder or a waiter.
    pub(super) fn has_entries(&self) -> bool {
        self.entry().lines().nth(1).is_some()
    }

    pub(super) fn holder(&self) -> &str {
        self.spec_text("holderIdentity")
    }

    /// Whether `spec` is as this store left it.
    pub(super) fn is_spec_ours(&self) -> bool {
        self.annotation(SPEC) == self.fingerprint()
    }

    /// Whether the stored text is a copy: another program wrote it, or it is older than the Lease.
    pub(super) fn is_restored(&self) -> bool {
        let created = micros(self.metadata("creationTimestamp")).unwrap_or(0);
        let is_copy = |it: &Value| {
            let written = it["time"].as_str().and_then(micros);
            it["manager"]
                .as_str()
                .is_some_and(|it| it != MANAGER && !PLACEHOLDERS.contains(&it))
                || written.is_some_and(|it| it + MAX_SKEW * 1_000_000 < created)
        };
        let managers = self.0["metadata"]["managedFields"].as_array().into_iter();
        let mut writers = managers
            .flatten()
            .filter(|it| owns_entry(&it["fieldsV1"]))
            .peekable();
        writers.peek().is_some() && writers.all(is_copy)
    }

    pub(super) fn is_coordinated(&self) -> bool {
        !self.spec_text("strategy").is_empty()
    }

    /// Whether this store created it, and it holds nothing of another program.
    pub(super) fn is_disposable(&self) -> bool {
        let metadata = &self.0["metadata"];
        let maps = ["labels", "annotations"].map(|it| metadata[it].as_object());
        let mut fields = maps.into_iter().flatten().flat_map(|it| it.keys());
        metadata["labels"][MANAGED_BY] == MANAGER
            && metadata["finalizers"].is_null()
            && metadata["ownerReferences"].is_null()
            && fields.all(|it| it == MANAGED_BY || it.starts_with("leasehold/"))
    }

    /// The least time since the lock was written, if the server's clock shows `date`. Edits to
    /// other fields do not count.
    pub(super) fn age(&self, date: Option<u64>) -> Option<Duration> {
        self.age_of(date, |fields| {
            owns_entry(fields) || !fields["f:spec"].is_null()
        })
    }

    /// The same for the fields that `is_relevant` selects. Both times are whole seconds.
    pub(super) fn age_of(
        &self,
        date: Option<u64>,
        is_relevant: impl Fn(&Value) -> bool,
    ) -> Option<Duration> {
        let managers = self.0["metadata"]["managedFields"].as_array()?.iter();
        let managers = managers.filter(|it| is_relevant(&it["fieldsV1"]));
        let times = managers.map(|it| it["time"].as_str().and_then(micros).unwrap_or(u64::MAX));
        let written = times.max()? / 1_000_000;
        Some(Duration::from_secs(date?.saturating_sub(written + 1)))
    }

    /// The register's text, with what other programs have done to `spec`. `date` is the server's
    /// clock in seconds, `wall` this machine's in microseconds.
    pub(super) fn text(&self, date: Option<u64>, wall: u64) -> String {
        let state = match self.entry() {
            "" if self.holder().is_empty() => None,
            "" => Some(State::default()),
            _ if self.is_spec_ours() && !self.is_restored() => None,
            text => wire::parse(text),
        };
        let Some(mut state) = state else {
            return self.entry().into();
        };
        if self.is_spec_ours() && !self.entry().is_empty() {
            // Whoever joined a restored holder would inherit its old token.
            evict(&mut state, |it| it.mode.is_shared());
            return wire::to_text(&state);
        }
        // The other program's writes would otherwise restart the time of these lines.
        let by_wall = Duration::from_micros(wall.saturating_sub(state.moment.wall_micros));
        let elapsed = by_wall.min(self.age_of(date, owns_entry).unwrap_or_default());
        let entry = &mut state.entry;
        let first = entry.members.first().cloned();
        entry.queue.retain(|it| it.alive_until - WRITTEN > elapsed);
        let members = &mut entry.members;
        members.retain(|it| !is_foreign(it) && it.expires - WRITTEN > elapsed);
        evict(&mut state, |_| true);
        if !self.holder().is_empty() {
            self.add_foreign_holder(&mut state, first);
        }
        wire::to_text(&state)
    }

    /// It keeps its token if it was the `first` holder before.
    fn add_foreign_holder(&self, state: &mut State, first: Option<Member>) {
        const CLIENT_GO_DEFAULT: u64 = 15;
        let (identity, client) = (self.holder(), ClientId::new(0));
        let label = Label::new("another program").unwrap_or_default();
        let owner = Owner::new(keys::hash(identity), &client, identity, 0, &label);
        let seconds = self.0["spec"]["leaseDurationSeconds"].as_u64();
        let left = Duration::from_secs(seconds.unwrap_or(CLIENT_GO_DEFAULT));
        let renewed = micros(self.spec_text("renewTime")).unwrap_or(0);
        let acquired = micros(self.spec_text("acquireTime")).unwrap_or(renewed);
        let granted = WRITTEN.before(Duration::from_micros(renewed.saturating_sub(acquired)));
        let next = FencingToken::new(state.last_token.saturating_add(1)).ok();
        let token = first.filter(|it| it.owner == owner).map(|it| it.token);
        let (mode, token) = (Mode::Exclusive, token.or(next).unwrap_or(FencingToken::MAX));
        let mut member = Member::new(owner.clone(), mode, token, granted, WRITTEN.after(left));
        member.note = Some(identity.into());
        state.entry.members.insert(0, member);
        let stamp = Stamp {
            write: keys::hash(&self.fingerprint()) as u64,
            seemed_over: false,
        };
        state.stamps.insert(owner, stamp);
        state.last_token = state.last_token.max(token.get());
        state.moment = Moment {
            machine: "-".into(),
            boot_micros: 0,
            wall_micros: renewed,
        };
    }

    /// The object that replaces this one, on condition of its `uid` and `resourceVersion`.
    pub(super) fn replacement(&self, change: &Change<'_, Self>, state: &State) -> Value {
        let mut next = Value::clone(&self.0);
        let mut recipients: Vec<_> = change.notifications.iter().map(|it| it.0.clone()).collect();
        if state.entry.members.first().is_some_and(is_foreign) {
            // The label stays through the other program's writes, so its release is seen.
            recipients.extend(state.entry.queue.first().map(|it| it.owner.client()));
        } else {
            self.show_holder(state, &mut next["spec"]);
        }
        recipients.dedup();
        let notify = match &recipients[..] {
            [] => "",
            [only] => only.as_str(),
            _ => EVERYONE,
        };
        // Waiters whose notifications do not fit find their grants with the next heartbeat.
        let mut size = 0;
        let fits = |it: &&str| {
            size += it.len() + 1;
            size <= MAX_ANNOTATIONS / 8
        };
        let notifications: Vec<_> = change
            .notifications
            .iter()
            .map(|it| it.1.as_str())
            .take_while(fits)
            .collect();
        let name = Some(change.key).filter(|key| *key != self.metadata("name"));
        let fingerprint = fingerprint(&next["spec"]);
        let metadata = &mut next["metadata"];
        set(&mut metadata["labels"], NOTIFY, notify);
        for (key, text) in [
            (ENTRY, change.text),
            (SPEC, &fingerprint),
            (NOTIFICATIONS, &notifications.join("\n")),
            (NAME, name.unwrap_or("")),
        ] {
            set(&mut metadata["annotations"], key, text);
        }
        // The server keeps its own list. But it records no write times while it has none.
        metadata["managedFields"] = match metadata["managedFields"].is_null() {
            false => Value::Null,
            true => json!([{
                "manager": MANAGER,
                "operation": "Update",
                "apiVersion": "coordination.k8s.io/v1",
                "fieldsType": "FieldsV1",
                "fieldsV1": { "f:metadata": { "f:annotations": { format!("f:{ENTRY}"): {} } } },
            }]),
        };
        next
    }

    /// Updates `spec` if a lease began, ended or was renewed.
    fn show_holder(&self, state: &State, spec: &mut Value) {
        let members = &state.entry.members;
        let holder = members.first().map_or("", |it| it.owner.as_str());
        let is_new = holder != self.holder();
        let stamp = |it: &Member| state.stamps.get(&it.owner).map(|it| it.write);
        let is_renewed = members.iter().any(|it| stamp(it) == Some(state.write));
        if !is_new && !is_renewed && self.is_spec_ours() {
            return;
        }
        spec["holderIdentity"] = holder.into();
        let Some(left) = members.iter().map(|it| it.expires - WRITTEN).max() else {
            return;
        };
        let seconds = i32::try_from(left.as_nanos().div_ceil(1_000_000_000));
        spec["leaseDurationSeconds"] = seconds.unwrap_or(i32::MAX).max(1).into();
        let wall = state.moment.wall_micros;
        let now = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(wall));
        spec["renewTime"] = now.to_string().into();
        if is_new {
            spec["acquireTime"] = now.to_string().into();
        }
        // client-go restarts its timer when the record changes, and compares whole seconds.
        let before = micros(self.spec_text("renewTime")).unwrap_or(0);
        if is_new || wall / 1_000_000 <= before / 1_000_000 {
            let transitions = spec["leaseTransitions"].as_i64().map_or(0, |it| it + 1);
            spec["leaseTransitions"] = i32::try_from(transitions).unwrap_or(0).into();
        }
    }

    /// The notifications in this version.
    pub(super) fn notifications(&self) -> Vec<String> {
        let mut notifications: Vec<String> = self
            .annotation(NOTIFICATIONS)
            .lines()
            .map(Into::into)
            .collect();
        let is_released = self.holder().is_empty() && !self.is_spec_ours();
        if is_released
            && let Some(state) = wire::parse(self.entry())
            && let Some(first) = state.entry.queue.first()
        {
            notifications.push(format!("leasehold1 again {}", first.owner));
        }
        notifications
    }

    fn fingerprint(&self) -> String {
        fingerprint(&self.0["spec"])
    }

    fn annotation(&self, key: &str) -> &str {
        let text = self.0["metadata"]["annotations"][key].as_str();
        text.unwrap_or("")
    }

    fn spec_text(&self, field: &str) -> &str {
        self.0["spec"][field].as_str().unwrap_or("")
    }
}

impl PartialEq for Lease {
    fn eq(&self, other: &Self) -> bool {
        let fields = ["uid", "resourceVersion"];
        fields
            .iter()
            .all(|it| self.metadata(it) == other.metadata(it))
    }
}

/// Parses a timestamp of the API, to microseconds since 1970.
pub(super) fn micros(timestamp: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339(timestamp).ok()?;
    time.duration_since(UNIX_EPOCH)
        .ok()?
        .as_micros()
        .try_into()
        .ok()
}

fn fingerprint(spec: &Value) -> String {
    let fields = "renewTime leaseDurationSeconds leaseTransitions holderIdentity".split(' ');
    Value::Array(fields.map(|it| spec[it].clone()).collect()).to_string()
}

fn is_foreign(member: &Member) -> bool {
    member.owner.is_of(&ClientId::new(0)) && member.owner.pid() == 0
}

fn owns_entry(fields: &Value) -> bool {
    !fields["f:metadata"]["f:annotations"][format!("f:{ENTRY}")].is_null()
}

/// Sets a label or an annotation, or removes it if `text` is empty.
fn set(map: &mut Value, key: &str, text: &str) {
    if !text.is_empty() {
        map[key] = text.into();
    } else if let Some(map) = map.as_object_mut() {
        map.remove(key);
    }
}

#[cfg(test)]
mod tests;
