//! One file for each command.

use crate::{
    cli::{Command, Global},
    exit::{Exit, Problem},
    output::Reporter,
};

pub(crate) mod completions;
pub(crate) mod crontab;
pub(crate) mod fence;
pub(crate) mod hold;
pub(crate) mod install;
pub(crate) mod man;
pub(crate) mod schedule;

mod ack;
mod acquire;
mod changes;
mod doctor;
mod elect;
mod eviction;
mod first_start;
mod history;
mod jobs;
mod lease;
mod list;
mod lookup;
mod nodes;
mod pause;
mod periodic;
mod release;
mod renew;
mod run;
#[cfg(feature = "serve")]
mod serve;
pub(crate) mod show;
mod status;
mod table;
mod under;
mod watch;

/// Runs a command that needs the store.
///
/// # Errors
///
/// It could not be done.
pub(crate) async fn run_async(
    command: Command,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    match command {
        // On the heap: what waits for a lock is large, and every other command would pay for it.
        Command::Run(args) => Box::pin(run::run(&args, global, reporter)).await,
        Command::Hold(args) => Box::pin(hold::run(args, global, reporter)).await,
        Command::Elect(args) => Box::pin(elect::run(&args, global, reporter)).await,
        Command::Acquire(args) => Box::pin(acquire::run(&args, global, reporter)).await,
        Command::Renew(args) => renew::run(&args, global, reporter).await,
        Command::Release(args) => release::run(&args, global, reporter).await,
        Command::Status(args) => status::run(&args, global, reporter).await,
        Command::List(args) => list::run(&args, global, reporter).await,
        Command::Jobs(args) => Box::pin(jobs::run(&args, global, reporter)).await,
        Command::Crontab(args) => Box::pin(crontab::run(&args, global, reporter)).await,
        Command::CrontabChild(args) => Box::pin(crontab::run_child(args, global, reporter)).await,
        Command::Watch(args) => Box::pin(watch::run(&args, global, reporter)).await,
        #[cfg(feature = "serve")]
        Command::Serve(args) => Box::pin(serve::run(&args, global, reporter)).await,
        #[cfg(not(feature = "serve"))]
        Command::Serve(_) => Err(crate::features::missing("the dashboard", "serve")),
        Command::Doctor(_) => Box::pin(doctor::run(global, reporter)).await,
        Command::FirstStart(_) => first_start::run(global, reporter).await,
        Command::Schedule(args) => schedule::run(&args, global, reporter),
        Command::Fence(args) => fence::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        Command::Install(args) => install::run(&args),
    }
}
