//! `leasehold run NAME -- CMD`

use std::slice;

use leasehold::{LockRequest, Mode, StoreAccess};

use super::{
    periodic::Job,
    under::{LockedCommand, Work},
};
use crate::{
    child::{Outcome, Ready, Remote},
    cli::{Global, Run},
    exit::{Exit, Problem, Scheme},
    output::Reporter,
    signals::Signals,
    store,
    time::CLOCK,
    wait,
};

/// Runs a command while holding a lock.
///
/// # Errors
///
/// The command was not run.
pub(crate) async fn run(args: &Run, global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let mut signals = Signals::for_command()?;
    let outcome = Box::pin(run_work(args, None, global, reporter, &mut signals)).await?;
    Ok(outcome.exit)
}

/// [`run`], with the work of a `remote` program in place of the command if there is one.
pub(super) async fn run_work(
    args: &Run,
    remote: Option<&mut Remote>,
    global: &Global,
    reporter: &Reporter,
    signals: &mut Signals,
) -> Result<Outcome, Problem> {
    let names = [slice::from_ref(&args.name), &args.also, &args.or].concat();
    let request = request(args, &names);
    request.validate()?;
    let command = LockedCommand {
        names: &names,
        is_any: !args.or.is_empty(),
        holding: &args.holding,
        global,
        reporter,
        begun: CLOCK.now(),
        job: Job::of(args, reporter)?,
    };
    command.check()?;
    let job = command.job.as_ref();
    if let Some(job) = job {
        store::require_named(global, "a scheduled job")?;
        job.warn_of_pipeline(&args.holding.command());
    }
    let skip = job.and_then(Job::past_deadline);
    let work = match remote {
        Some(remote) => Ok(Work::Remote(remote)),
        None => Ready::start(&args.holding.command()).map(Work::Command),
    };
    let work = match (work, job) {
        (Err(problem), Some(job)) if skip.is_none() => {
            let record = job.record_failure(&problem, global);
            wait::unless_signalled(signals, Box::pin(record)).await;
            return Err(problem);
        }
        (work, _) => work?,
    };
    let client = match skip.zip(job.map(Job::store_access)) {
        // Most calls of a job that is called every minute end here, without the store.
        Some((skip, StoreAccess::Unneeded)) => return command.conflict(skip),
        Some((skip, StoreAccess::Optional)) => match Box::pin(command.connect(signals)).await {
            Err(problem) if !matches!(problem.exit(Scheme::Run), Exit::Signal(_)) => {
                return command.conflict(skip);
            }
            client => client?,
        },
        _ => Box::pin(command.connect(signals)).await?,
    };
    command.run(&client, &request, work, signals).await
}

fn request(args: &Run, names: &[String]) -> LockRequest {
    let mut request = match args.or.is_empty() {
        true => LockRequest::new(names),
        false => LockRequest::any(names),
    };
    let weight = args.weight.unwrap_or(1);
    request.min_hold = args.at_least;
    request.mode = match args.permits {
        Some(limit) => Mode::Permit { limit, weight },
        None if args.shared => Mode::Read,
        None => Mode::Exclusive,
    };
    request
}
