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
    // How many minutes ago each job's last run was due, and started.
    let jobs = [
        ("due", 61, 61),
        ("early", 41, 61),
        ("retried", 61, 61),
        ("later", 50, 50),
    ];
    for (job, due, started) in jobs {
        let lifetime = Duration::from_mins(90 - due);
        let [due, started] = [due, started].map(|it| now - Duration::from_mins(it));
        let (due, started) = (due.as_millis(), started.as_secs());
        let label = format!("run1,final,due={due},period=3600000,token=1,started={started}");
        plant(store, &format!("leasehold-run.{job}"), &label, lifetime);
    }
    server.cli(&["SAVE"]);
    let call = |job: &str| store.ask(format!("run {job} --once-per 1h -- echo").split(' '));
    assert_eq!(call("due").stdout + &call("early").stdout, "\n\n");
    server.restart(Data::Kept);
    for job in ["due", "due", "early"] {
        let said = call(job);
        assert!(
            said.code() == 124 && said.stderr.contains("unconfirmed"),
            "{said:?}"
        );
    }
    for job in ["due --now", "retried --retry-failed", "later"] {
        assert_eq!(call(job).stdout, "\n", "{job}");
    }
}
