//! What one call costs, and how much more than expected that grows.

use std::{
    array, fmt, ptr,
    time::{Duration, Instant},
};

use anyhow::Result;
use leasehold_testkit::deployments::Kind;

use super::{
    scenes::{Crowd, Growth, Scene},
    store::Store,
    worker::{Interface, Worker},
};
use crate::{figures::rounded, os};

pub(super) const HEADER: &str = "| Call | Size | Expected | Store | Interface | Requests | KB \
    | Client's CPU, ms | Store's CPU, ms | Peak memory, MiB | Excess |\n\
    |---|---|---|---|---|--:|--:|--:|--:|--:|--:|";

/// A round ends after so many calls, or with the first that ends after [`ROUND`].
const CALLS: u32 = 20;
const ROUND: Duration = Duration::from_millis(25);

/// No further round begins after so long.
const SPAN: Duration = Duration::from_secs(1);

/// The figures of [`HEADER`], in its order and units.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost([f64; 5]);

impl Cost {
    /// Each figure's lowest value in the `rounds`, because noise only adds, and the peak memory.
    pub(super) fn measure(mut worker: Worker, store: &Store, rounds: usize) -> Result<Self> {
        // The first round connects, loads scripts and prepares statements.
        Self::of_round(&mut worker, store)?;
        let (began, mut lowest) = (Instant::now(), [f64::INFINITY; 4]);
        for _ in (0..rounds).take_while(|it| *it == 0 || began.elapsed() < SPAN) {
            let round = Self::of_round(&mut worker, store)?;
            lowest = array::from_fn(|at| lowest[at].min(round[at]));
        }
        let [requests, bytes, client, servers] = lowest;
        let memory = worker.peak_memory()? as f64 / 1024.0;
        Ok(Self([requests, bytes, client, servers, memory]))
    }

    fn of_round(worker: &mut Worker, store: &Store) -> Result<[f64; 4]> {
        let servers = store.processes(worker.id()).into_iter();
        let servers = Vec::from_iter(servers.map(|it| (it, os::cpu_time(it))));
        let (requests, bytes, client) = (store.requests(), store.bytes(), worker.cpu_time()?);
        let (began, mut calls) = (Instant::now(), 0);
        while calls == 0 || calls < CALLS && began.elapsed() < ROUND {
            worker.call()?;
            calls += 1;
        }
        let client = worker.cpu_time()?.saturating_sub(client);
        let used = |(id, before): (_, Result<_>)| os::cpu_time(id).ok()?.checked_sub(before.ok()?);
        let servers: Duration = servers.into_iter().filter_map(used).sum();
        let calls = f64::from(calls);
        Ok([
            (store.requests() - requests) as f64 / calls,
            (store.bytes() - bytes) as f64 / 1e3 / calls,
            client.as_secs_f64() * 1e3 / calls,
            servers.as_secs_f64() * 1e3 / calls,
        ])
    }
}

/// One scene on one store and through one interface, at the usual and the large size.
pub(super) struct Row {
    pub(super) scene: &'static Scene,
    pub(super) crowd: &'static Crowd,
    pub(super) store: Kind,
    pub(super) interface: Interface,
    pub(super) sizes: [usize; 2],
    pub(super) costs: [Cost; 2],
}

impl Row {
    pub(super) fn is_of_scene(&self, other: &Self) -> bool {
        ptr::eq(self.crowd, other.crowd) && self.scene.call == other.scene.call
    }

    pub(super) fn excess(&self) -> f64 {
        excess(self.scene.growth, self.sizes, self.costs)
    }
}

/// The growth of the figure that grew most, divided by the expected growth.
fn excess(growth: Growth, sizes: [usize; 2], [usual, large]: [Cost; 2]) -> f64 {
    let expected = growth.at(sizes[1]) as f64 / growth.at(sizes[0]) as f64;
    let pairs = usual.0.into_iter().zip(large.0);
    let ratios = pairs.filter(|it| it.0 > 0.0).map(|it| it.1 / it.0);
    ratios.fold(0.0, f64::max) / expected
}

/// As Markdown.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (call, counts, [usual, large]) = (self.scene.call, self.crowd.counts, self.sizes);
        let growth = match self.scene.growth {
            Growth::Flat => "flat",
            Growth::Linear => "linear",
        };
        write!(f, "| {call} | {usual} → {large} {counts} | {growth} ")?;
        write!(f, "| {} | {} ", self.store.name(), self.interface.name())?;
        for (usual, large) in self.costs[0].0.into_iter().zip(self.costs[1].0) {
            match usual + large > 0.0 {
                true => write!(f, "| {} → {} ", rounded(usual), rounded(large))?,
                false => write!(f, "| ")?,
            }
        }
        write!(f, "| {} |", rounded(self.excess()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_excess_is_that_of_the_worst_figure_over_the_expected_growth() {
        let usual = Cost([2.0, 1.0, 1.0, 0.0, 8.0]);
        let large = Cost([2.0, 10.0, 30.0, 0.0, 9.0]);
        let of = |growth| rounded(excess(growth, [100, 1000], [usual, large]));
        assert_eq!([Growth::Flat, Growth::Linear].map(of), ["30", "3.0"]);
    }
}
