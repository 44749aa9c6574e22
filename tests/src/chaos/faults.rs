//! Random faults of actors and of the network.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold_testkit::{proxy::Proxy, sim::dice::Dice};

use super::{Actors, LIMIT, MIN_GRANTS, now};

/// One kind of fault.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_enums)] // written by tests
pub enum Fault {
    /// An actor is killed and replaced.
    Kill,
    /// An actor is paused, briefly or for about a TTL.
    Pause,
    /// This is done to every proxy.
    Network(fn(&Proxy)),
    /// One server is unreachable.
    Partition,
    /// Messages are up to 200 ms late.
    Delay,
    /// A fault that the test injects itself.
    Server,
}

/// A schedule of random faults, one at a time.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Chaos<'a> {
    /// The faults, which are equally likely.
    pub faults: &'a [Fault],
    /// The proxies between the actors and the servers.
    pub proxies: &'a [Proxy],
    /// For how long faults are injected.
    pub span: Duration,
    /// How long the store keeps the lock of a silent holder. Faults are scaled to it.
    pub ttl_ms: u64,
    /// Half-open connections are reset after each network fault, not only at the end.
    pub resets: bool,
}

impl Chaos<'_> {
    /// Injects the faults, and calls `during` with each before the network recovers. Returns when
    /// each network fault began and ended.
    pub fn run(self, actors: &mut Actors, mut during: impl FnMut(Fault)) -> Vec<(u64, u64)> {
        let (dice, ttl, proxies) = (actors.dice.split(), self.ttl_ms, self.proxies);
        let (begun, mut outages) = (Instant::now(), Vec::new());
        // A history without grants under faults would prove nothing.
        while begun.elapsed() < self.span || actors.grants() < MIN_GRANTS {
            assert!(begun.elapsed() < self.span + LIMIT * 2, "too few grants");
            sleep(dice.millis(ttl * 3 / 10));
            let (fault, from) = (dice.pick(self.faults), now());
            match fault {
                Fault::Kill => actors.kill_one(),
                Fault::Pause if dice.chance(400) => actors.pause_one(dice.millis(ttl * 8 / 10)),
                Fault::Pause => {
                    actors.pause_one(Duration::from_millis(ttl) + dice.millis(ttl * 7 / 10))
                }
                Fault::Network(inject) => proxies.iter().for_each(inject),
                Fault::Partition => dice.pick(&Vec::from_iter(proxies)).black_hole(),
                Fault::Delay => proxies.iter().for_each(|it| it.delay(dice.millis(200))),
                Fault::Server => {}
            }
            during(fault);
            if !matches!(fault, Fault::Kill | Fault::Pause) {
                sleep(dice.millis(ttl / 2));
                proxies.iter().for_each(Proxy::recover);
                if self.resets {
                    proxies.iter().for_each(Proxy::cut);
                }
                outages.push((from, now()));
            }
        }
        proxies.iter().for_each(Proxy::cut);
        outages
    }
}

/// How long faults usually go on: a few seconds, and a minute with `LEASEHOLD_DEEP`.
#[must_use]
pub fn span() -> Duration {
    Duration::from_secs(if crate::is_deep() { 60 } else { 6 })
}

/// Seeded by `LEASEHOLD_SEED`, or by the time.
#[must_use]
#[allow(clippy::print_stderr)] // a failed test shows its seed
pub fn dice() -> Dice {
    let seed = std::env::var("LEASEHOLD_SEED");
    let seed = seed.map_or_else(|_| now(), |seed| seed.parse().expect("a number"));
    eprintln!("LEASEHOLD_SEED={seed}");
    Dice::new(seed)
}
