//! With `--leave-daemons`, daemons survive, and work in another session still ends with the command.

use std::fs;

use leasehold_testkit::platform::{IS_POSIX, require_linux, require_root, require_that, unshare};
use nix::sys::signal::{Signal, kill};

use crate::kit::{Marker, Running, Store, wait_until};

#[test]
fn daemons_may_stay_when_they_are_meant_to() {
    require_linux();
    let store = Store::new();
    let marker = Marker::new();
    let script = format!("setsid sleep {} >&- 2>&- & exit 3", marker.text());
    let said = store.ask(["run", "j", "--leave-daemons", "--", "sh", "-c", &script]);
    assert_eq!((said.code(), said.stderr.as_str()), (3, ""));
    assert!(!store.is_held("j"));
    assert_eq!(marker.alive(), 1);
    marker.kill();
}

/// `launcher` runs work that ignores TERM in a session of its own, and exits on a signal. A daemon
/// was orphaned before.
fn work_in_another_session_ends_and_a_daemon_stays(launcher: &str, end: fn(&Store, &Running)) {
    require_linux();
    let (store, work, daemon) = (Store::new(), Marker::new(), Marker::new());
    let script = format!(
        "(setsid sleep {} >&- 2>&- &); {launcher} 'trap \"\" TERM; (sleep {1} &); sleep {1}; true'",
        daemon.text(),
        work.text()
    );
    let options = "run j --leave-daemons --ttl 30s --grace 300ms -c".split(' ');
    let running = Running::start(store.command(options.chain([&*script])).current_dir("/"));
    daemon.wait_alive(1);
    work.wait_alive(2);
    end(&store, &running);
    assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
    let alive = (work.alive(), daemon.alive());
    work.kill();
    daemon.kill();
    assert_eq!(alive, (0, 1), "{launcher}");
}

fn force(store: &Store, _: &Running) {
    assert_eq!(store.ask("release --force j --yes".split(' ')).code(), 0);
}

#[test]
fn terminating_a_command_ends_its_work_in_another_session_but_no_earlier_daemon() {
    let launcher = "setsid --fork --wait sh -c";
    work_in_another_session_ends_and_a_daemon_stays(launcher, force);
    work_in_another_session_ends_and_a_daemon_stays(launcher, |_, it| it.signal(Signal::SIGKILL));
}

#[test]
#[ignore = "needs root"]
fn terminating_a_command_ends_its_work_under_su_and_runuser() {
    // Other users are asked for a password.
    require_root();
    for launcher in ["su", "/usr/sbin/runuser"].map(|it| format!("{it} -s /bin/sh nobody -c")) {
        work_in_another_session_ends_and_a_daemon_stays(&launcher, force);
        work_of_a_trap_ends(&launcher);
    }
}

/// Starts a command that runs `cleanup` when it gets TERM.
fn start_with_trap(store: &Store, grace: &str, cleanup: &str) -> Running {
    require_linux();
    let script = format!(
        "cleanup() {{ {cleanup}; exit; }}; trap cleanup TERM; {}",
        store.script()
    );
    let options = "run j --leave-daemons --ttl 10m --grace".split(' ');
    let mut command = store.command(options.chain([grace, "-c", &script]));
    let running = Running::start(command.current_dir(store.path()));
    store.wait_begun();
    running
}

/// The stop timeout ends while `launcher` waits for its work.
fn work_of_a_trap_ends(launcher: &str) {
    let (store, work) = (Store::new(), Marker::new());
    let cleanup = format!(
        "{launcher} 'trap \"\" TERM; (sleep {0} &); sleep {0}; true'",
        work.text()
    );
    let running = start_with_trap(&store, "5s", &cleanup);
    running.signal(Signal::SIGKILL);
    work.wait_alive(2);
    assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
    let alive = work.alive();
    work.kill();
    assert_eq!(alive, 0, "{launcher}");
}

#[test]
fn work_that_starts_in_another_session_during_the_grace_period_is_killed() {
    work_of_a_trap_ends("setsid --fork --wait sh -c");
}

