//! What a line leaves in the log and the record when it is skipped, or ends during an outage.

use nix::sys::signal::Signal;

use super::{ask, command, due_now, job, write};
use crate::kit::{Running, Store, wait_until};

#[test]
fn a_busy_skip_is_logged_in_the_foreground_and_silent_under_cron() {
    let store = &Store::new();
    assert_eq!(store.ask("acquire index --ttl 2h".split(' ')).code(), 0);
    let line = || job("job --also index --skip-if-busy", &due_now(), "echo ran");
    write(store, &line());
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
    write(store, &line());
    let runner = Running::start(&mut command(store, "crontab run"));
    wait_until("the skip is logged", || {
        runner.stderr().contains("holds the lock \"index\"")
    });
    runner.signal(Signal::SIGTERM);
    let said = runner.end();
    assert_eq!((said.code(), &*said.stdout), (0, ""), "{said:?}");
}
