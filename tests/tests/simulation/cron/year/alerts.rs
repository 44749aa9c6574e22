//! Checks that the record reports each missed occurrence, and no other.

use std::time::{Duration, SystemTime};

use super::{DAY, Outcome, Round, Run, SECOND, span};

/// Checks the last of `rounds`, with all `runs` near it.
pub(super) fn check(rounds: &[Round], runs: &[Run], is_register: bool) -> Result<(), &'static str> {
    let Some((round, earlier)) = rounds.split_last() else {
        return Ok(());
    };
    for (at, record) in &round.readings {
        let Some(record) = record else { continue };
        if !record.conflicting_schedules.is_empty() {
            return Err("one schedule is reported as two");
        }
        let Some(miss) = record.last_miss else {
            continue;
        };
        if runs.iter().any(|it| it.occurrence.at == miss.last) {
            return Err("a run is reported as missed");
        }
        let limit = |it: &Run| match is_register {
            true => SECOND * 915 + lost_age(rounds, it.from, *at),
            false => SECOND * 915,
        };
        let is_fresh = |it: &Run| it.alert.is_some() && span(it.from, *at) < limit(it);
        // A job of every minute has more runs in that time than are near.
        let is_all = runs.iter().any(|it| span(it.from, *at) > limit(it));
        if record.has_missed() && is_all && !runs.iter().any(is_fresh) {
            return Err("an old miss still fails the check");
        }
    }
    let Some(run) = round.runs().min_by_key(|it| it.from) else {
        return Ok(());
    };
    let gap = earlier.iter().rev().take_while(|it| it.runs().count() == 0);
    let gap: Vec<_> = gap.collect();
    let previous = earlier.iter().rev().find_map(|it| it.runs().last());
    let reported = run
        .alert
        .filter(|it| previous.is_none_or(|run| it.last > run.occurrence.at));
    let count = reported.map_or(0, |it| it.count as usize);
    // The marker of a call that died passes for a run while it lasts, and a record for a week.
    let has_died = |it: &&&Round| it.calls.iter().any(|it| it.1 == Outcome::Died);
    let unsure = gap.iter().take(2).filter(has_died).count();
    // On a register, it lasts until later calls have seen it expire twice, or for six hours.
    let lingers = |it: &&&Round| is_register && span(it.occurrence.next, run.from) < DAY / 4;
    let lingering = gap.iter().skip(2).filter(has_died).filter(lingers).count();
    match previous {
        None if count > 0 => Err("a first run reports a miss"),
        _ if count > gap.len() => Err("a miss is invented"),
        Some(previous)
            if span(previous.from, run.from) < DAY * 7
                && count + unsure + lingering < gap.len() =>
        {
            Err("a miss is not reported")
        }
        _ if unsure == 0 && reported.is_some_and(|it| it.last != gap[0].occurrence.at) => {
            Err("the last miss has the wrong time")
        }
        _ => Ok(()),
    }
}

/// A register ages its entries only as far as the writers' clocks agree with its own. So each
/// writer between `from` and `to` can take from their age as much as its clock is behind.
fn lost_age(rounds: &[Round], from: SystemTime, to: SystemTime) -> Duration {
    let since = rounds.iter().rev();
    let since = since.take_while(|it| it.occurrence.next + it.occurrence.skew > from);
    let calls = since.flat_map(|it| &it.calls);
    let writers = calls.filter(|(call, outcome)| match outcome {
        Outcome::Ran { from: start, .. } => from < *start && *start < to,
        Outcome::Died => (from..to).contains(&(call.at + call.behind)),
        Outcome::Skipped | Outcome::Blocked => false,
    });
    writers.map(|(call, _)| call.behind).sum()
}
