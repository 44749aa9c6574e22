//! The run markers of `--once-per` on a real server.

use std::time::{Duration, UNIX_EPOCH};

use leasehold_testkit::servers::{Data, RedisServer};

use super::plant;
use crate::kit::Store;

#[test]
fn a_crash_of_redis_repeats_no_period_that_was_due_before_it() {
    let mut server = RedisServer::start_with(&["--appendonly", "no", "--save", ""]);
    let store = &Store::at(&server.url());
    let now = UNIX_EPOCH.elapsed().unwrap();
    // The markers of runs whose next periods were due a minute ago, and are due in ten.
    for (job, minutes_ago) in [("due", 61), ("retried", 61), ("later", 50)] {
        let due = (now - Duration::from_mins(minutes_ago)).as_millis();
        let label = format!("run1,final,due={due},period=3600000,token=1");
        let lifetime = Duration::from_mins(90 - minutes_ago);
        plant(store, &format!("leasehold-run.{job}"), &label, lifetime);
    }
    server.cli(&["SAVE"]);
    let call = |job: &str| store.ask(format!("run {job} --once-per 1h -- echo").split(' '));
    assert_eq!(call("due").stdout, "\n");
    server.restart(Data::Kept);
    for _ in 0..2 {
        let said = call("due");
        assert!(
            said.code() == 124 && said.stderr.contains("unconfirmed"),
            "{said:?}"
        );
    }
    for job in ["due --now", "retried --retry-failed", "later"] {
        assert_eq!(call(job).stdout, "\n", "{job}");
    }
}
