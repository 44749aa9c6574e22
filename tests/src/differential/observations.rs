//! What both stores show and tell: statuses, listings and events.

use std::time::Duration;

use leasehold::backend::{
    Backend, CallContext, Event, Events, Holder, HolderKind, Mode, Name, Status,
};
use leasehold_testkit::scan_all;
use tokio::time::timeout;

use super::{Acquisition, NAMES, Pair};

impl Pair {
    pub(super) async fn inspect(&mut self) {
        for name in NAMES.map(|name| Name::new(name).unwrap()) {
            let memory = self
                .memory
                .inspect(CallContext::NORMAL, &name)
                .await
                .unwrap();
            let redis = self
                .redis
                .inspect(CallContext::NORMAL, &name)
                .await
                .unwrap();
            self.compare_status(&memory, &redis);
        }
    }

    fn compare_status(&mut self, memory: &Status, redis: &Status) {
        // A note lasts for one TTL unless it is published again.
        let has_notes = !self.pace.has_ends();
        let notes = |it: &Holder| it.note.clone().filter(|_| has_notes);
        let held = |status: &Status| {
            let mut holders: Vec<(String, Mode, HolderKind, Option<String>)> = status
                .holders
                .iter()
                .map(|it| (it.value.clone(), it.mode, it.kind, notes(it)))
                .collect();
            holders.sort_by(|a, b| a.0.cmp(&b.0));
            holders
        };
        self.same(&held(memory), &held(redis));
        for one in &memory.holders {
            let other = redis
                .holders
                .iter()
                .find(|it| it.value == one.value)
                .unwrap();
            self.same_span(one.remaining.unwrap(), other.remaining.unwrap());
            let name = Name::new(memory.name.clone()).unwrap();
            self.pair(&name, one.token.unwrap(), other.token.unwrap());
        }
        let waiting = |status: &Status| -> Vec<(String, Mode)> {
            status
                .waiters
                .iter()
                .map(|it| (it.value.clone(), it.mode))
                .collect()
        };
        self.same(&waiting(memory), &waiting(redis));
    }

    pub(super) async fn list(&mut self) {
        let memory = scan_all(&self.memory, "").await.unwrap();
        let redis = scan_all(&self.redis, "").await.unwrap();
        let names = |list: &[Status]| -> Vec<String> {
            // Those that only wait, for a lease that has just ended, are found by one of the two.
            let held = list.iter().filter(|it| !it.holders.is_empty());
            let mut names: Vec<_> = held.map(|it| it.name.clone()).collect();
            names.sort();
            names
        };
        self.same(&names(&memory), &names(&redis));
    }

    /// On one connection of the newer protocol a push comes before the reply to what caused it.
    pub(super) async fn compare_events(&mut self) {
        for at in 0..self.clients.len() {
            let (_, one, other) = &mut self.clients[at];
            let memory = std::iter::from_fn(|| one.try_recv().ok()).filter(matters);
            let memory: Vec<Event> = memory.collect();
            let redis = received(other, memory.len()).await;
            let mut shown = Vec::new();
            for event in &redis {
                shown.push(self.translated(event, &memory));
            }
            self.same(&memory, &shown);
        }
    }

    /// A grant as the memory store would tell it.
    fn translated(&mut self, event: &Event, memory: &[Event]) -> Event {
        let Event::Granted {
            name,
            owner,
            token,
            seq,
        } = event
        else {
            return event.clone();
        };
        let counterpart = memory.iter().find_map(|it| match it {
            Event::Granted {
                owner: theirs,
                token,
                ..
            } if theirs == owner => Some(*token),
            _ => None,
        });
        let Some(counterpart) = counterpart else {
            return event.clone();
        };
        self.pair(name, counterpart, *token);
        let granted = |it: &&mut Acquisition| it.request.owner == *owner;
        if let Some(acquisition) = self.acquisitions.iter_mut().find(granted) {
            acquisition.held = Some((acquisition.waited, counterpart));
        }
        Event::Granted {
            name: name.clone(),
            owner: owner.clone(),
            token: counterpart,
            seq: *seq,
        }
    }
}

/// At least so many events, if they come at all: Valkey sends them behind the reply.
async fn received(events: &mut Events, count: usize) -> Vec<Event> {
    let mut received = Vec::new();
    while received.len() < count {
        match timeout(Duration::from_secs(60), events.recv()).await {
            Ok(Some(event)) => received.extend(Some(event).filter(matters)),
            _ => break,
        }
    }
    received.extend(std::iter::from_fn(|| events.try_recv().ok()).filter(matters));
    received
}

/// Whom to tell to ask again depends on what each was told before, so the stores may differ.
const fn matters(event: &Event) -> bool {
    !matches!(event, Event::Again { .. })
}
