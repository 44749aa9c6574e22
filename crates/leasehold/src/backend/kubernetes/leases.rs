//! The Leases of a namespace as a register: one for each name.

use std::{sync::Arc, time::Duration};

use leasehold_core::register::WRITTEN;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::{
    api::{Api, Reply, Request},
    failure, health, keys,
    watch::Watch,
    wire::{self, Lease, MANAGER, MAX_SKEW},
};
use crate::{
    backend::{
        CallContext, ClientId, Cursor, Failure, Finding, hedge,
        register::{
            self, Change, Found, Listener, Pace, Properties, Register, ScannedKeys, SweepRange,
            Written,
        },
    },
    error::ErrorKind,
};

/// The Leases of one namespace.
#[derive(Debug)]
pub struct Leases {
    api: Arc<Api>,
    watch: Watch,
}

/// How long a Lease stays after its last write.
const UNUSED: Duration = Duration::from_secs(600);

/// How many keys a page of a listing has at most.
const PAGE: usize = 256;

const SECOND: u64 = 1_000_000;

impl Leases {
    /// Checks the credentials and the namespace, as far as the Role allows.
    pub(super) async fn connect(cx: &CallContext, api: Arc<Api>) -> Result<Self, Failure> {
        let repeat = &cx.repeated();
        let list = |cx| api.get(cx, "list", api.leases("?limit=1"), &[403]);
        let list =
            hedge::backed_up(&api.config.clock, Duration::ZERO, list(cx), || list(repeat)).await?;
        if list.status == 200 && list.body["items"][0].is_null() {
            let path = format!("/api/v1/namespaces/{}", api.namespace);
            if api.get(cx, "get", path, &[403, 404]).await?.status == 404 {
                return Err(failure::no_namespace(&api));
            }
        }

        Ok(Self {
            watch: Watch::new(&list.body),
            api,
        })
    }

    async fn fetch(&self, cx: &CallContext, key: &str) -> Result<Option<Reply>, Failure> {
        // A Role with `resourceNames` forbids the ping, and a refusal is a response too.
        let absent: &[u16] = if key == "~ping" { &[403, 404] } else { &[404] };
        let path = self.api.leases(&format!("/{}", keys::lease_name(key)));
        let reply = self.api.get(cx, "get", path, absent).await?;
        Ok(Some(reply).filter(|it| it.status == 200))
    }

    /// `None` if another client was faster.
    async fn create(&self, cx: &CallContext, key: &str) -> Result<Option<Reply>, Failure> {
        let blank = Lease::blank(key);
        let request = Request {
            verb: "create",
            path: self.api.leases(&format!("?fieldManager={MANAGER}")),
            body: Some(&blank),
            expected: &[404, 409],
        };
        let reply = self.api.send(cx, request).await?;
        match reply.status {
            404 => Err(failure::no_namespace(&self.api)),
            409 => Ok(None),
            _ => Ok(Some(reply)),
        }
    }

    /// `date` is the server's clock in its reply, and `wall` this machine's after that arrived.
    fn found(lease: Lease, date: Option<u64>, wall: u64) -> Found<Lease> {
        Found {
            text: lease.text(date, wall),
            age: lease.age(date),
            floor: floor(&lease, date.unwrap_or(wall / SECOND), wall),
            version: lease,
        }
    }

    /// Calls `visit` with each Lease of the namespace and the server's time.
    async fn visit_all(
        &self,
        cx: &CallContext,
        mut visit: impl FnMut(Lease, Option<u64>) + Send,
    ) -> Result<(), Failure> {
        let mut next = self.list(cx, 500, None, &mut visit).await?;
        while next.is_some() {
            next = self.list(cx, 500, next.as_deref(), &mut visit).await?;
        }
        Ok(())
    }

    /// The same for one page. Returns the `continue` token of the next.
    async fn list(
        &self,
        cx: &CallContext,
        limit: usize,
        token: Option<&str>,
        mut visit: impl FnMut(Lease, Option<u64>) + Send,
    ) -> Result<Option<String>, Failure> {
        let mut query = format!("?limit={limit}");
        query.extend(
            token.map(|it| format!("&continue={}", utf8_percent_encode(it, NON_ALPHANUMERIC))),
        );
        // The refusal of an expired token has a new one, which continues on the current data.
        let mut page = self
            .api
            .get(cx, "list", self.api.leases(&query), &[410])
            .await?;
        if let Value::Array(items) = page.body["items"].take() {
            items
                .into_iter()
                .for_each(|it| visit(Lease::new(it), page.date));
        }
        let next = page.body["metadata"]["continue"].as_str();
        let next = next.filter(|it| !it.is_empty());
        if page.status == 410 && (next.is_none() || next == token) {
            return Err(
                Failure::unavailable("the listing of Leases has expired").with_hint("try again")
            );
        }
        Ok(next.map(String::from))
    }

