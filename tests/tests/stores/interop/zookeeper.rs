//! Curator and kazoo.

use std::process::Command;

use leasehold_testkit::servers::ZooKeeperEnsemble;

use super::{
    fixture::say,
    foreign::{Driver, Foreign},
    queue::{self, Queue},
};
use crate::common::connect;

/// Two clients of `library`, by `driver`, in one queue with ours; `options` are our URL's.
pub(crate) async fn check(driver: &Command, library: &'static str, options: &str) {
    let ensemble = ZooKeeperEnsemble::start(1);
    let url = format!("{}{options}", ensemble.url());
    let theirs = [(), ()].map(|()| start(driver, &ensemble, library));
    let queue = Queue {
        ours: [connect(&url).await, connect(&url).await],
        theirs,
        path: |name| format!("/locks/{name}"),
        cluster: &ensemble,
    };
    queue::check(queue).await;
    say(&format!("{library}: passed"));
}

fn start(driver: &Command, to: &ZooKeeperEnsemble, library: &'static str) -> Box<dyn Foreign> {
    let mut command = Command::new(driver.get_program());
    command.args(driver.get_args());
    let set = driver.get_envs();
    command.envs(set.filter_map(|(key, value)| Some((key, value?))));
    command.arg(to.connect_string());
    Box::new(Driver::start(&mut command, library))
}
