//! `leasehold schedule EXPR --timezone ZONE`

use std::time::SystemTime;

use leasehold::{Occurrence, Ttl};
use serde_json::{Map, json};

use super::{show::millis, table::table};
use crate::{
    cli::{Global, Preview},
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Reporter},
    time::{self, Wall},
};

/// Prints a schedule's next occurrences. It needs no store.
///
/// # Errors
///
/// The schedule is invalid.
pub(crate) fn run(args: &Preview, global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let cron = args.cron()?;
    if let Some(advice) = cron.advice() {
        reporter.say(Level::Warning, advice);
    }
    let mut all = vec![cron.next_after(args.after.unwrap_or_else(time::now))?];
    while all.len() < args.count as usize
        && let Some(Ok(next)) = all.last().map(|it| cron.next_after(it.at))
    {
        all.push(next);
    }
    let after = |it: &Occurrence, time: SystemTime| time.duration_since(it.at).unwrap_or_default();
    if all.iter().any(|it| after(it, it.next) >= Ttl::MAX_HOLD) {
        reporter.say(
            Level::Warning,
            "the schedule pauses for 366 days or more, so a job's record expires before it is overdue",
        );
    }
    let utc = |time: SystemTime| Wall::from(time).to_seconds();
    if global.json {
        let object = |it: &Occurrence| {
            json!({
                "at": utc(it.at),
                "local": cron.local_time(it.at),
                "deadline": utc(it.deadline),
                "skew_ms": millis(it.skew),
            })
        };
        let occurrences = all.iter().map(object).collect();
        output::json(Map::from_iter([("occurrences".into(), occurrences)]))?;
    } else {
        let row = |it: &Occurrence| {
            let [deadline, skew] = [after(it, it.deadline), it.skew].map(duration::show);
            [cron.local_time(it.at), utc(it.at), deadline, skew]
        };
        let rows: Vec<_> = all.iter().map(row).collect();
        let head = ["OCCURRENCE", "UTC", "DEADLINE", "TOLERATED SKEW"];
        output::data(&table("", head, &rows))?;
    }
    Ok(Exit::YES)
}
