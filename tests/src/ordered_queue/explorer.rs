//! An exhaustive search of a scene's fault schedules, depth first and by replay.
//!
//! Each request and watch event is a choice point. A run without faults lists the points, and each
//! fault at each point gives a new run, whose later points are explored in the same way. So the
//! second fault also hits the retries and the clean-up that the first has caused.

use std::{
    env,
    fmt::Write,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{runtime::Builder, time::timeout};

use self::schedule::{Point, Schedule, Trace};
pub use self::world::{Actor, TTL, World};
use super::Protocol;

mod injector;
mod schedule;
mod world;

/// Holds the one schedule to run instead of a search.
const REPLAY: &str = "LEASEHOLD_SCHEDULE";

/// Far longer than any scene with its faults.
const TIME_LIMIT: Duration = Duration::from_secs(300);

/// Runs `scene` under every schedule of up to `faults` faults, and returns how many there are.
///
/// # Panics
///
/// A schedule has failed. The message has its trace, and says how to replay it.
pub fn explore<P: Protocol>(faults: usize, scene: impl AsyncFn(&World<P>)) -> usize {
    let run = |schedule: &Schedule| run::<P>(&scene, schedule);
    match env::var(REPLAY) {
        Ok(text) => search(&run, &Schedule::parse(&text), &[], 0),
        Err(_) => search(&run, &Schedule::default(), &[], faults),
    }
}

/// `prefix` has the points of the parent's run, up to that of the last fault.
fn search(
    run: &impl Fn(&Schedule) -> Vec<Point>,
    schedule: &Schedule,
    prefix: &[Point],
    faults: usize,
) -> usize {
    let points = run(schedule);
    assert!(!points.is_empty(), "the scene has no choice point");
    assert!(
        points.starts_with(prefix),
        "{schedule} does not replay:\n{}instead of\n{}",
        describe(&points, schedule),
        describe(prefix, schedule)
    );
    if faults == 0 {
        return 1;
    }
    let mut count = 1;
    for (at, point) in points.iter().enumerate().skip(prefix.len()) {
        for &choice in &point.choices {
            count += search(run, &schedule.with(at, choice), &points[..=at], faults - 1);
        }
    }
    count
}

fn run<P: Protocol>(scene: &impl AsyncFn(&World<P>), schedule: &Schedule) -> Vec<Point> {
    let trace = Arc::new(Mutex::new(Trace::new(schedule.clone())));
    let play = async {
        let world = World::new(Arc::clone(&trace));
        let ended = timeout(TIME_LIMIT, scene(&world)).await;
        ended.expect("a call is never served");
        world.settle().await;
    };
    let mut builder = Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(play)));
    drop(runtime);
    let mut trace = trace.lock().unwrap_or_else(PoisonError::into_inner);
    assert!(
        result.is_ok(),
        "replay this test with {REPLAY}={schedule}\n{}",
        describe(&trace.points, schedule)
    );
    std::mem::take(&mut trace.points)
}

fn describe(points: &[Point], schedule: &Schedule) -> String {
    let mut text = String::new();
    for (at, point) in points.iter().enumerate() {
        let fault = schedule.at(at).map(|it| format!(": {it:?}"));
        let _ = writeln!(text, "{at:3} {point}{}", fault.unwrap_or_default());
    }
    text
}
