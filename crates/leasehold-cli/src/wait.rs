//! Connecting and waiting, while signals end it and people are told what it waits for.

use std::{future::Future, time::Duration};

use leasehold::{Client, Error, ErrorKind, Holder, HolderKind, Status, backend::Cause};
use nix::sys::signal::Signal;

use crate::{
    cli::Waiting,
    commands::show::held,
    exit::{Exit, Problem},
    output::{Level, Reporter, events, lock},
    signals::Signals,
    time::CLOCK,
};

/// How long a command that was told to end tries to tidy up in a store that is unavailable.
const FAREWELL: Duration = Duration::from_secs(5);

/// What came of something that signals can end.
pub(crate) enum Ended<T> {
    Done(T),
    Signal(Signal),
}

/// Does `work` unless a signal comes first.
///
/// # Cancel safety
///
/// That of `work`.
pub(crate) async fn unless_signalled<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Ended<T> {
    tokio::select! {
        biased;
        signal = signals.next() => Ended::Signal(signal),
        done = work => Ended::Done(done),
    }
}

/// Does `taking`, which is to acquire `names`. Told to end, it leaves the queue first.
///
/// # Errors
///
/// They were not acquired.
pub(crate) async fn acquire<T>(
    client: &Client,
    names: &[String],
    taking: impl Future<Output = Result<T, Error>>,
    waiting: Waiting,
    signals: &mut Signals,
    reporter: &Reporter,
) -> Result<T, Problem> {
    let ended = {
        let taking = async {
            tokio::select! {
                biased;
                taken = taking => taken,
                () = keep_telling(client, names, reporter), if !waiting.no_wait => {
                    std::future::pending().await
                }
            }
        };
        unless_signalled(signals, taking).await
    };
    match ended {
        Ended::Done(Ok(taken)) => Ok(taken),
        Ended::Done(Err(error))
            if error.kind() == ErrorKind::Busy && !error.is_caused_by(Cause::OtherLimit) =>
        {
            Err(refusal(client, names, waiting, &error).await)
        }
        Ended::Done(Err(error)) => Err(error.into()),
        Ended::Signal(signal) => {
            leave(client, signals, reporter).await;
            Err(stopped(signal))
        }
    }
}

/// Why a command ends that a signal told to.
pub(crate) fn stopped(signal: Signal) -> Problem {
    Problem::with_exit(Exit::Signal(signal as i32), format!("stopped by {signal}"))
}

/// Waits until the store has nothing left of the wait, unless a second signal comes.
pub(crate) async fn leave(client: &Client, signals: &mut Signals, reporter: &Reporter) {
    let limit = FAREWELL.max(client.cleanup_timeout());
    let message = match unless_signalled(signals, client.shutdown(limit)).await {
        Ended::Done(Ok(())) => return,
        Ended::Done(Err(error)) => error.to_string(),
        Ended::Signal(signal) => format!("{signal} arrived before the store responded"),
    };
    let message = format!("{message}; the name may stay taken until it expires");
    reporter.say(Level::Warning, message);
}

/// Why the lock was not available, with who has it.
async fn refusal(client: &Client, names: &[String], waiting: Waiting, error: &Error) -> Problem {
    let (name, holders, waiters) = match (error.lock_name(), error.holder()) {
        // What is no lock is told what it is only when it is looked at.
        (Some(name), Some(holder)) if holder.kind != HolderKind::WrongType => {
            (name, vec![holder.clone()], 0)
        }
        _ => match in_the_way(client, names).await {
            (name, Ok(status)) => {
                let waiting = status.waiting();
                (name, status.holders, waiting)
            }
            (name, Err(_)) => (name, Vec::new(), 0),
        },
    };
    let lock = lock(name);
    if holders.iter().any(|it| it.kind == HolderKind::WrongType) {
        return not_a_lock(name, &holders);
    }
    let message = match held(&holders) {
        Some(held) => format!("{lock} is {held}"),
        None if waiters > 0 => format!("{lock} has waiters queued"),
        // Whoever had it when it was asked for: nobody was seen.
        None => format!("{lock} could not be acquired in time; it is free now"),
    };
    let hint = if waiting.no_wait {
        "wait for it with --wait DUR, or see who waits with leasehold status"
    } else {
        "see who waits with leasehold status, or wait longer with --wait DUR"
    };
    let mut problem = Problem::busy(message).hint(hint);
    problem.holder = holders.into_iter().next().map(Box::new);
    problem
}

/// What is in the place of the lock `name` is none: nobody will release it, and no command here
/// removes it.
pub(crate) fn not_a_lock(name: &str, holders: &[Holder]) -> Problem {
    let held = held(holders).unwrap_or_default();
    Problem::usage(format!("{} is {held}", lock(name)))
        .hint("remove it from the store if nobody needs it, or use another name or --prefix")
}

/// Says what is waited for: after a second, and then ever more rarely.
async fn keep_telling(client: &Client, names: &[String], reporter: &Reporter) {
    let mut pause = Duration::from_secs(1);
    loop {
        CLOCK.sleep_until(CLOCK.now().after(pause)).await;
        let (name, status) = in_the_way(client, names).await;
        let news = match status {
            Ok(status) => situation(&status),
            Err(error) => format!("the store is unavailable: {error}"),
        };
        reporter.say(Level::Note, format!("waiting for {}: {news}", lock(name)));
        pause = pause.saturating_mul(10).min(Duration::from_secs(3600));
    }
}

/// The first of `names` that is not free, or else the first; and its status.
async fn in_the_way<'a>(client: &Client, names: &'a [String]) -> (&'a str, Result<Status, Error>) {
    for name in names {
        match client.inspect(name).await {
            Ok(status) if status.is_free() && status.waiters.is_empty() => {}
            status => return (name, status),
        }
    }
    let first = names.first().map_or("", String::as_str);
    (first, client.inspect(first).await)
}

/// Why somebody waits who is one of those that wait.
fn situation(status: &Status) -> String {
    let held = held(&status.holders);
    match (held, status.waiting()) {
        (Some(held), 0 | 1) => held,
        (Some(held), waiters) => format!("{held}; {waiters} in the queue"),
        (None, 0 | 1) => match events::refusal() {
            Some(refusal) => format!("nobody holds it, but the store refuses: {refusal}"),
            // Redlock lists no waiters, and a lock is free between their turns.
            None if !status.nodes.is_empty() => "it is between two holders".into(),
            None => "nobody holds it any more".into(),
        },
        (None, waiters) => format!("nobody holds it any more; {waiters} in the queue"),
    }
}