/// `timeout` has its own process group, which gets TERM only once the command has exited.
#[test]
fn work_below_a_process_that_is_terminated_later_is_no_daemon() {
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, work) = (Store::new(), Marker::new());
    let launcher = "timeout 1h setsid --fork --wait";
    let cleanup = format!("{launcher} sleep {} & {}", work.text(), store.script());
    let mut running = start_with_trap(&store, "1m", &cleanup);
    running.signal(Signal::SIGTERM);
    work.wait_alive(1);
    store.let_end();
    wait_until("it ends", || running.has_ended());
    let alive = work.alive();
    work.kill();
    assert_eq!(alive, 0);
}

/// Without capabilities, a program that cannot be read is as hidden as `su` is.
#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
fn work_below_a_process_that_proc_hides_is_no_daemon() {
    require_root();
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, work) = (Store::new(), Marker::new());
    let host = "install -m 111 \"$(command -v setsid)\" setsid && \
                mount -t proc -o hidepid=2,gid=65533 proc /proc && \
                exec setpriv --bounding-set=-all --inh-caps=-all \"$0\" \"$@\"";
    let mut command = unshare("--mount --mount-proc");
    command.args(["sh", "-c", host, env!("CARGO_BIN_EXE_leasehold")]);
    command.args("run j --leave-daemons -- ./setsid --fork --wait sleep".split(' '));
    command.arg(work.text()).env("LEASEHOLD_URL", store.url());
    let mut running = Running::start(command.current_dir(store.path()));
    work.wait_alive(1);
    running.signal(Signal::SIGTERM);
    wait_until("it ends", || running.has_ended());
    let alive = work.alive();
    work.kill();
    assert_eq!(alive, 0);
}

/// Like `pg_ctl`, the trap stays the server's parent for a while. Meanwhile an orphan gets TERM.
#[test]
fn a_daemon_that_a_trap_starts_stays() {
    require_that(!IS_POSIX, "the Linux implementation");
    let ends: [fn(&Running); 3] = [
        |it| it.signal(Signal::SIGTERM),
        |it| it.signal(Signal::SIGKILL),
        |it| kill(it.guard(), Signal::SIGKILL).unwrap(),
    ];
    for end in ends {
        let (store, daemon, orphan) = (Store::new(), Marker::new(), Marker::new());
        let cleanup = format!(
            "setsid sleep {} >&- 2>&- & \
             (timeout 1h sleep {} & until [ -e orphan ]; do sleep 0.05; done); {}",
            daemon.text(),
            orphan.text(),
            store.script()
        );
        let running = start_with_trap(&store, "1m", &cleanup);
        end(&running);
        daemon.wait_alive(1);
        orphan.wait_alive(1);
        fs::write(store.path().join("orphan"), "").unwrap();
        orphan.wait_alive(0);
        store.let_end();
        assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
        let alive = daemon.alive();
        daemon.kill();
        assert_eq!(alive, 1);
    }
}

#[test]
fn work_that_a_forwarded_signal_has_orphaned_keeps_the_lock() {
    require_linux();
    let (store, work) = (Store::new(), Marker::new());
    let script = format!("exec setsid --fork --wait sleep {}", work.text());
    let mut running = store.start(["run", "j", "--leave-daemons", "-c", &script]);
    work.wait_alive(1);
    running.signal(Signal::SIGHUP);
    wait_until("it ends or waits", || {
        running.has_ended() || running.stderr().contains("holding the lock")
    });
    let is_held = store.is_held("j");
    work.kill();
    assert!(is_held);
    assert_eq!(running.end().code(), 129);
}

#[test]
fn a_daemon_stays_that_starts_after_the_command_has_survived_a_signal() {
    require_that(!IS_POSIX, "the Linux implementation");
    let (store, daemon) = (Store::new(), Marker::new());
    let script = format!(
        "trap 'echo reloaded' HUP; {}; (setsid sleep {} >&- 2>&- &)",
        store.script(),
        daemon.text()
    );
    let mut running = store.start(["run", "j", "--leave-daemons", "-c", &script]);
    store.wait_begun();
    running.signal(Signal::SIGHUP);
    wait_until("it has reloaded", || running.stdout().contains("reloaded"));
    store.let_end();
    wait_until("it ends", || running.has_ended());
    daemon.wait_alive(1);
    daemon.kill();
    assert_eq!(running.end().code(), 0);
}
