//! Values that another program deletes or restores, and values that fill up, in virtual time.

use leasehold_core::HolderKind;
use tokio::time::advance;

use super::*;
use crate::backend::{CallContext, ClientHandle, Renewal, Renewed};

const TTL: Duration = Ttl::DEFAULT.get();
const SECOND: Duration = Duration::from_secs(1);

/// [`Cells`] with small values, which stay when they are free, and have this age.
#[derive(Debug)]
struct Objects(Cells, Option<Duration>);

impl Register for Objects {
    type Version = u64;

    fn properties(&self) -> Properties {
        Properties {
            keeps_free_values: true,
            max_value_bytes: 4096,
            ..Properties::new("objects")
        }
    }

    async fn read(&self, _: &CallContext, key: &str) -> Result<Option<Found<u64>>, Failure> {
        Ok(self
            .0
            .read(CallContext::NORMAL, key)
            .await?
            .map(|it| Found { age: self.1, ..it }))
    }

    async fn write(
        &self,
        _: &CallContext,
        changes: &[Change<'_, u64>],
    ) -> Result<Written<u64>, Failure> {
        self.0
            .write(
                CallContext::NORMAL,
                &[Change {
                    is_free: false,
                    ..changes[0]
                }],
            )
            .await
    }

    async fn scan(
        &self,
        _: &CallContext,
        _: &str,
        _: Option<&Cursor>,
    ) -> Result<ScannedKeys<Self::Version>, Failure> {
        Ok((Vec::new(), None))
    }
}

type Store = RegisterStore<Objects>;

fn machines(age: Option<Duration>) -> (Cells, [Store; 3]) {
    processes(age, ["1", "2", "3"])
}

fn processes(age: Option<Duration>, machines: [&str; 3]) -> (Cells, [Store; 3]) {
    let (cells, clock) = (Cells::default(), Clock::virtual_time());
    let stores = [1, 2, 3].map(|seed: u64| {
        let settings = Settings::new()
            .with_clock(clock.clone())
            .with_random(Random::seeded(seed))
            .with_machine(machines[seed as usize - 1]);
        RegisterStore::new(Objects(cells.clone(), age), settings)
    });
    (cells, stores)
}

async fn try_lock(store: &Store, number: u128, mode: Mode) -> Option<Renewal> {
    let request = Request::new(name(), owner(number), mode, Ttl::DEFAULT);
    let Attempt::Granted(grant) = store.acquire(CallContext::NORMAL, &request).await.unwrap()
    else {
        return None;
    };
    Some(Renewal::new(
        name(),
        request.owner,
        mode,
        grant.token,
        request.ttl,
    ))
}

async fn renews(store: &Store, held: &Renewal) -> bool {
    matches!(
        store
            .renew(CallContext::NORMAL, std::slice::from_ref(held))
            .await
            .answers[..],
        [Ok(Renewed::Renewed(_))]
    )
}

#[tokio::test(start_paused = true)]
async fn a_deleted_holder_gets_a_whole_ttl_because_it_may_have_renewed_unseen() {
    let (cells, [holder, rival, _]) = machines(None);
    let held = try_lock(&holder, 1, Mode::Exclusive).await.unwrap();
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_none());
    advance(TTL / 2).await;
    assert!(renews(&holder, &held).await);
    cells.0.lock().unwrap().values.clear();
    for pause in [TTL - SECOND, SECOND] {
        assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_none());
        advance(pause).await;
    }
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.unwrap().token > held.token);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_closes_a_deleted_lock_for_newcomers_and_for_its_holder() {
    let (cells, [holder, waiter, newcomer]) = machines(None);
    let held = try_lock(&holder, 1, Mode::Read).await.unwrap();
    let mut waits = request(2);
    waits.wait = Some(Wait::new(0, None, TTL));
    waiter.acquire(CallContext::NORMAL, &waits).await.unwrap();
    cells.0.lock().unwrap().values.clear();
    waiter.acquire(CallContext::NORMAL, &waits).await.unwrap();
    waiter
        .release(CallContext::NORMAL, &name(), &waits.owner, None)
        .await
        .unwrap();
    assert!(try_lock(&newcomer, 3, Mode::Read).await.is_none());
    assert!(!renews(&holder, &held).await);
    assert!(
        newcomer
            .force_release(CallContext::NORMAL, &name(), held.owner.as_str())
            .await
            .unwrap()
    );
    assert!(try_lock(&waiter, 4, Mode::Exclusive).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn neither_its_own_released_lock_nor_an_old_observation_delays_a_client() {
    let (cells, [holder, rival, _]) = machines(None);
    try_lock(&holder, 1, Mode::Exclusive).await.unwrap();
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_none());
    cells.0.lock().unwrap().values.clear();
    holder
        .release(CallContext::NORMAL, &name(), &owner(1), None)
        .await
        .unwrap();
    assert!(try_lock(&holder, 3, Mode::Exclusive).await.is_some());
    cells.0.lock().unwrap().values.clear();
    advance(SECOND * 600).await;
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_reader_inherits_no_token_from_an_old_backup() {
    let (_, [old, first, second]) = machines(Some(TTL * 2));
    let restored = try_lock(&old, 1, Mode::Read).await.unwrap();
    advance(TTL * 2).await;
    let token = try_lock(&first, 2, Mode::Read).await.unwrap().token;
    assert!(token > restored.token);
    assert_eq!(try_lock(&second, 3, Mode::Read).await.unwrap().token, token);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_renews_an_overdue_reader_does_not_pass_it_over() {
    let (cells, [old, new, _]) = machines(Some(TTL * 2));
    let overdue = try_lock(&old, 1, Mode::Read).await.unwrap();
    advance(TTL * 2).await;
    let (joined, is_renewed) = tokio::join!(try_lock(&new, 2, Mode::Read), renews(&new, &overdue));
    assert_eq!(cells.0.lock().unwrap().writes, 2, "they share a write");
    assert!(is_renewed && renews(&new, &overdue).await);
    assert_eq!(joined.unwrap().token, overdue.token);
}

/// A job's record that is not `kept` stands for a run that has not ended.
#[tokio::test(start_paused = true)]
async fn a_reader_that_is_passed_over_is_kept_unless_it_belongs_to_a_job() {
    for (name, expected) in [
        ("x", HolderKind::Kept),
        ("leasehold-job.x", HolderKind::Held),
        ("leasehold-run.x", HolderKind::Held),
    ] {
        let (_, [old, new, _]) = machines(Some(TTL * 2));
        let name = Name::new(name).unwrap();
        for (number, store) in [(1, &old), (2, &new)] {
            advance(TTL * 2).await;
            let request = Request::new(name.clone(), owner(number), Mode::Read, Ttl::DEFAULT);
            store.acquire(CallContext::NORMAL, &request).await.unwrap();
        }
        let status = new.inspect(CallContext::NORMAL, &name).await.unwrap();
        let kinds = Vec::from_iter(status.holders.iter().map(|it| it.kind));
        assert_eq!(kinds, [expected, HolderKind::Held], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_passes_on_no_token_of_a_crashed_holder() {
    let (_, [crashed, first, second]) = machines(Some(TTL * 2));
    let permit = Mode::permits(2, 1).unwrap();
    try_lock(&crashed, 1, permit).await.unwrap();
    advance(TTL * 2).await;
    let held = try_lock(&first, 2, permit).await.unwrap();
    // Its write is fresh, so to the others only the crashed holder seems expired.
    let mut waiter = Request::new(name(), owner(3), permit, Ttl::DEFAULT);
    waiter.wait = Some(Wait::new(0, None, TTL));
    let queued = second.acquire(CallContext::NORMAL, &waiter).await;
    std::assert_matches!(queued, Ok(Attempt::Queued(_)));
    let released = first.release(CallContext::NORMAL, &held.name, &held.owner, None);
    released.await.unwrap();
    assert!(try_lock(&second, 3, permit).await.unwrap().token > held.token);
}

#[tokio::test(start_paused = true)]
async fn a_full_value_has_room_again_after_a_release_or_an_expiry() {
    let (_, [store, other, _]) = machines(None);
    for number in 0..20 {
        assert_eq!(
            try_lock(&store, number, Mode::Read).await.is_some(),
            number < 13
        );
    }
    assert!(try_lock(&store, 0, Mode::Read).await.is_some(), "a retry");
    store
        .release(CallContext::NORMAL, &name(), &owner(0), None)
        .await
        .unwrap();
    assert!(try_lock(&other, 20, Mode::Read).await.is_some());
    assert!(try_lock(&other, 21, Mode::Read).await.is_none());
    advance(TTL).await;
    assert!(try_lock(&other, 21, Mode::Read).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_earlier_version_of_the_same_holding_does_not_look_expired() {
    let (cells, [holder, rival, _]) = processes(None, ["same"; 3]);
    let held = try_lock(&holder, 1, Mode::Exclusive).await.unwrap();
    let backup = cells.0.lock().unwrap().values.clone();
    for _ in 0..3 {
        advance(TTL / 2).await;
        assert!(renews(&holder, &held).await);
    }
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_none());
    cells.0.lock().unwrap().values = backup;
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_none());
    advance(TTL).await;
    assert!(try_lock(&rival, 2, Mode::Exclusive).await.is_some());
}

/// Leaves a minimum hold of ten TTLs.
async fn keep(store: &Store, number: u128, mode: Mode) -> Renewal {
    let held = try_lock(store, number, mode).await.unwrap();
    let released = store
        .release(CallContext::NORMAL, &held.name, &held.owner, Some(TTL * 10))
        .await;
    assert_eq!(released.unwrap(), Released::Kept);
    held
}

#[tokio::test(start_paused = true)]
async fn a_deleted_minimum_hold_admits_readers_under_a_new_token() {
    let (cells, [holder, rival, newcomer]) = machines(None);
    let kept = keep(&holder, 1, Mode::Read).await;
    try_lock(&holder, 2, Mode::Read).await.unwrap();
    rival.inspect(CallContext::NORMAL, &name()).await.unwrap();
    cells.0.lock().unwrap().values.clear();
    assert!(try_lock(&rival, 3, Mode::Read).await.is_none());
    advance(TTL).await;
    assert!(try_lock(&rival, 3, Mode::Exclusive).await.is_none());
    let token = try_lock(&rival, 3, Mode::Read).await.unwrap().token;
    assert!(token > kept.token);
    assert_eq!(
        try_lock(&newcomer, 4, Mode::Read).await.unwrap().token,
        token
    );
}

#[tokio::test(start_paused = true)]
async fn a_restore_revives_no_expired_minimum_hold() {
    let (cells, [holder, rival, _]) = machines(Some(TTL * 20));
    keep(&holder, 1, Mode::Exclusive).await;
    let backup = cells.0.lock().unwrap().values.clone();
    advance(TTL * 20).await;
    try_lock(&holder, 2, Mode::Exclusive).await.unwrap();
    rival.inspect(CallContext::NORMAL, &name()).await.unwrap();
    cells.0.lock().unwrap().values = backup;
    let holders = rival
        .inspect(CallContext::NORMAL, &name())
        .await
        .unwrap()
        .holders;
    let owners: Vec<_> = holders.iter().map(|it| it.owner().unwrap()).collect();
    assert_eq!(owners, [owner(2)]);
}

/// Buckets and Kubernetes round an age down by up to two seconds.
#[tokio::test(start_paused = true)]
async fn an_own_minimum_hold_ends_on_time_although_ages_are_coarse() {
    let (_cells, [holder, ..]) = machines(Some(Duration::ZERO));
    let _events = holder.attach(ClientHandle::new(ClientId::new(1))).events;
    let mut brief = request(1);
    brief.min_hold = Some(SECOND);
    holder.acquire(CallContext::NORMAL, &brief).await.unwrap();
    let released = holder.release(CallContext::NORMAL, &brief.name, &brief.owner, Some(SECOND));
    assert_eq!(released.await.unwrap(), Released::Kept);
    advance(SECOND * 11 / 10).await;
    assert!(try_lock(&holder, 2, Mode::Exclusive).await.is_some());
}
