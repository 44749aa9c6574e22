//! `leasehold run NAME -- CMD`

use leasehold::{LockRequest, Mode, StoreAccess};

use super::{periodic::Timetable, under::Under};
use crate::{
    child::Ready,
    cli::{Global, Run},
    exit::{Exit, Problem, Scheme},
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
    run_with(args, global, talk, Signals::for_command()?).await
}

pub(super) async fn run_with(
    args: &Run,
    global: &Global,
    talk: &Talk,
    mut signals: Signals,
) -> Result<Exit, Problem> {
    let mut names = vec![args.name.clone()];
    names.extend(args.also.iter().cloned());
    let under = Under {
        names: &names,
        holding: &args.holding,
        global,
        talk,
        begun: CLOCK.now(),
        timetable: Timetable::of(args)?,
    };
    under.check()?;
    let timetable = under.timetable.as_ref();
    let skip = timetable.and_then(|it| it.past_deadline(&args.name));
    let ready = match (Ready::start(&args.holding.command()), timetable) {
        (Err(problem), Some(timetable)) if skip.is_none() => {
            let record = timetable.record_failure(&args.name, &problem, global, talk);
            wait::unless_signalled(&mut signals, Box::pin(record)).await;
            return Err(problem);
        }
        (ready, _) => ready?,
    };
    let client = match skip.zip(timetable.map(Timetable::store_access)) {
        // Most calls of a job that is called every minute end here, without the store.
        Some((skip, StoreAccess::Unneeded)) => return Ok(under.busy(skip)?.exit),
        Some((skip, StoreAccess::Optional)) => match Box::pin(under.connect(&mut signals)).await {
            Err(problem) if !matches!(problem.exit(Scheme::Run), Exit::Signal(_)) => {
                return Ok(under.busy(skip)?.exit);
            }
            client => client?,
        },
        _ => Box::pin(under.connect(&mut signals)).await?,
    };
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
