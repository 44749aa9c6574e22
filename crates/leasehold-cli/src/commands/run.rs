//! `leasehold run NAME -- CMD`

use leasehold::{LockRequest, Mode};

use super::under::Under;
use crate::{
    child::Ready,
    cli::{Global, Run},
    exit::{Exit, Problem},
    output::Talk,
    signals::Signals,
    time::CLOCK,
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
        schedule: args.schedule,
    };
    under.check()?;
    let ready = Ready::start(&args.holding.command)?;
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
