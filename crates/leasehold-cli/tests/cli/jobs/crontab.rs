//! One crontab on three hosts, on every store that runs jobs.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{deployments::Kind, on_deployments};

use super::ask;
use crate::kit::{Running, Store, wait_until};

on_deployments! {
    #[ignore = "soak"]
    three_runners_start_each_occurrence_once: jobs => three_runners;
    slow: redis;
}

/// Two lines share a lock, and a third fails.
fn three_runners(kind: Kind) {
    let store = &Store::on(kind);
    let note = "echo $LEASEHOLD_OCCURRENCE >>";
    let lines = format!(
        "CRON_TZ=UTC\n\
         # leasehold: a --also data\n* * * * * mkdir inside && sleep 1 && rmdir inside && {note} a\n\
         # leasehold: b --also data\n* * * * * mkdir inside && sleep 1 && rmdir inside && {note} b\n\
         # leasehold: c\n* * * * * {note} c; exit 3\n"
    );
    fs::write(store.path().join("app.cron"), lines).unwrap();
    let runners = [(); 3].map(|()| {
        let mut runner = store.command(["crontab", "run", "app.cron"]);
        Running::start(runner.current_dir(store.path()))
    });
    let runs = |name: &str| fs::read_to_string(store.path().join(name)).unwrap_or_default();
    let log = || runners.each_ref().map(Running::stderr).concat();
    let begun = Instant::now();
    while ["a", "b", "c"]
        .iter()
        .any(|it| runs(it).lines().count() < 2)
    {
        assert!(begun.elapsed().as_secs() < 200, "{}", log());
        thread::sleep(Duration::from_millis(100));
    }
    for name in ["a", "b", "c"] {
        let text = runs(name);
        let times = text.lines().map(|it| humantime::parse_rfc3339(it).unwrap());
        let times = Vec::from_iter(times);
        let mut gaps = times.windows(2).map(|it| it[1].duration_since(it[0]).ok());
        let is_minute = |gap: Option<Duration>| gap.is_some_and(|it| it.as_secs() == 60);
        assert!(gaps.all(is_minute), "{name}: {text}{}", log());
    }
    assert!(!log().contains("mkdir"), "{}", log());
    wait_until("the records show the results", || {
        let codes = ["a b", "c"].map(|it| ask(store, &format!("jobs --check {it}")).code());
        codes == [0, 1]
    });
}
