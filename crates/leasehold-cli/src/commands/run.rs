//! `leasehold run NAME -- CMD`

use leasehold::{LockRequest, Mode, StoreAccess};

use super::{
    periodic::Timetable,
    under::{Under, Work},
};
use crate::{
    child::{Outcome, Ready, Remote},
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
    let mut signals = Signals::for_command()?;
    let outcome = Box::pin(run_work(args, None, global, talk, &mut signals)).await?;
    Ok(outcome.exit)
}

/// [`run`], with the work of a `remote` program in place of the command if there is one.
pub(super) async fn run_work(
    args: &Run,
    remote: Option<&mut Remote>,
    global: &Global,
    talk: &Talk,
    signals: &mut Signals,
) -> Result<Outcome, Problem> {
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
    let work = match remote {
        Some(remote) => Ok(Work::Remote(remote)),
        None => Ready::start(&args.holding.command()).map(Work::Command),
    };
    let work = match (work, timetable) {
        (Err(problem), Some(timetable)) if skip.is_none() => {
            let record = timetable.record_failure(&args.name, &problem, global, talk);
            wait::unless_signalled(signals, Box::pin(record)).await;
            return Err(problem);
        }
        (work, _) => work?,
    };
    let client = match skip.zip(timetable.map(Timetable::store_access)) {
        // Most calls of a job that is called every minute end here, without the store.
        Some((skip, StoreAccess::Unneeded)) => return under.busy(skip),
        Some((skip, StoreAccess::Optional)) => match Box::pin(under.connect(signals)).await {
            Err(problem) if !matches!(problem.exit(Scheme::Run), Exit::Signal(_)) => {
                return under.busy(skip);
            }
            client => client?,
        },
        _ => Box::pin(under.connect(signals)).await?,
    };
    let mut request = LockRequest::new(&names);
    request.min_hold = args.at_least;
    request.mode = match args.permits {
        Some(limit) => Mode::Permit { limit, weight: 1 },
        None if args.shared => Mode::Read,
        None => Mode::Exclusive,
    };
    under.run(&client, &request, work, signals).await
}
