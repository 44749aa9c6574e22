//! The store over a register in this process, whose writes can be kept back.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold_core::{Label, Mode, Ttl, Wait};

use super::*;
use crate::{
    backend::{
        Attempt, Backend, CallContext, ClientHandle, ClientId, Cursor, Failure, Name, Owner,
        Released, Request, Sent,
    },
    clock::Clock,
    random::Random,
};

mod contention;
mod edits;
mod failover;
mod load;
mod overflow;
mod polling;
mod retries;
mod rollback;
mod slow;
mod sql;
mod sweep;

/// Values by key, each with the number of its write.
#[derive(Clone, Debug, Default)]
struct Cells(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    values: BTreeMap<String, (u64, String)>,
    number: u64,
    /// Writes are not made, and not answered, but kept.
    keeps: bool,
    kept: Vec<Kept>,
    writes: u32,
    reads: u32,
    /// So many keys are listed, which have no value.
    free_keys: u32,
    floor: u64,
    /// The next read panics.
    panics: bool,
}

/// A key, the version that it is to have, and what is to take its place.
type Kept = (String, Option<u64>, Option<String>);

impl State {
    fn make(&mut self, (key, seen, text): Kept) -> Written<u64> {
        if self.values.get(&key).map(|it| it.0) != seen {
            return Written::Changed;
        }
        self.writes += 1;
        self.number += TOKENS_A_WRITE;
        let version = text.map(|text| {
            self.values.insert(key.clone(), (self.number, text));
            self.number
        });
        if version.is_none() {
            self.values.remove(&key);
        }
        Written::Done(vec![version])
    }
}

impl Register for Cells {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties {
            can_forget_holds: true,
            notifies: true,
            ..Properties::new("cells")
        }
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        let panics = std::mem::take(&mut self.0.lock().unwrap().panics);
        assert!(!panics, "a bug in the register");
        let mut state = self.0.lock().unwrap();
        state.reads += 1;
        let found = state.values.get(key).map(|(version, text)| Found {
            version: *version,
            text: text.clone(),
            age: None,
            floor: state.floor,
        });
        Ok(found)
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        let [change] = changes else {
            panic!("one at a time")
        };
        let text = (!change.is_free).then(|| change.text.to_owned());
        let write = (change.key.to_owned(), change.seen.copied(), text);
        let mut state = self.0.lock().unwrap();
        if state.keeps {
            state.kept.push(write);
            return Err(Failure::no_answer("kept back"));
        }
        Ok(state.make(write))
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        let first = Cursor::text(cursor)?.map_or(0, |it| it.parse::<u32>().unwrap() + 1);
        let keys = first..self.0.lock().unwrap().free_keys;
        let keys = Vec::from_iter(keys.take(256).map(|it| (format!("{it:09}"), None)));
        let next = keys.last().map(|(key, _)| Cursor::new(key.clone()));
        Ok((keys, next))
    }
}

fn store(cells: &Cells, machine: &str) -> RegisterStore<Cells> {
    let settings = Settings::new()
        .with_clock(Clock::virtual_time())
        .with_random(Random::seeded(machine.len() as u64))
        .with_machine(machine);
    RegisterStore::new(cells.clone(), settings)
}

fn owner(number: u128) -> Owner {
    Owner::new(number, &ClientId::new(1), "host", 1, &Label::default())
}

fn request(number: u128) -> Request {
    Request::new(name(), owner(number), Mode::Exclusive, Ttl::DEFAULT)
}

fn name() -> Name {
    Name::new("x").unwrap()
}

