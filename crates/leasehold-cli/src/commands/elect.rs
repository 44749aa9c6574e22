//! `leasehold elect NAME -- CMD`

use std::time::Duration;

use leasehold::LockRequest;

use super::under::{LockedCommand, Work};
use crate::{
    child::Ready,
    cli::{Elect, Global},
    exit::{Exit, Problem},
    output::{Level, Reporter, word},
    signals::Signals,
    store,
    time::CLOCK,
    wait::{self, Ended},
};

/// How long not to stand after the lead ended: a command that fails at once must not be started
/// over and over, and others get their turn.
const PACE: Duration = Duration::from_secs(1);

/// Runs a command while leading.
///
/// # Errors
///
/// The command was not run.
pub(crate) async fn run(
    args: &Elect,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let mut signals = Signals::for_command()?;
    let names = [args.name.clone()];
    let command = LockedCommand {
        names: &names,
        is_any: false,
        holding: &args.holding,
        global,
        reporter,
        begun: CLOCK.now(),
        job: None,
    };
    command.check()?;
    store::require_named(global, "an election")?;
    let mut ready = Ready::start(&args.holding.command())?;
    let client = Box::pin(command.connect(&mut signals)).await?;
    let mut request = LockRequest::new(&names);
    request.leader_value = Some(args.value.clone());
    loop {
        let outcome = command
            .run(&client, &request, Work::Command(ready), &mut signals)
            .await?;
        // A command that cannot be executed will not be the next time either.
        let in_vain = [Exit::NOT_EXECUTABLE, Exit::NOT_FOUND].contains(&outcome.exit);
        if !args.again || outcome.told_to_end || in_vain {
            return Ok(outcome.exit);
        }
        let exit = outcome.exit.get();
        let name = word(&args.name);
        let text = format!("the command exited with {exit}: campaigning for {name} again");
        reporter.say(Level::Note, text);
        let clock = CLOCK;
        let pause = clock.sleep_until(clock.now().after(PACE));
        if let Ended::Signal(signal) = wait::unless_signalled(&mut signals, pause).await {
            return Err(wait::stopped(signal));
        }
        ready = Ready::start(&args.holding.command())?;
    }
}
