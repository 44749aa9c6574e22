//! The recipe on a store in memory that does as a test says.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use leasehold_core::{
    Attempt, ClientId, Instant, Label, Mode, Name, Owner, Renewal, Renewed, Request, Ttl, Wait,
};

use super::{
    Blocker, Bond, Entered, Entry, Form, Line, New, On, Queue, Removed, Steps, Who, acquire,
    release, renew, unique,
};
use crate::{
    backend::{Event, Failure, Sent},
    clock::Clock,
};

pub(super) fn owner(number: u128) -> Owner {
    Owner::new(number, &ClientId::new(1), "h", 1, &Label::default())
}

/// An entry of this product that was created at `created`.
pub(super) fn entry(created: i64, mode: Mode) -> Entry {
    let owner = owner(u128::try_from(created).unwrap());
    Entry {
        key: created.to_string(),
        unique: Some(unique(&owner).into()),
        mode,
        created,
        version: created,
        bond: 1,
        who: Who::Ours(Form::new(owner, mode, Ttl::DEFAULT)),
        left: None,
    }
}

/// One queue in memory, on bonds that end when a test says so.
#[derive(Debug, Default)]
struct Fake<const MOVES: bool>(Mutex<World>);

#[derive(Debug, Default)]
struct World {
    entries: Vec<Entry>,
    count: i64,
    bonds: Vec<Arc<Thing>>,
    /// The next sign of life finds its bond over.
    ends: bool,
    /// The first leaves just before the next is written.
    leaves: bool,
    /// One bit for each coming step: whether it fails.
    faults: u64,
    /// Entries are created whoever is in front, as after a lost race.
    races: bool,
    sent: Option<Sent>,
    /// The step that panics.
    panics: &'static str,
    /// How long the next read of a queue takes.
    read_latency: Duration,
    /// From when on the last keepalive had to count.
    kept_since: Option<Instant>,
}

/// What entries hang on.
#[derive(Debug, Default)]
struct Thing {
    id: i64,
    ttl: Ttl,
    is_over: AtomicBool,
}

impl Bond for Arc<Thing> {
    fn in_effect(&self, ttl: Ttl) -> Ttl {
        ttl
    }

