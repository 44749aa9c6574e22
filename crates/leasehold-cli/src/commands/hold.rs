//! `leasehold hold NAME`

use leasehold::ErrorKind;

use super::{periodic::Job, run::run_work};
use crate::{
    caller::Caller,
    child::{Remote, events},
    cli::{Global, Hold},
    exit::{Exit, Problem, Scheme},
    output::Reporter,
    signals::Signals,
    store,
};

/// Holds a lock for the program that has started this process.
///
/// # Errors
///
/// The lock was not acquired.
pub(crate) async fn run(args: Hold, global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let held = Box::pin(hold(args, global, reporter)).await;
    held.inspect_err(report_problem)
}

/// Prints the last event of a call that has not acquired the lock.
pub(crate) fn report_problem(problem: &Problem) {
    let exit = problem.exit(Scheme::Run);
    let event = match (exit, problem.kind()) {
        (Exit::Signal(_), _) => "cancelled",
        (_, kind) if kind.is_busy() => "busy",
        (_, ErrorKind::Unavailable | ErrorKind::Ambiguous) => "unavailable",
        _ => "error",
    };
    events::last(event, exit, None, Some(problem));
}

async fn hold(args: Hold, global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let Hold {
        mut run,
        require_url,
    } = args;
    run.holding.for_caller(Caller::parent())?;
    if run.schedule.allow_overlap {
        let message = "hold takes no --allow-overlap, because it would hold nothing";
        return Err(Problem::usage(message).hint("to run a command, use leasehold run"));
    }
    let url = store::named(global)?;
    if require_url && url.is_none() {
        let hint = "set LEASEHOLD_URL or pass --url; PHP-FPM clears the environment, so add \
                    env[LEASEHOLD_URL] to its pool";
        return Err(Problem::usage("no store is configured").hint(hint));
    }
    let address = store::address(url.as_deref().unwrap_or(store::DEFAULT));
    let mut signals = Signals::for_command()?;
    let mut remote = Remote::start(address, reporter)?;
    let outcome = run_work(&run, Some(&mut remote), global, reporter, &mut signals).await?;
    let event = match (remote.was_granted(), Job::of(&run, reporter)?) {
        _ if outcome.lost => "lost",
        (true, _) => "released",
        (false, Some(_)) => "skipped",
        (false, None) => "busy",
    };
    Ok(remote.finish(event, outcome))
}
