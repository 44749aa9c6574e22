//! Plays simulated schedules until the time is up or one fails: `cargo xtask simulate`.

#![allow(clippy::print_stdout, clippy::print_stderr)] // talking to people is this program's work
#![allow(clippy::disallowed_methods)] // it works for as long as it is told to

use std::{
    process::ExitCode,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use leasehold_tests::{schedules::Simulated, sequences};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(wanted) = wanted(&arguments) else {
        let stores = Simulated::ALL.map(|it| it.to_string()).join("|");
        eprintln!("usage: simulate [--store {stores}|sequences] [--minutes N | --seed N]");
        return ExitCode::from(2);
    };
    let failed = match wanted.seed {
        Some(seed) => show(&wanted, seed),
        None => play(&wanted),
    };
    if failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

struct Wanted {
    stores: Vec<Simulated>,
    /// The stores for random sequences of calls, which panic with their failures.
    sequences: Vec<&'static str>,
    seed: Option<u64>,
    span: Duration,
}

fn wanted(arguments: &[String]) -> Option<Wanted> {
    let mut wanted = Wanted {
        stores: Simulated::ALL.to_vec(),
        sequences: sequences::SIMULATED.to_vec(),
        seed: None,
        span: Duration::from_secs(600),
    };
    for pair in arguments.chunks(2) {
        let [option, value] = pair else { return None };
        match option.as_str() {
            "--store" => {
                wanted.stores.retain(|store| store.to_string() == *value);
                wanted.sequences.retain(|_| value == "sequences");
            }
            "--seed" => wanted.seed = Some(value.parse().ok()?),
            "--minutes" => wanted.span = Duration::from_secs(60 * value.parse::<u64>().ok()?),
            _ => return None,
        }
    }
    (wanted.stores.len() + wanted.sequences.len() > 0).then_some(wanted)
}

/// Prints all of one schedule; whether it fails.
fn show(wanted: &Wanted, seed: u64) -> bool {
    let mut failed = false;
    for store in &wanted.sequences {
        sequences::simulate(store, seed..seed + 1);
    }
    for store in &wanted.stores {
        let outcome = store.play(store.plan(seed));
        println!("{store}: {}", outcome.report());
        failed |= !outcome.violations.is_empty();
    }
    failed
}

/// Plays schedules that no run before has played; whether one fails.
fn play(wanted: &Wanted) -> bool {
    const SEQUENCES: u64 = 500;
    let (begun, span) = (Instant::now(), wanted.span);
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let mut next = since_1970.map_or(0, |span| span.as_secs()) * 100_000;
    let (mut played, mut told) = (0, 0);
    while begun.elapsed() < span {
        for store in &wanted.sequences {
            sequences::simulate(store, next..next + SEQUENCES);
            (next, played) = (next + SEQUENCES, played + SEQUENCES);
        }
        for store in &wanted.stores {
            let seeds = next..next + store.few();
            next = seeds.end;
            played += store.few();
            if let Some(failure) = store.failure(seeds) {
                eprintln!("{store}: {failure}");
                return true;
            }
        }
        let (seconds, minutes) = (begun.elapsed().as_secs(), begun.elapsed().as_secs() / 60);
        if minutes > told || begun.elapsed() >= span {
            told = minutes;
            let a_minute = played * 60 / seconds.max(1);
            println!(
                "{played} schedules in {minutes} minutes, {a_minute} a minute: all as it should be"
            );
        }
    }
    false
}