    async fn delete(&self, cx: &CallContext, lease: &Lease) -> Result<(), Failure> {
        let options = json!({ "preconditions": {
            "uid": lease.metadata("uid"),
            "resourceVersion": lease.metadata("resourceVersion"),
        }});
        let request = Request {
            verb: "delete",
            path: self.api.leases(&format!("/{}", lease.metadata("name"))),
            body: Some(&options),
            expected: &[404, 409],
        };
        self.api.send(cx, request).await.map(drop)
    }

    /// Deletes the unused Leases that are free, and adds the keys of the others to `abandoned`.
    async fn sweep(&self, cx: &CallContext, abandoned: &mut Vec<String>) -> Result<(), Failure> {
        let mut free = Vec::new();
        let visit = |lease: Lease, date| {
            if lease.has_entries() {
                let key = lease.key().filter(|_| lease.age(date) > Some(UNUSED));
                abandoned.extend(key.map(String::from));
            } else if lease.holder().is_empty()
                && lease.is_disposable()
                && lease.age_of(date, |_| true) > Some(UNUSED)
            {
                free.push(lease);
            }
        };
        self.visit_all(cx, visit).await?;
        for lease in &free {
            self.delete(cx, lease).await?;
        }
        Ok(())
    }
}

/// The key of `lease`, if it begins with `prefix` and may be held or waited for.
fn key_in_use(lease: &Lease, prefix: &str) -> Option<String> {
    let is_in_use = lease.has_entries() || !lease.holder().is_empty();
    let key = lease
        .key()
        .filter(|key| is_in_use && key.starts_with(prefix));
    key.map(String::from)
}

/// Whether none of its holders and waiters can have expired. Every page of a listing shows the state
/// at the first, so one that seems expired may have been renewed since, and must be read again.
fn is_unexpired(found: &Found<Lease>) -> bool {
    let (Some(age), Some(state)) = (found.age, register::wire::parse(&found.text)) else {
        return false;
    };
    // After another program's write, the text already lacks the lines that seem expired.
    if found.version.has_entries() && !found.version.is_spec_ours() {
        return false;
    }
    // The age is the difference of two whole seconds, less one.
    let now = WRITTEN.after(age + Duration::from_secs(2));
    let holders = state.entry.members.iter().map(|it| it.expires);
    let waiters = state.entry.queue.iter().map(|it| it.alive_until);
    holders.chain(waiters).all(|end| end > now)
}

/// Leaves room for some grants below the next second.
const MAX_FRACTION: u64 = SECOND - 1000;

/// The greatest token that an earlier state of `lease` may have granted.
fn floor(lease: &Lease, date: u64, wall: u64) -> u64 {
    if lease.entry().is_empty() {
        first_floor(date, wall)
    } else if lease.is_restored() {
        // A reply may arrive after its second has ended.
        first_floor(date, wall.min(date * SECOND + MAX_FRACTION - 1))
    } else {
        // etcd may have been restored from a backup.
        date * SECOND
    }
}

/// The floor of an empty or restored Lease, which may replace one with greater tokens.
///
/// Later grants follow the server's clock, so a floor that is ahead of every server is above them.
/// The old Lease's own first floor was ahead too. The client's clock orders two of those within
/// one second of `date`.
fn first_floor(date: u64, wall: u64) -> u64 {
    (date + MAX_SKEW + 1) * SECOND + fraction(date, wall).unwrap_or(0)
}

/// How far the client's clock is into the second `date`, unless it is outside or at its very end.
fn fraction(date: u64, wall: u64) -> Option<u64> {
    let fraction = wall.checked_sub(date * SECOND);
    fraction.filter(|it| *it < MAX_FRACTION)
}

impl Register for Leases {
    type Version = Lease;

    fn properties(&self) -> Properties {
        Properties {
            keeps_free_values: true,
            max_value_bytes: wire::MAX_ANNOTATIONS,
            max_in_flight: super::api::IN_FLIGHT,
            pace: Pace {
                look_every: Duration::from_secs(1),
                watch_every_ms: 2000,
                ..Pace::default()
            },
            notifies: true,
            ..Properties::new("kubernetes")
        }
    }

    async fn read(&self, cx: &CallContext, key: &str) -> Result<Option<Found<Lease>>, Failure> {
        let reply = self.fetch(cx, key).await?;
        let wall = self.api.config.clock.wall_micros();
        Ok(reply.map(|it| Self::found(Lease::new(it.body), it.date, wall)))
    }

