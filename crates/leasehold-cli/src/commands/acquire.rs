//! `leasehold acquire NAME --ttl DUR`

use super::lease;
use crate::{
    caller::Caller,
    cli::{Acquire, Global},
    exit::{Exit, Problem},
    output::Reporter,
    signals::Signals,
    store::Store,
    time::CLOCK,
    wait::{self, Ended},
};

/// Acquires a lock and prints its lease.
///
/// # Errors
///
/// It was not acquired.
pub(crate) async fn run(
    args: &Acquire,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let mut signals = Signals::install()?;
    let (begun, caller) = (CLOCK.now(), Caller::find());
    let store = Store::find(global)?.held_by(caller.pid);
    store.note(reporter);
    let connecting = store.wait_for(args.waiting, reporter);
    let client = match wait::unless_signalled(&mut signals, connecting).await {
        Ended::Done(client) => client?,
        Ended::Signal(signal) => return Err(wait::stopped(signal)),
    };
    if !client.capabilities().detach {
        let message = "this store cannot keep a lock after its process has exited";
        return Err(Problem::usage(message).hint("use leasehold run NAME -- COMMAND"));
    }
    let label = args.label.as_ref().unwrap_or(&caller.program);
    let mut lock = client.lock(&args.name).with_ttl(args.ttl).with_label(label);
    if let Some(span) = args.at_least {
        lock = lock.with_min_hold(span);
    }
    let lock = lock.with_wait(args.waiting.less(CLOCK.now() - begun));
    let (names, taking) = ([args.name.clone()], lock.acquire());
    let guard = wait::acquire(
        &client,
        &names,
        taking,
        args.waiting,
        &mut signals,
        reporter,
    )
    .await?;
    let printed = lease::hand_out(&client, guard, global.json, reporter).await;
    if printed.is_err() {
        // A failed hand-over releases the lock in the background.
        wait::leave(&client, &mut signals, reporter).await;
    }
    printed.map(|()| Exit::YES)
}
