//! `leasehold run NAME -- CMD`

use leasehold::{LockRequest, Mode};

use super::{periodic::Timetable, under::Under};
use crate::{
    child::Ready,
    cli::{Global, Run},
    env,
    exit::{Exit, Problem},
    output::Talk,
    signals::Signals,
    time::CLOCK,
    wait,
};

/// Runs a command while holding a lock.
///
/// # Errors
///
/// The command was not run.
pub(crate) async fn run(args: &Run, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let mut signals = Signals::for_command()?;
    let mut names = vec![args.name.clone()];
    names.extend(args.also.iter().cloned());
    let under = Under {
        names: &names,
        holding: &args.holding,
        global,
        talk,
        begun: CLOCK.now(),
        timetable: Timetable::of(&args.schedule)?,
    };
    under.check()?;
    let timetable = under.timetable.as_ref();
    let skip = timetable.and_then(|it| it.past_deadline(&args.name));
    let ready = match (Ready::start(&args.holding.command), timetable) {
        (Err(problem), Some(timetable)) if skip.is_none() => {
            let record = timetable.record_failure(&args.name, &problem, global, talk);
            wait::unless_signalled(&mut signals, Box::pin(record)).await;
            return Err(problem);
        }
        (ready, _) => ready?,
    };
    // Most calls of a job that is called every minute end here, without the store.
    if let Some(skip) = skip.filter(|_| env::held().is_empty()) {
        return Ok(under.busy(skip)?.exit);
    }
    let client = Box::pin(under.connect(&mut signals)).await?;
    let mut request = LockRequest::new(&names);
    request.min_hold = args.at_least;
    request.mode = match args.permits {
        Some(limit) => Mode::Permit { limit, weight: 1 },
        None if args.shared => Mode::Read,
        None => Mode::Exclusive,
    };
    let outcome = under.run(&client, &request, ready, &mut signals).await?;
    Ok(outcome.exit)
}
