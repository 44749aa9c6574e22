//! Without faults, the first waiter is served soon, whatever the other callers do.
//!
//! A try, or a call in the last 500 ms of its wait, may pass it. No other later call may.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{Client, ErrorKind};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Network, SECOND, connect};
use crate::{UnlessBusy, sim::dice::Dice};

const NAME: &str = "ordered";

/// Over a second, so that Redlock pauses at every hand-off.
const HOLD: Duration = Duration::from_millis(1100);

/// How long the first waiter may have to wait.
const LONGEST_WAIT: Duration = HOLD.saturating_mul(5);

/// A call with no more than this left of its wait may pass the queue.
const LAST_MOMENT: Duration = Duration::from_millis(500);

/// A call has joined the queue this long after it began.
const JOINED: Duration = Duration::from_millis(100);

/// A patient worker is served beside requests that arrive about every 400 ms and wait for 2 s.
pub async fn short_waits_starve_no_waiter(network: &impl Network, seed: u64) {
    let (worker, web) = (connect(network).await, connect(network).await);
    let (calls, dice, mut tasks) = (Calls::default(), Dice::new(seed), JoinSet::new());
    let requests = async {
        loop {
            let (calls, web) = (calls.clone(), web.clone());
            tasks.spawn(async move { calls.hold(&web, 2 * SECOND).await });
            sleep(Duration::from_millis(320) + dice.millis(160)).await;
        }
    };
    let work = async {
        for _ in 0..3 {
            sleep(3 * SECOND).await;
            calls.hold(&worker, 12 * SECOND).await;
        }
    };
    tokio::select! { biased; () = Box::pin(work) => {} () = requests => {} }
    tasks.join_all().await;
    calls.check(seed);
}

/// Three workers hold a lock in turn, while a fourth client tries it about every 20 ms and releases
/// it at once.
pub async fn brief_tries_cost_no_waiter_its_turn(network: &impl Network, seed: u64) {
    let (calls, dice, mut workers) = (Calls::default(), Dice::new(seed), JoinSet::new());
    for _ in 0..3 {
        let (calls, client) = (calls.clone(), connect(network).await);
        workers.spawn(async move {
            for _ in 0..3 {
                calls.hold(&client, 60 * SECOND).await;
                sleep(Duration::from_millis(10)).await;
            }
        });
    }
    let lock = connect(network).await.lock(NAME);
    let tries = async {
        loop {
            if let Some(guard) = lock.try_acquire().await.unless_busy().expect("no fault") {
                guard.release().await.expect("held");
            }
            sleep(Duration::from_millis(15) + dice.millis(10)).await;
        }
    };
    tokio::select! { biased; _ = workers.join_all() => {} () = Box::pin(tries) => {} }
    calls.check(seed);
}

/// A call that has waited for the lock.
#[derive(Clone, Copy)]
struct Call {
    began: Instant,
    deadline: Instant,
    /// When it got the lock, or gave up.
    ended: Instant,
}

impl Call {
    /// Whether it was granted while the `earlier` call was queued, and neither was about to give up.
    fn has_passed(&self, earlier: &Self) -> bool {
        earlier.began + JOINED < self.began
            && self.ended < earlier.ended
            && self.ended + LAST_MOMENT < self.deadline.min(earlier.deadline)
    }
}

#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<Call>>>);

impl Calls {
    /// Waits for the lock, records the call, and holds the lock if it was granted.
    async fn hold(&self, client: &Client, wait: Duration) {
        let began = Instant::now();
        let result = client.lock(NAME).with_wait(wait).acquire().await;
        self.0.lock().unwrap().push(Call {
            began,
            deadline: began + wait,
            ended: Instant::now(),
        });
        match result {
            Ok(guard) => {
                sleep(HOLD).await;
                guard.release().await.expect("held");
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::Busy, "{error}"),
        }
    }

    fn check(&self, seed: u64) {
        let (calls, mut faults) = (self.0.lock().unwrap(), Vec::new());
        for (number, call) in calls.iter().enumerate() {
            let passes = calls.iter().filter(|it| it.has_passed(call)).count();
            if passes > 0 {
                faults.push(format!("call {number} was passed {passes} times"));
            }
            let ahead = calls.iter().filter(|it| it.began < call.began);
            let first_since = ahead.map(|it| it.ended).fold(call.began, Ord::max);
            let waited = call.ended.saturating_duration_since(first_since);
            if waited > LONGEST_WAIT {
                faults.push(format!("call {number} was first for {waited:?}"));
            }
        }
        assert!(faults.is_empty(), "seed {seed}: {faults:#?}");
    }
}
