//! What another host sees after a crash, on a store without server-side expiry.

use leasehold_testkit::{deployments::Kind, platform::unshare};
use nix::sys::signal::Signal;

use super::{ask, job, write};
use crate::kit::{Running, Store, wait_until};

#[test]
#[ignore = "slow"]
fn after_a_crash_list_shows_no_false_age_and_a_manual_run_says_why_it_waits() {
    let store = &Store::on(Kind::Postgres);
    let boot = "r=/proc/sys/kernel/random; cat $r/uuid > id; \
                mount --bind id $r/boot_id && exec \"$0\" \"$@\"";
    let run = "run job --also index --ttl 15s --cron @daily --timezone UTC --now -- sleep 300";
    let mut host = unshare("--mount");
    host.args(["sh", "-c", boot, env!("CARGO_BIN_EXE_leasehold")]);
    host.args(run.split(' ')).env("LEASEHOLD_URL", store.url());
    let crashed = Running::start(host.current_dir(store.path()));
    let list = || store.ask(["list"]).stdout;
    wait_until("it runs", || list().contains("running"));
    crashed.signal(Signal::SIGKILL);
    wait_until("the crash shows", || list().contains("crashed"));
    for text in [list(), store.ask(["status", "job"]).stdout] {
        assert!(!text.contains(" 0 ms"), "{text}");
        let is_ageless = |it: &str| !it.starts_with("index") && it.contains("unknown");
        assert!(!text.lines().any(is_ageless), "{text}");
    }

    write(store, &job("job --also index", "@daily", "echo ran"));
    for waits in [true, false] {
        let said = ask(store, "crontab run --now job");
        assert_eq!((said.code(), &*said.stdout), (0, "ran\n"), "{said:?}");
        assert_eq!(said.stderr.contains("waiting for"), waits, "{said:?}");
    }
}