#[tokio::test(start_paused = true)]
async fn b05_a_write_that_comes_after_the_withdrawal_is_refused() {
    let cells = Cells::default();
    let store = store(&cells, "a");
    let held = store
        .acquire(CallContext::NORMAL, &request(1))
        .await
        .unwrap();
    std::assert_matches!(held, Attempt::Granted(_));
    let mut waits = request(2);
    waits.wait = Some(Wait::new(0, None, Duration::from_secs(9)));
    cells.0.lock().unwrap().keeps = true;
    let failure = store
        .acquire(CallContext::NORMAL, &waits)
        .await
        .unwrap_err();
    assert_eq!(failure.sent(), Sent::Maybe);
    cells.0.lock().unwrap().keeps = false;
    let withdrawn = store
        .release(CallContext::NORMAL, &name(), &waits.owner, None)
        .await
        .unwrap();
    assert_eq!(withdrawn, Released::NotOurs);
    let late = cells.0.lock().unwrap().kept.remove(0);
    assert_eq!(cells.0.lock().unwrap().make(late), Written::Changed);
    assert!(
        store
            .inspect(CallContext::NORMAL, &name())
            .await
            .unwrap()
            .waiters
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn renewals_of_one_name_cost_one_write() {
    let cells = Cells::default();
    let store = store(&cells, "a");
    let mut renewals = Vec::new();
    for number in 0..20 {
        let mut reader = request(number);
        reader.mode = Mode::Read;
        let Attempt::Granted(grant) = store.acquire(CallContext::NORMAL, &reader).await.unwrap()
        else {
            panic!("readers hold together")
        };
        renewals.push(super::super::Renewal::new(
            name(),
            reader.owner,
            Mode::Read,
            grant.token,
            Ttl::DEFAULT,
        ));
    }
    let before = cells.0.lock().unwrap().writes;
    let renewed = store.renew(CallContext::NORMAL, &renewals).await.answers;
    assert!(renewed.iter().all(Result::is_ok), "{renewed:?}");
    assert_eq!(cells.0.lock().unwrap().writes, before + 1);
}

#[tokio::test(start_paused = true)]
async fn what_is_no_lock_is_said_so_and_stays() {
    let cells = Cells::default();
    let text = "something else".to_owned();
    cells
        .0
        .lock()
        .unwrap()
        .values
        .insert("x".into(), (1, text.clone()));
    let failure = store(&cells, "a")
        .acquire(CallContext::NORMAL, &request(1))
        .await
        .unwrap_err();
    assert!(!failure.is_transient(), "{failure:?}");
    assert_eq!(cells.0.lock().unwrap().values["x"], (1, text));
}

#[tokio::test(start_paused = true)]
async fn a_panic_fails_its_caller_and_the_name_stays_usable() {
    let cells = Cells::default();
    let store = store(&cells, "a");
    cells.0.lock().unwrap().panics = true;
    let failure = store
        .acquire(CallContext::NORMAL, &request(1))
        .await
        .unwrap_err();
    let again = tokio::time::timeout(
        Ttl::DEFAULT.get(),
        store.acquire(CallContext::NORMAL, &request(2)),
    )
    .await;
    std::assert_matches!(again, Ok(Ok(Attempt::Granted(_))));
    assert!(
        !failure.is_transient() && failure.sent() == Sent::Maybe,
        "{failure:?}"
    );
}

/// A store in which owner 1 holds and owner 2 waits, and the waiter's next attempt.
async fn with_waiter(cells: &Cells) -> (RegisterStore<Cells>, Request) {
    let store = store(cells, "a");
    let waits = |seq| {
        let mut waits = request(2);
        waits.wait = Some(Wait::new(seq, None, Duration::from_secs(9)));
        waits
    };
    store
        .acquire(CallContext::NORMAL, &request(1))
        .await
        .unwrap();
    store.acquire(CallContext::NORMAL, &waits(0)).await.unwrap();
    (store, waits(1))
}

#[tokio::test(start_paused = true)]
async fn a_hand_off_takes_its_fencing_token_from_above_the_current_floor() {
    let cells = Cells::default();
    let (store, waits) = with_waiter(&cells).await;
    cells.0.lock().unwrap().floor = 1 << 52;
    store
        .release(CallContext::NORMAL, &name(), &owner(1), None)
        .await
        .unwrap();
    let got = store.acquire(CallContext::NORMAL, &waits).await.unwrap();
    std::assert_matches!(got, Attempt::Granted(it) if it.token.get() > 1 << 52);
}

#[tokio::test(start_paused = true)]
async fn a_late_waiter_is_no_reason_to_blame_a_pooler() {
    let (store, waits) = with_waiter(&Cells::default()).await;
    store
        .release(CallContext::NORMAL, &name(), &owner(1), None)
        .await
        .unwrap();
    tokio::time::advance(Duration::from_secs(3)).await;
    store.acquire(CallContext::NORMAL, &waits).await.unwrap();
    assert_eq!(store.diagnose(CallContext::NORMAL).await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_name_is_forgotten_once_only_its_own_minimum_hold_is_left() {
    const HOLD: Duration = Duration::from_secs(60);
    for count in [10, 100] {
        let store = store(&Cells::default(), "a");
        let _events = store.attach(ClientHandle::new(ClientId::new(1))).events;
        let acquire = async |at: u32, number| {
            let mut request = request(number);
            (request.name, request.min_hold) = (Name::new(at.to_string()).unwrap(), Some(HOLD));
            let attempt = store.acquire(CallContext::NORMAL, &request).await.unwrap();
            (request.name, matches!(attempt, Attempt::Granted(_)))
        };
        for at in 0..count {
            let (name, _) = acquire(at, 1).await;
            store
                .release(CallContext::NORMAL, &name, &owner(1), Some(HOLD))
                .await
                .unwrap();
        }
        tokio::task::yield_now().await;
        assert_eq!(store.shared.names.len(), 0);
        tokio::time::advance(HOLD - Duration::from_millis(10)).await;
        assert!(!acquire(0, 2).await.1);
        tokio::time::advance(Duration::from_millis(20)).await;
        assert!(acquire(1, 2).await.1);
    }
}

#[tokio::test(start_paused = true)]
async fn doctor_reads_few_of_many_free_names() {
    let cells = Cells::default();
    cells.0.lock().unwrap().free_keys = 20_000;
    let client = crate::Client::new(store(&cells, "a")).unwrap();
    client.diagnose().await;
    let reads = cells.0.lock().unwrap().reads;
    assert!((1000..2000).contains(&reads), "{reads} reads");
}
