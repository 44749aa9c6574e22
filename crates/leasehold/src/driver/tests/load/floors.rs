//! Compares the cases with their floors, which `floors.md` has.

use std::{env, fmt};

use super::{
    SECOND,
    case::{Case, Run},
    cases,
};

const SEEDS: u64 = 20;

/// Of the long locks in all cases and seeds.
const MOST_LOST: f64 = 600.0;

/// The figures of one run, or their medians.
#[derive(Clone, Copy, Debug)]
struct Row {
    grants: f64,
    /// The longest time without a grant, in seconds.
    gap: f64,
    /// The seconds from the last change to the last call that failed or was delayed.
    normal: f64,
    /// The seconds from the last change until its releases and withdrawals are confirmed.
    drained: f64,
    /// The grants of the client that got the fewest, in percent of an equal share.
    share: f64,
    /// The long locks that were lost. Over several seeds, this is the sum.
    lost: f64,
}

impl Row {
    fn measure(case: &Case, seed: u64) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async { Self::of(case, &case.run(seed).await) })
    }

    fn of(case: &Case, run: &Run) -> Self {
        let Run { service, calls, .. } = run;
        let usual = service.store.state().slowest_acquire() + SECOND / 2;
        let normal = calls.normal_after(usual).saturating_sub(case.settled_at());
        Self {
            grants: calls.granted().count() as f64,
            gap: calls.longest_gap(case.duration()).as_secs_f64(),
            normal: normal.as_secs_f64(),
            drained: run.drained_after.as_secs_f64(),
            share: 100.0 * calls.smallest_share(case.clients),
            lost: service.lost() as f64,
        }
    }

    fn summarise(rows: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| {
            let mut figures = Vec::from_iter(rows.iter().map(figure));
            figures.sort_by(f64::total_cmp);
            f64::midpoint(figures[(rows.len() - 1) / 2], figures[rows.len() / 2])
        };
        Self {
            grants: median(|it| it.grants),
            gap: median(|it| it.gap),
            normal: median(|it| it.normal),
            drained: median(|it| it.drained),
            share: median(|it| it.share),
            lost: rows.iter().map(|it| it.lost).sum(),
        }
    }

    fn reaches(&self, floor: &Floor) -> bool {
        self.grants >= floor.grants
            && self.share >= floor.share
            && self.normal <= floor.normal
            && (floor.may_lose || self.lost == 0.0)
    }
}

/// A row of `floors.md`.
struct Floor {
    grants: f64,
    share: f64,
    normal: f64,
    may_lose: bool,
}

impl Floor {
    fn of(case: &Case) -> Self {
        let start = format!("| {} |", case.name);
        let mut lines = include_str!("floors.md").lines();
        let row = lines.find_map(|it| it.strip_prefix(&start));
        let cells = Vec::from_iter(row.expect(&case.name).split('|').map(str::trim));
        Self {
            grants: cells[0].parse().unwrap(),
            share: cells[1].parse().unwrap_or(0.0),
            normal: cells[2].parse().unwrap_or(f64::MAX),
            may_lose: cells[3] == "yes",
        }
    }
}

/// Runs `case` on one seed, which must reach the floor too.
pub(super) async fn run(case: &Case, seed: u64) -> Run {
    let run = case.run(seed).await;
    let row = Row::of(case, &run);
    eprintln!("| {} | {row} |", case.name);
    assert!(row.reaches(&Floor::of(case)), "{}: {row:?}", case.name);
    run
}

impl fmt::Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.1} | {:.1} | ", self.grants, self.gap)?;
        write!(out, "{:.1} | {:.1} | ", self.normal, self.drained)?;
        write!(out, "{:.0} | {:.0}", self.share, self.lost)
    }
}

/// `LEASEHOLD_CASES` selects the cases whose names contain it.
#[test]
#[ignore = "soak"]
fn every_case_reaches_its_floor() {
    let filter = env::var("LEASEHOLD_CASES").unwrap_or_default();
    let (mut below, mut lost) = (Vec::new(), 0.0);
    eprintln!("| Case | Grants | Gap | Normal | Drained | Share | Lost |");
    for case in cases::all().iter().filter(|it| it.name.contains(&filter)) {
        let rows = Vec::from_iter((0..SEEDS).map(|seed| Row::measure(case, seed)));
        let row = Row::summarise(&rows);
        eprintln!("| {} | {row} |", case.name);
        lost += row.lost;
        if !row.reaches(&Floor::of(case)) {
            below.push(case.name.clone());
        }
    }
    assert!(below.is_empty(), "below their floors: {below:?}");
    assert!(lost <= MOST_LOST, "{lost} locks were lost");
}
