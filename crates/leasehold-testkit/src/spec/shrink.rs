//! Makes a failing sequence short.

use std::time::{Duration, Instant};

use super::{
    run::Outcome,
    sequence::{Kind, Policy, Sequence, Step},
};

/// How long it may take. On a real server, each attempt takes seconds.
const BUDGET: Duration = Duration::from_secs(30);

const SIMPLIFICATIONS: [fn(&mut Step); 7] = [
    |step| (step.cancel, step.stall) = (0, 0),
    |step| step.stall = 0,
    |step| step.overlap = None,
    |step| step.wait = 0,
    |step| step.hold *= u64::from(step.is_job()),
    |step| {
        if std::mem::take(&mut step.renew) != Policy::UntilReleased {
            step.span = 0;
        }
    },
    |step| {
        if std::mem::take(&mut step.kind) != Kind::Mutex {
            (step.limit, step.weight, step.value) = (0, 0, String::new());
        }
    },
];

/// Removes and simplifies steps for as long as the sequence fails in the same way.
pub(super) fn shortest(mut failed: Outcome, replay: impl Fn(&Sequence) -> Outcome) -> Outcome {
    let began = Instant::now();
    let (mut next, mut misses) = (0, 0);
    loop {
        let candidates = smaller(&failed.sequence);
        if misses >= candidates.len() || began.elapsed() > BUDGET {
            return failed;
        }
        let outcome = replay(&candidates[next % candidates.len()]);
        if outcome.symptom() == failed.symptom() {
            (failed, misses) = (outcome, 0);
        } else {
            (next, misses) = (next + 1, misses + 1);
        }
    }
}

fn smaller(sequence: &Sequence) -> Vec<Sequence> {
    let mut all = Vec::new();
    let mut add = |change: &dyn Fn(&mut Vec<Step>)| {
        let mut smaller = sequence.clone();
        change(&mut smaller.steps);
        if smaller != *sequence && !all.contains(&smaller) {
            all.push(smaller);
        }
    };
    for step in &sequence.steps {
        add(&|steps| steps.retain(|it| it.lock != step.lock));
    }
    for at in (0..sequence.steps.len()).rev() {
        add(&|steps| drop(steps.remove(at)));
    }
    for at in 0..sequence.steps.len() {
        for simplify in SIMPLIFICATIONS {
            add(&|steps| simplify(&mut steps[at]));
        }
    }
    all
}