    async fn open(&self, cx: &CallContext, key: &str) -> Result<Option<Found<Lease>>, Failure> {
        let mut first_date = None;
        // Long enough for the slowest server to pass the fastest one's second.
        for _ in 0..(MAX_SKEW + 1) * 10 + 5 {
            let reply = match self.fetch(cx, key).await? {
                None => self.create(cx, key).await?,
                reply => reply,
            };
            let Some(reply) = reply else { continue };
            let date = reply.date;
            let wall = self.api.config.clock.wall_micros();
            let found = Self::found(Lease::new(reply.body), date, wall);
            let lease = &found.version;
            if lease.is_coordinated() {
                let message = "the Lease is under coordinated leader election (spec.strategy)";
                return Err(Failure::invalid(message).with_hint("use another name"));
            }
            // Without a fraction, only the next second is above the replaced Lease's floor.
            first_date = first_date.or(date);
            let replaced = if lease.entry().is_empty() {
                wire::micros(lease.metadata("creationTimestamp")).map(|it| it / SECOND)
            } else {
                first_date.filter(|_| lease.is_restored())
            };
            let is_early = |date| fraction(date, wall).is_none() && Some(date) <= replaced;
            if !date.is_some_and(is_early) {
                return Ok(Some(found));
            }
            cx.give_back_permit();
            self.api.pause(Duration::from_millis(100)).await;
        }
        Err(Failure::unavailable("the Lease keeps being deleted"))
    }

    async fn write(
        &self,
        cx: &CallContext,
        changes: &[Change<'_, Lease>],
    ) -> Result<Written<Lease>, Failure> {
        let [change] = changes else {
            return Err(Failure::unsupported("Leases are written one at a time"));
        };
        let Some(seen) = change.seen else {
            return Err(Failure::unsupported("only `open` creates a Lease"));
        };
        let state = register::wire::parse(change.text);
        let state = state.ok_or_else(|| Failure::invalid("the text is not a lock"))?;
        let name = seen.metadata("name");
        let next = seen.replacement(change, &state);
        let request = Request {
            verb: "update",
            path: self.api.leases(&format!("/{name}?fieldManager={MANAGER}")),
            body: Some(&next),
            expected: &[404, 409],
        };
        let reply = match self.api.send(cx, request).await? {
            reply if reply.status < 300 => Some(reply),
            // A proxy's retry conflicts with its own first write. Texts are unique.
            _ => self
                .fetch(cx, change.key)
                .await
                .map_err(Failure::maybe_sent)?,
        };
        Ok(match reply.map(|it| Lease::new(it.body)) {
            // A version that another program has written since must be read before it is replaced.
            Some(lease) if lease.entry() == change.text => {
                Written::Done(vec![Some(lease).filter(Lease::is_spec_ours)])
            }
            _ => Written::Changed,
        })
    }

    async fn scan(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<Lease>, Failure> {
        let mut keys = Vec::new();
        let visit = |lease: Lease, date| {
            if let Some(key) = key_in_use(&lease, prefix) {
                let found = Self::found(lease, date, self.api.config.clock.wall_micros());
                keys.push((key, Some(found).filter(is_unexpired)));
            }
        };
        let next = self.list(cx, PAGE, Cursor::text(cursor)?, visit).await?;
        Ok((keys, next.map(Cursor::new)))
    }

    async fn stale_keys(
        &self,
        cx: &CallContext,
        _: &SweepRange,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        let mut abandoned = Vec::new();
        match self.sweep(cx, &mut abandoned).await {
            // A Role need not allow it.
            Err(failure) if failure.kind() != ErrorKind::Denied => Err(failure),
            _ => Ok((abandoned, None)),
        }
    }

    async fn diagnose(&self, cx: &CallContext) -> Result<Vec<Finding>, Failure> {
        health::diagnose(cx, &self.api).await
    }

    fn listen(&self, client: &ClientId, listener: Listener) {
        self.watch.listen(&self.api, client, listener);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_of_a_restored_lease_never_falls_when_a_reply_is_late() {
        let fields = json!({ "f:metadata": { "f:annotations": { "f:leasehold/entry": {} } } });
        let restored = Lease::new(json!({ "metadata": {
            "annotations": { "leasehold/entry": "leasehold1" },
            "managedFields": [{ "manager": "kubectl", "fieldsV1": fields }],
        }}));
        let tenth = SECOND / 10;
        let granted = floor(&Lease::new(Lease::blank("job")), 100, 1007 * tenth) + 1000;
        let floors = [999, 1005, 1008, 1010, 1100].map(|it| floor(&restored, 100, it * tenth));
        assert!(floors.is_sorted() && floors[2] > granted, "{floors:?}");
    }

    /// Server time in tenths of a second. The old Lease is on the fastest server.
    #[test]
    fn a_new_lease_starts_above_a_deleted_one_despite_skew() {
        let skew = MAX_SKEW * 10;
        let tenth = SECOND / 10;
        for (created, lifetime) in (1000..1010).flat_map(|it| (50..70).map(move |age| (it, age))) {
            let deleted = created + lifetime;
            let first = first_floor((created + skew) / 10, (created + skew + 9) * tenth);
            let last = first.max((deleted + skew) / 10 * SECOND) + 1000;
            assert!(first_floor(deleted / 10, 0) > last, "{created} {lifetime}");
        }
        let young = |at: u64| first_floor(at / 10, at * tenth);
        assert!((1000..1020).all(|at| young(at + 1) > young(at) + 1000));
        // A clock in another second orders nothing, however close it is.
        assert_eq!([999, 1010].map(|at| fraction(100, at * tenth)), [None; 2]);
    }
}
