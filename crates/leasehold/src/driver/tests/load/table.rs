//! Measures every case on many seeds, so that a change to the overload control can be judged.

use std::{env, fmt};

use super::{
    SECOND,
    case::{Case, Run},
    cases,
};

const SEEDS: u64 = 20;

/// The figures of one run, or their medians.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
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
    pub(super) fn measure(case: &Case, seed: u64) -> Self {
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

    pub(super) fn summarise(rows: &[Self]) -> Self {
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

    /// The row of `case` in `medians.md`.
    fn recorded(case: &Case) -> Option<Self> {
        let start = format!("| {} |", case.name);
        let mut lines = include_str!("medians.md").lines();
        let cells = lines.find_map(|it| it.strip_prefix(&start))?.split('|');
        let mut figures = cells.filter_map(|it| it.trim().parse().ok());
        Some(Self {
            grants: figures.next()?,
            gap: figures.next()?,
            normal: figures.next()?,
            drained: figures.next()?,
            share: figures.next()?,
            lost: figures.next()?,
        })
    }

    fn is_worse_than(&self, before: &Self) -> bool {
        self.grants < before.grants * 0.95
            || self.share < before.share * 0.95
            || self.gap > before.gap + 2.0
            || self.normal > before.normal + 2.0
            || self.drained > before.drained + 2.0
    }
}

impl fmt::Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.1} | {:.1} | ", self.grants, self.gap)?;
        write!(out, "{:.1} | {:.1} | ", self.normal, self.drained)?;
        write!(out, "{:.0} | {:.0}", self.share, self.lost)
    }
}

/// Prints the rows of `medians.md`. `LEASEHOLD_CASES` selects the cases whose names contain it.
#[test]
#[ignore = "soak"]
fn no_case_is_worse_than_its_recorded_medians() {
    let filter = env::var("LEASEHOLD_CASES").unwrap_or_default();
    let (mut worse, mut more_lost) = (Vec::new(), 0.0);
    for case in cases::all().iter().filter(|it| it.name.contains(&filter)) {
        let rows = Vec::from_iter((0..SEEDS).map(|seed| Row::measure(case, seed)));
        let (row, before) = (Row::summarise(&rows), Row::recorded(case));
        eprintln!("| {} | {row} |", case.name);
        more_lost += before.map_or(0.0, |it| row.lost - it.lost);
        if before.is_none_or(|it| row.is_worse_than(&it)) {
            worse.push(case.name.clone());
        }
    }
    assert!(worse.is_empty(), "worse, or not recorded: {worse:?}");
    assert!(more_lost <= 0.0, "{more_lost} more locks were lost");
}