    fn serves(&self, ttl: Ttl) -> bool {
        self.ttl >= ttl
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

impl<const MOVES: bool> Fake<MOVES> {
    fn reach(&self, step: &str) {
        let panics = self.world().panics;
        assert_ne!(step, panics, "on purpose");
    }

    fn answer(&self) -> Result<(), Failure> {
        let mut world = self.world();
        let fails = world.faults & 1 == 1;
        world.faults >>= 1;
        match world.sent {
            _ if !fails => Ok(()),
            Some(Sent::No) => Err(Failure::unavailable("on purpose")),
            _ => Err(Failure::no_answer("on purpose")),
        }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }
}

impl World {
    fn queue(&self) -> Queue {
        Queue {
            name: "n".into(),
            revision: self.count,
            entries: self.entries.clone(),
        }
    }

    /// The entry as it is, if it is still what `entry` says.
    fn same(&mut self, entry: &Entry) -> Option<&mut Entry> {
        let mut entries = self.entries.iter_mut();
        entries.find(|it| it.key == entry.key && it.version == entry.version)
    }
}

impl<const MOVES: bool> Steps for Fake<MOVES> {
    type Bond = Arc<Thing>;

    const MOVES: bool = MOVES;

    async fn bond(&self, ttl: Ttl, _: Option<Ttl>) -> Result<Arc<Thing>, Failure> {
        self.answer()?;
        let mut world = self.world();
        let thing = Arc::new(Thing {
            id: i64::try_from(world.bonds.len()).unwrap(),
            ttl,
            ..Thing::default()
        });
        world.bonds.push(Arc::clone(&thing));
        Ok(thing)
    }

    async fn keep(&self, bonds: &[Arc<Thing>], since: Instant) -> Result<Vec<bool>, Failure> {
        bonds.iter().try_for_each(|_| self.answer())?;
        let mut world = self.world();
        world.kept_since = Some(since);
        let ends = std::mem::take(&mut world.ends);
        let keep = |bond: &Arc<Thing>| !bond.is_over.fetch_or(ends, Ordering::Relaxed) && !ends;
        Ok(bonds.iter().map(keep).collect())
    }

    async fn let_go(&self, _: Arc<Thing>) -> Result<(), Failure> {
        self.answer()
    }

    async fn read(&self, names: &[Name], _: bool) -> Result<Vec<Queue>, Failure> {
        self.answer()?;
        let latency = std::mem::take(&mut self.world().read_latency);
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        Ok(names.iter().map(|_| self.world().queue()).collect())
    }

    async fn enter(&self, new: &[New<Arc<Thing>>], on: On<'_>) -> Result<Entered, Failure> {
        self.answer()?;
        self.reach("enter");
        let mut world = self.world();
        if matches!(on, On::Free) && !world.races && !world.entries.is_empty() {
            return Ok(Entered::Out(vec![world.queue()]));
        }
        world.count += 1;
        let mut entry = entry(world.count, new[0].form.mode);
        entry.unique = Some(unique(&new[0].form.owner).into());
        entry.who = Who::Ours(new[0].form.clone());
        entry.bond = new[0].bond.id;
        world.entries.push(entry.clone());
        Ok(Entered::In(vec![(entry, world.queue())]))
    }

    async fn write(
        &self,
        entry: &Entry,
        form: &Form,
        bond: &Arc<Thing>,
        source: Option<&Entry>,
    ) -> Result<Option<Entry>, Failure> {
        self.answer()?;
        let mut world = self.world();
        if std::mem::take(&mut world.leaves) {
            world.entries.remove(0);
        }
        if source.is_some_and(|source| world.same(source).is_none()) {
            return Ok(None);
        }
        world.count += 1;
        let count = world.count;
        Ok(world.same(entry).map(|entry| {
            (entry.version, entry.bond, entry.mode) = (count, bond.id, form.mode);
            entry.who = Who::Ours(form.clone());
            entry.clone()
        }))
    }

    async fn remove(&self, entry: &Entry) -> Result<Removed, Failure> {
        self.answer()?;
        let mut world = self.world();
        let before = world.entries.len();
        world.entries.retain(|it| it.key != entry.key);
        Ok(Removed {
            was_there: world.entries.len() < before,
            then: MOVES.then(|| world.queue()),
        })
    }

    async fn check(&self, entries: &[Entry]) -> Result<Vec<bool>, Failure> {
        entries.iter().try_for_each(|_| self.answer())?;
        let mut world = self.world();
        Ok(entries
            .iter()
            .map(|entry| world.same(entry).is_some())
            .collect())
    }

    async fn find(&self, _: &Name) -> Result<Queue, Failure> {
        self.answer()?;
        Ok(self.world().queue())
    }

    async fn watch(&self, _: &Name, blocker: &Blocker) {
        self.reach("watch");
        let is_there = |it| self.world().same(it).is_some();
        while blocker.entries.iter().all(is_there) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn list(
        &self,
        _: &str,
        _: Option<&str>,
    ) -> Result<(Vec<Queue>, Option<String>), Failure> {
        Ok((vec![self.world().queue()], None))
    }
}

fn line<const MOVES: bool>() -> Arc<Line<Fake<MOVES>>> {
    Line::new(Fake::default(), Clock::virtual_time())
}

fn request(number: u128, mode: Mode) -> Request {
    let name = Name::new("n").unwrap();
    Request::new(name, owner(number), mode, Ttl::DEFAULT)
}

async fn take<const MOVES: bool>(line: &Arc<Line<Fake<MOVES>>>, request: &Request) -> Renewal {
    let Attempt::Granted(grant) = acquire(line, request).await.unwrap() else {
        panic!("not granted")
    };
    let Request {
        name, owner, mode, ..
    } = request.clone();
    Renewal::new(name, owner, mode, grant.token, grant.ttl)
}

/// The bond of the one entry there is.
fn bond<const MOVES: bool>(line: &Line<Fake<MOVES>>) -> i64 {
    let world = line.steps.world();
    assert_eq!(world.entries.len(), 1, "{:?}", world.entries);
    world.entries[0].bond
}

fn bond_ttl(line: &Line<Fake<true>>) -> Duration {
    let at = usize::try_from(bond(line)).unwrap();
    line.steps.world().bonds[at].ttl.get()
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_granted_only_on_what_was_kept_alive() {
    for wait in [None, Some(Wait::new(0, None, Ttl::DEFAULT.get()))] {
        let line = line::<true>();
        line.steps.world().ends = true;
        let mut request = request(1, Mode::Exclusive);
        request.wait = wait;
        take(&line, &request).await;
        assert_eq!(bond(&line), 1, "the first was over");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_only_on_what_was_kept_alive() {
    let line = line::<true>();
    let renewal = take(&line, &request(1, Mode::Exclusive)).await;
    line.steps.world().ends = true;
    let answers = renew(&line, std::slice::from_ref(&renewal)).await;
    assert!(
        matches!(answers[..], [Ok(Renewed::Renewed(_))]),
        "{answers:?}"
    );
    assert_eq!(bond(&line), 1, "it was moved");
}

/// Renews for a second more than the entry's bond serves, which moves it to another.
async fn extend(line: &Arc<Line<Fake<true>>>, lease: &Renewal) -> Result<Renewed, Failure> {
    let mut longer = lease.clone();
    longer.ttl = Ttl::clamped(lease.ttl.get() + Duration::from_secs(1));
    renew(line, &[longer]).await.remove(0)
}

/// Nobody keeps the other bond alive, so the move would undo the renewal or the repeated grant.
#[tokio::test(start_paused = true)]
async fn an_unanswered_move_cannot_arrive_after_a_later_renewal() {
    for is_attempt in [false, true] {
        let (line, request) = (line::<true>(), request(1, Mode::Exclusive));
        let lease = take(&line, &request).await;
        let entry = line.steps.world().entries[0].clone();
        // `read`, `bond` and `keep` succeed, `write` fails.
        line.steps.world().faults = 0b1000;
        extend(&line, &lease).await.unwrap_err();
        if is_attempt {
            take(&line, &request).await;
        } else {
            let answer = renew(&line, std::slice::from_ref(&lease)).await.remove(0);
            assert_eq!(answer.unwrap(), Renewed::Renewed(lease.ttl));
        }
        let other = Arc::clone(&line.steps.world().bonds[1]);
        let form = entry.form().unwrap();
        let late = line.steps.write(&entry, form, &other, None).await;
        assert_eq!(late.unwrap(), None, "{is_attempt}");
        // Later renewals write nothing again.
        let writes = line.steps.world().count;
        renew(&line, &[lease]).await.remove(0).unwrap();
        assert_eq!(line.steps.world().count, writes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_move_covers_a_renewal_that_overtook_it() {
    let line = line::<true>();
    let lease = take(&line, &request(1, Mode::Exclusive)).await;
    line.steps.world().read_latency = Duration::from_secs(10);
    let overtake = async {
        tokio::time::sleep(Duration::from_secs(9)).await;
        let (sent, leases) = (line.clock.now(), [lease.clone()]);
        renew(&line, &leases).await.remove(0).map(|_| sent)
    };
    let (moved, sent) = tokio::join!(extend(&line, &lease), overtake);
    assert!(matches!(moved, Ok(Renewed::Renewed(_))), "{moved:?}");
    assert_eq!(bond(&line), 1);
    assert!(line.steps.world().kept_since >= Some(sent.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_extension_does_not_reclaim_a_detached_lease() {
    let line = line::<true>();
    let lease = take(&line, &request(1, Mode::Exclusive)).await;
    line.steps.world().read_latency = Duration::from_secs(2);
    let cancelled = tokio::time::timeout(Duration::from_secs(1), extend(&line, &lease));
    cancelled.await.unwrap_err();
    super::detach(&line, &lease).await.unwrap();
    tokio::time::sleep(lease.ttl.get() * 2).await;
    assert!(has_entry(&line, &lease.owner), "its sender deleted it");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_attempt_with_a_longer_ttl_gets_a_longer_bond() {
    let (line, mut request) = (line::<true>(), request(1, Mode::Exclusive));
    request.ttl = Ttl::from_millis(2000).unwrap();
    take(&line, &request).await;
    request.ttl = Ttl::DEFAULT;
    take(&line, &request).await;
    assert_eq!(bond_ttl(&line), Ttl::DEFAULT.get());
}

#[tokio::test(start_paused = true)]
async fn a_move_during_a_min_hold_covers_a_longer_grant() {
    let (line, mut request) = (line::<true>(), request(1, Mode::Exclusive));
    let hold = Ttl::DEFAULT.get() * 4;
    request.min_hold = Some(hold);
    let lease = take(&line, &request).await;
    tokio::time::sleep(hold * 9 / 10).await;
    (request.ttl, request.min_hold) = (Ttl::clamped(hold), None);
    take(&line, &request).await;
    renew(&line, &[lease]).await.remove(0).unwrap();
    assert_eq!(bond_ttl(&line), hold);
}

#[tokio::test(start_paused = true)]
async fn no_grant_is_pushed_on_a_bond_that_is_too_short_for_the_last_attempt() {
    let line = line::<true>();
    *line.steps.world() = World {
        entries: vec![entry(1, Mode::Exclusive)],
        count: 1,
        ..World::default()
    };
    let mut request = request(2, Mode::Exclusive);
    let mut events = line.listeners.attach(&request.owner.client());
    for (seq, ttl) in [(0, Ttl::from_millis(2000).unwrap()), (1, Ttl::DEFAULT)] {
        (request.ttl, request.wait) = (ttl, Some(Wait::new(seq, None, ttl.get())));
        acquire(&line, &request).await.unwrap();
    }
    line.steps.world().entries.remove(0);
    let owner = request.owner;
    assert_eq!(events.recv().await, Some(Event::Again { owner }));
}

/// The store may show what hung on a session for a while after its end.
#[tokio::test(start_paused = true)]
async fn b24_nothing_of_a_session_that_is_over_is_renewed() {
    let line = line::<false>();
    let renewal = take(&line, &request(1, Mode::Exclusive)).await;
    line.steps.world().ends = true;
    let answers = renew(&line, std::slice::from_ref(&renewal)).await;
    assert!(matches!(answers[..], [Ok(Renewed::NotOurs)]), "{answers:?}");
    let answers = renew(&line, &[renewal]).await;
    assert!(matches!(answers[..], [Ok(Renewed::NotOurs)]), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn what_is_being_removed_is_not_renewed() {
    let line = line::<true>();
    let request = request(1, Mode::Exclusive);
    let renewal = take(&line, &request).await;
    let slot = line.claims.find(&request.name, &request.owner).unwrap();
    slot.state().is_ending = true;
    let answers = renew(&line, &[renewal]).await;
    assert!(matches!(answers[..], [Ok(Renewed::NotOurs)]), "{answers:?}");
}

/// Whoever joins has the fencing token from one that is still there, or from the next.
#[tokio::test(start_paused = true)]
async fn readers_that_hold_together_have_one_fencing_token() {
    let line = line::<true>();
    let first = take(&line, &request(1, Mode::Read)).await;
    let second = take(&line, &request(2, Mode::Read)).await;
    release(&line, &first.name, &first.owner, None)
        .await
        .unwrap();
    let third = take(&line, &request(3, Mode::Read)).await;
    assert_eq!([second.token, third.token], [first.token; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_joins_only_one_that_is_still_there() {
    let line = line::<true>();
    let first = take(&line, &request(1, Mode::Read)).await;
    line.steps.world().leaves = true;
    let second = take(&line, &request(2, Mode::Read)).await;
    assert!(second.token > first.token, "it begins a phase of its own");
}

#[tokio::test(start_paused = true)]
async fn a_deletion_is_reported_even_if_a_renewal_finds_it_first() {
    let line = line::<true>();
    let renewal = take(&line, &request(1, Mode::Exclusive)).await;
    let owner = renewal.owner.clone();
    let mut events = line.listeners.attach(&owner.client());
    line.steps.world().entries.clear();
    let answers = renew(&line, &[renewal]).await;
    assert!(matches!(answers[..], [Ok(Renewed::Missing)]), "{answers:?}");
    let event = tokio::time::timeout(Duration::from_secs(1), events.recv()).await;
    assert_eq!(event.unwrap(), Some(Event::Revoked { owner }));
}

#[tokio::test(start_paused = true)]
async fn a_silent_holder_s_entry_is_removed_and_the_next_is_told() {
    let line = line::<true>();
    let silent = take(&line, &request(1, Mode::Exclusive)).await;
    let next = owner(2);
    let mut events = line.listeners.attach(&next.client());
    let mut request = request(2, Mode::Exclusive);
    request.wait = Some(Wait::new(5, None, Ttl::DEFAULT.get() * 2));
    let attempt = acquire(&line, &request).await.unwrap();
    assert!(matches!(attempt, Attempt::Queued(_)), "{attempt:?}");
    let event = events.recv().await.unwrap();
    let Event::Granted {
        owner, token, seq, ..
    } = event
    else {
        panic!("{event:?}")
    };
    assert_eq!((owner, seq), (next, 5));
    assert!(token > silent.token);
}

/// Repeats `request` with a minimum hold, which the entry's lease must cover once it is granted.
async fn assert_min_hold_is_covered(line: &Arc<Line<Fake<true>>>, mut request: Request) {
    let hold = Ttl::DEFAULT.get() * 100;
    (request.wait, request.min_hold) = (None, Some(hold));
    take(line, &request).await;
    assert_eq!(bond_ttl(line), hold);
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_is_not_granted_on_a_waiter_s_lease() {
    let line = line::<true>();
    take(&line, &request(1, Mode::Exclusive)).await;
    let mut request = request(2, Mode::Exclusive);
    request.wait = Some(Wait::new(0, None, Ttl::DEFAULT.get()));
    acquire(&line, &request).await.unwrap();
    line.steps.world().entries.remove(0);
    assert_min_hold_is_covered(&line, request).await;
}

#[tokio::test(start_paused = true)]
async fn a_min_hold_is_not_granted_on_the_lease_of_an_unanswered_attempt() {
    let (line, request) = (line::<true>(), request(1, Mode::Exclusive));
    // `bond` and `keep` succeed, `enter` fails.
    line.steps.world().faults = 0b100;
    acquire(&line, &request).await.unwrap_err();
    assert_min_hold_is_covered(&line, request).await;
}

/// A transient failure would be retried for as long as the caller waits.
#[tokio::test(start_paused = true)]
async fn a_panic_in_a_call_fails_its_caller_and_no_later_one() {
    let (line, request) = (line::<true>(), request(1, Mode::Exclusive));
    line.steps.world().panics = "enter";
    let failure = acquire(&line, &request).await.unwrap_err();
    assert!(!failure.is_passing(), "{failure:?}");
    assert_eq!(failure.sent(), Sent::Maybe);
    line.steps.world().panics = "";
    take(&line, &request).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_watch_panicked_gets_the_lock_at_its_next_attempt() {
    let line = line::<false>();
    line.steps.world().panics = "watch";
    let first = take(&line, &request(1, Mode::Exclusive)).await;
    let mut request = request(2, Mode::Exclusive);
    request.wait = Some(Wait::new(0, None, Ttl::DEFAULT.get()));
    acquire(&line, &request).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    release(&line, &first.name, &first.owner, None)
        .await
        .unwrap();
    assert!(take(&line, &request).await.token > first.token);
}

/// Every call of one owner, up to the first failure.
async fn calls(line: &Arc<Line<Fake<true>>>, request: &Request) -> Result<(), Failure> {
    let (name, owner) = (&request.name, &request.owner);
    let first = acquire(line, request).await;
    if let Ok(Attempt::Busy(_)) | Err(Sent::No) = first.as_ref().map_err(Failure::sent) {
        assert!(!has_entry(line, owner), "nobody withdraws {first:?}");
    }
    first?;
    if let Attempt::Granted(it) = acquire(line, request).await? {
        let mut lease = Renewal::new(name.clone(), owner.clone(), request.mode, it.token, it.ttl);
        for _ in 0..2 {
            renew(line, std::slice::from_ref(&lease)).await.remove(0)?;
            lease.ttl = Ttl::clamped(it.ttl.get() * 2);
        }
        super::downgrade(line, &lease).await?;
    }
    let before = line.steps.world().entries.clone();
    let released = release(line, name, owner, request.min_hold).await;
    if released.as_ref().is_err_and(|it| it.sent() == Sent::No) {
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(line.steps.world().entries, before, "a retry reports a loss");
    }
    released?;
    super::force(line, name, owner.as_str()).await.map(drop)
}

fn has_entry(line: &Line<Fake<true>>, owner: &Owner) -> bool {
    line.steps.world().entries.iter().any(|it| it.is_of(owner))
}

/// On a real server, steps that share a connection usually fail together.
#[tokio::test(start_paused = true)]
async fn a_call_fails_if_any_of_its_steps_does_and_leaves_nothing() {
    let faults = (0..32).flat_map(|step| [0b1_u64, 0b111, 0b101].map(|it| it << step));
    for (faults, case) in faults.flat_map(|it| (0..24).map(move |case| (it, case))) {
        let rival = [None, Some(Mode::Read), Some(Mode::Exclusive)][case / 8];
        let (line, mut request) = (line(), request(2, rival.unwrap_or(Mode::Exclusive)));
        request.wait = (case & 1 > 0).then(|| Wait::new(0, None, Ttl::DEFAULT.get()));
        request.min_hold = (case & 2 > 0).then(|| Ttl::DEFAULT.get() * 3);
        *line.steps.world() = World {
            entries: Vec::from_iter(rival.map(|mode| entry(1, mode))),
            count: 1,
            faults,
            races: true,
            sent: (case & 4 > 0).then_some(Sent::No),
            ..World::default()
        };
        let outcome = Box::pin(calls(&line, &request)).await;
        let was_hit = line.steps.world().faults.count_ones() < faults.count_ones();
        assert_eq!(outcome.is_err(), was_hit, "{case}, {faults:b}");
        // A removal that fails is retried in the background.
        let _ = release(&line, &request.name, &request.owner, None).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let is_left = request.min_hold.is_none() && has_entry(&line, &request.owner);
        assert!(!is_left, "{case}, {faults:b}");
    }
}
