//! `leasehold hold NAME`

use leasehold::ErrorKind;

use super::{periodic::Timetable, run::run_work};
use crate::{
    caller::Caller,
    child::{Remote, events},
    cli::{Global, Run},
    exit::{Exit, Problem, Scheme},
    output::Talk,
    signals::Signals,
};

/// Holds a lock for the program that has started this process.
///
/// # Errors
///
/// The lock was not acquired.
pub(crate) async fn run(mut args: Run, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let held = async {
        args.holding.for_caller(Caller::find().program)?;
        if args.schedule.allow_overlap {
            let message = "hold takes no --allow-overlap, because it would hold nothing";
            return Err(Problem::usage(message).hint("to run a command, use leasehold run"));
        }
        let mut signals = Signals::for_command()?;
        let mut remote = Remote::start(talk)?;
        let outcome = run_work(&args, Some(&mut remote), global, talk, &mut signals).await?;
        let event = match (remote.was_granted(), Timetable::of(&args)?) {
            _ if outcome.lost => "lost",
            (true, _) => "released",
            (false, Some(_)) => "skipped",
            (false, None) => "busy",
        };
        Ok::<_, Problem>((event, outcome.exit))
    };
    let held = Box::pin(held).await;
    match &held {
        Ok((event, exit)) => events::last(event, *exit, None),
        Err(problem) => {
            let exit = problem.exit(Scheme::Run);
            let event = match (exit, problem.kind()) {
                (Exit::Signal(_), _) => "cancelled",
                (_, ErrorKind::Busy) => "busy",
                (_, ErrorKind::Unavailable | ErrorKind::Ambiguous) => "unavailable",
                _ => "error",
            };
            events::last(event, exit, Some(&problem.message));
        }
    }
    held.map(|(_, exit)| exit)
}
