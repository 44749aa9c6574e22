//! A wrapper that is killed or stopped: its command is gone before the lease could pass on.

use std::{
    io::{self, Write},
    thread,
    time::{Duration, Instant},
};

use leasehold_testkit::platform::{IS_POSIX, require_that};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::kit::{Marker, Running, Store, finish, in_one_of_five_tries, python, wait_until};

/// Starts a run of two processes under `name`, and waits until they are there.
fn start(store: &Store, marker: &Marker, ttl: &str, before: &str) -> Running {
    let script = marker.script(before);
    let running = store.start(["run", "j", "--ttl", ttl, "--", "sh", "-c", &script]);
    marker.wait_alive(2);
    running
}

/// Waits until the lock is free, and fails if that is so while the command is alive.
fn never_free_while_alive(store: &Store, marker: &Marker) {
    never_free(store, "j", marker);
}

fn never_free(store: &Store, name: &str, marker: &Marker) {
    wait_until("the lock is free", || {
        let held = store.is_held(name);
        // Asked after: what is alive now was alive when the lock was free.
        assert!(
            held || marker.alive() == 0,
            "free, and {} alive",
            marker.alive()
        );
        !held
    });
}

#[test]
fn b27_a_killed_wrapper_s_command_is_gone_before_its_lock_is_free() {
    let store = Store::new();
    let marker = Marker::new();
    let running = start(&store, &marker, "30s", "");
    running.signal(Signal::SIGKILL);
    never_free_while_alive(&store, &marker);
    let said = running.end();
    assert_eq!(
        said.stderr,
        "warning: guard process: the wrapper is gone, terminating the command\n"
    );
}

#[test]
fn b27_a_killed_wrapper_s_command_that_ignores_term_is_killed() {
    in_one_of_five_tries("it ends within the TTL", |_| {
        let store = Store::new();
        let marker = Marker::new();
        let running = start(&store, &marker, "3s", "trap '' TERM");
        let begun = Instant::now();
        running.signal(Signal::SIGKILL);
        never_free_while_alive(&store, &marker);
        begun.elapsed() < Duration::from_secs(3)
    });
}

#[test]
fn b27_a_stopped_wrapper_s_command_is_gone_before_its_lease_ends() {
    for before in ["", "trap '' TERM"] {
        let store = Store::new();
        let marker = Marker::new();
        let running = start(&store, &marker, "2s", before);
        store.pause(&running);
        never_free_while_alive(&store, &marker);
        running.signal(Signal::SIGCONT);
        let said = running.end();
        assert_eq!(said.code(), 123, "{said:?}");
        assert!(said.stderr.contains("guard process"), "{said:?}");
        assert!(said.stderr.contains("lock \"j\" lost"), "{said:?}");
    }
}

#[test]
fn the_next_waiter_holds_only_after_the_killed_wrapper_s_command_is_gone() {
    let store = Store::new();
    let marker = Marker::new();
    let running = start(&store, &marker, "9s", "trap '' TERM");
    let next = store.start(["run", "j", "--", "sh", "-c", &store.script()]);
    wait_until("the next waits", || store.waiters("j") == 1);
    running.signal(Signal::SIGKILL);
    let pid = next.pid().as_raw();
    wait_until("the next holds", || {
        let holds = store.status("j")["holders"][0]["pid"] == pid;
        assert!(!holds || marker.alive() == 0, "{} alive", marker.alive());
        holds
    });
    store.let_end();
    assert_eq!(next.end().code(), 0);
}

/// Starts a run of `options` and waits until its guard process has told that the command began.
fn start_guarded(store: &Store, options: &[&str], script: &str) -> Running {
    let args = ["-v", "run", "j"].iter().chain(options);
    let running = store.start(args.chain(&["--", "sh", "-c", script]));
    wait_until("it is told", || {
        running.stderr().contains("the command runs as process")
    });
    running
}

#[test]
fn a_command_whose_guard_process_is_killed_is_ended() {
    let store = Store::new();
    let marker = Marker::new();
    let running = start_guarded(&store, &["--ttl", "10m"], &marker.script(""));
    kill(running.guard(), Signal::SIGKILL).unwrap();
    never_free_while_alive(&store, &marker);
    let said = running.end();
    assert_eq!(said.code(), 123, "{said:?}");
    assert!(
        said.stderr
            .contains("warning: the guard process was killed: terminating the command\n"),
        "{said:?}"
    );
}

#[test]
fn a_guard_process_that_does_not_act_is_replaced_by_the_wrapper() {
    let store = Store::new();
    let marker = Marker::new();
    let running = start_guarded(&store, &["--ttl", "4s"], &marker.script(""));
    kill(running.guard(), Signal::SIGSTOP).unwrap();
    assert_eq!(store.ask(["release", "--force", "j", "--yes"]).code(), 0);
    let said = running.end();
    assert_eq!(said.code(), 123, "{said:?}");
    assert_eq!(marker.alive(), 0);
}

#[test]
fn a_command_whose_start_is_unconfirmed_counts_as_run() {
    let store = Store::new();
    let first = store.start(["run", "j", "--", "sh", "-c", &store.script()]);
    store.wait_begun();
    let running = store.start(["run", "j", "--at-least", "1h", "--", "true"]);
    wait_until("it waits", || store.waiters("j") == 1);
    kill(running.guard(), Signal::SIGSTOP).unwrap();
    store.let_end();
    assert_eq!(first.end().code(), 0);
    let said = running.end();
    assert!(store.is_held("j"), "another host could repeat it: {said:?}");
    assert_eq!(said.code(), 123, "{said:?}");
    assert!(said.stderr.contains("guard process was killed"), "{said:?}");
}

#[test]
#[ignore = "needs file leases"]
fn a_command_that_hangs_before_exec_is_killed() {
    leasehold_testkit::platform::require_linux();
    let store = Store::new();
    let program = store.path().join("program");
    // A file lease blocks `exec` as a hung mount would, until the kernel breaks it after 45 s.
    let block = "import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
file = os.open(sys.argv[1], os.O_CREAT, 0o755)
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print('leased', file=sys.stderr, flush=True)
signal.pause()";
    let mut python = std::process::Command::new(python());
    let blocker = Running::start(python.args(["-c", block]).arg(&program));
    wait_until("it is leased", || blocker.stderr().contains("leased"));
    let (program, begun) = (program.to_str().unwrap(), Instant::now());
    let said = store.ask(["run", "j", "--grace", "100ms", "--", program]);
    assert_eq!(said.code(), 123, "{said:?}");
    assert!(said.stderr.contains("guard process was killed"), "{said:?}");
    assert!(begun.elapsed() < Duration::from_secs(45), "{said:?}");
}

/// Either process is killed at some moment of its first milliseconds: while the store is opened,
/// the lock acquired, the command started.
#[test]
fn no_command_is_left_alone_whichever_process_is_killed_at_whatever_moment() {
    for round in 0..40 {
        let store = Store::new();
        let marker = Marker::new();
        let args = ["run", "j", "--ttl", "3s", "--", "sleep", marker.text()];
        let mut running = store.start(args);
        thread::sleep(Duration::from_millis(round * 2));
        match running.find_guard().filter(|_| round % 2 == 0) {
            Some(guard) => {
                let _ = kill(guard, Signal::SIGKILL);
                // One that had no command yet is replaced.
                wait_until("held or over", || store.is_held("j") || running.has_ended());
                if !running.has_ended() {
                    running.signal(Signal::SIGTERM);
                }
            }
            None => running.signal(Signal::SIGKILL),
        }
        never_free_while_alive(&store, &marker);
    }
}

#[test]
fn with_on_lost_warn_a_run_ends_with_its_command_though_the_guard_process_was_killed() {
    let store = Store::new();
    let running = start_guarded(&store, &["--on-lost", "warn"], &store.script());
    kill(running.guard(), Signal::SIGKILL).unwrap();
    wait_until("it is told", || {
        running.stderr().contains("guard process was killed")
    });
    store.let_end();
    // Only Linux lets the wrapper inherit the command, and so learn its status.
    assert_eq!(running.end().code(), if IS_POSIX { 123 } else { 0 });
    assert!(!store.is_held("j"));
}

#[test]
fn without_a_guard_process_a_signal_at_the_commands_end_does_not_hide_its_status() {
    let (store, marker) = (Store::new(), Marker::new());
    let script = format!("exec sleep {}", marker.text());
    let running = start_guarded(&store, &["--on-lost", "warn"], &script);
    marker.wait_alive(1);
    kill(running.guard(), Signal::SIGKILL).unwrap();
    wait_until("it is told", || {
        running.stderr().contains("guard process was killed")
    });
    // The wrapper wakes up to both events, and handles the signal first.
    store.pause(&running);
    marker.kill();
    wait_until("the command has ended", || marker.alive() == 0);
    running.signal(Signal::SIGTERM);
    running.signal(Signal::SIGCONT);
    let said = running.end();
    assert_eq!(said.code(), if IS_POSIX { 123 } else { 137 }, "{said:?}");
}

/// Starts a command that has a session of its own and ignores TERM, with `--leave-daemons`.
fn start_session_leader(store: &Store, marker: &Marker) -> Running {
    // As on a terminal, it leads no process group, so it can start a session without a fork.
    let script = format!(
        "trap '' TERM; exec {} -c 'import os
if os.getpgrp() == os.getpid(): os.setpgid(0, os.getppid())
os.setsid(); os.execlp(\"sleep\", \"sleep\", \"{}\")'",
        python(),
        marker.text()
    );
    let running = start_guarded(store, &["--leave-daemons", "--grace", "1s"], &script);
    marker.wait_alive(1);
    running
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn a_command_that_starts_a_session_is_no_daemon_that_may_outlive_the_lock() {
    let (store, marker) = (Store::new(), Marker::new());
    let running = start_session_leader(&store, &marker);
    kill(running.guard(), Signal::SIGKILL).unwrap();
    never_free_while_alive(&store, &marker);
    assert_eq!(running.end().code(), 123);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn a_command_that_starts_a_session_is_terminated_when_its_wrapper_is_killed() {
    let (store, marker) = (Store::new(), Marker::new());
    let running = start_session_leader(&store, &marker);
    running.signal(Signal::SIGKILL);
    never_free_while_alive(&store, &marker);
    let said = running.end();
    let warning = "the wrapper is gone, terminating the command";
    assert!(said.stderr.contains(warning), "{said:?}");
}

#[test]
#[ignore = "needs a writable /proc/sys in its PID namespace"]
fn an_orphan_that_reuses_the_commands_process_id_does_not_change_its_status() {
    let store = Store::new();
    let daemon = "while kill -0 $0; do :; done 2>&-
        echo $(($0 - 1)) >/proc/sys/kernel/ns_last_pid
        (while kill -0 $$; do :; done 2>&-; exit 7) &
        [ $! = $0 ] && echo reused";
    let script = "setsid sh -c \"$0\" $$ & exit 3";
    let mut command = store.in_pid_namespace(env!("CARGO_BIN_EXE_leasehold"));
    let said = finish(command.args(["run", "j", "--", "sh", "-c", script, daemon]));
    assert_eq!(said.code(), 3, "{said:?}");
    // The portable code does not inherit the daemon, and may end before it.
    assert!(IS_POSIX || said.stdout == "reused\n", "{said:?}");
}

#[test]
#[ignore = "needs a writable /proc/sys in its PID namespace"]
fn a_daemon_that_reuses_the_commands_process_id_gets_no_signal_and_keeps_no_lock() {
    // The portable code does not inherit the worker, and may end before it.
    require_that(!IS_POSIX, "the Linux implementation");
    let script = include_str!("reuse_pid.py");
    for guard in ["alive", "killed"] {
        let store = Store::new();
        let mut command = store.in_pid_namespace("--mount-proc");
        command.args([env!("CARGO_BIN_EXE_leasehold"), "run", "j"]);
        command.args(["--leave-daemons", "--on-lost", "warn", "--"]);
        let (stdin, mut proceed) = io::pipe().unwrap();
        let running = Running::start(command.args([&python(), "-c", script, guard]).stdin(stdin));
        for message in ["the command ended and left", "suspended"] {
            wait_until(message, || running.stderr().contains(message));
            writeln!(proceed).unwrap();
        }
        let said = running.end();
        let outcome = (said.code(), said.stdout.as_str());
        assert_eq!(outcome, (3, "pending: 0\n"), "{guard}: {said:?}");
    }
}

#[test]
fn with_on_lost_warn_a_stopped_guard_process_saves_nobody_from_max_hold() {
    let store = Store::new();
    let marker = Marker::new();
    let options = ["--on-lost", "warn", "--ttl", "4s", "--max-hold", "4s"];
    let running = start_guarded(&store, &options, &marker.script(""));
    kill(running.guard(), Signal::SIGSTOP).unwrap();
    assert_eq!(running.end().code(), 123);
    assert_eq!(marker.alive(), 0);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs namespaces")]
fn as_process_1_a_run_that_a_signal_ends_says_so_by_its_status() {
    let store = Store::new();
    let args = ["run", "j", "--", "sh", "-c", "kill -TERM $$"];
    let mut command = store.in_pid_namespace(env!("CARGO_BIN_EXE_leasehold"));
    let said = finish(command.args(args));
    assert_eq!(said.status.code(), Some(143));
}

#[test]
fn a_guard_process_does_not_heed_what_is_meant_for_a_whole_service() {
    let store = Store::new();
    let marker = Marker::new();
    let running = start(&store, &marker, "30s", "trap '' TERM");
    let guard = running.guard();
    for signal in [
        Signal::SIGTERM,
        Signal::SIGINT,
        Signal::SIGHUP,
        Signal::SIGQUIT,
    ] {
        kill(guard, signal).unwrap();
    }
    running.signal(Signal::SIGKILL);
    never_free_while_alive(&store, &marker);
}

#[test]
fn b27_what_a_nested_run_started_is_gone_with_the_lock_around_it() {
    let store = Store::new();
    let marker = Marker::new();
    let script = marker.script("trap '' TERM");
    let inner = env!("CARGO_BIN_EXE_leasehold");
    let mut args = vec!["run", "j", "--ttl", "3s", "--", inner];
    args.extend(["run", "k", "--ttl", "10m", "--", "sh", "-c", &script]);
    let running = store.start(args);
    marker.wait_alive(2);
    store.pause(&running);
    never_free_while_alive(&store, &marker);
    wait_until("the inner lock is free", || !store.is_held("k"));
    running.signal(Signal::SIGCONT);
    assert_eq!(running.end().code(), 123);
}

#[test]
fn an_outer_lock_is_held_until_what_a_killed_inner_run_started_is_gone() {
    let store = Store::new();
    let marker = Marker::new();
    let script = marker.script("trap '' TERM");
    let inner = env!("CARGO_BIN_EXE_leasehold");
    let mut args = vec!["run", "j", "--", inner, "run", "k", "--grace", "1s", "--"];
    args.extend(["sh", "-c", &script]);
    let running = store.start(args);
    marker.wait_alive(2);
    let inner = store.status("k")["holders"][0]["pid"].as_i64().unwrap();
    kill(Pid::from_raw(inner.try_into().unwrap()), Signal::SIGKILL).unwrap();
    // On POSIX the inner guard process may escape the outer run, but still does its own job.
    never_free(&store, if IS_POSIX { "k" } else { "j" }, &marker);
    assert_eq!(running.end().code(), 137);
}

#[test]
fn who_outlived_a_run_starts_others_with_their_whole_grace() {
    let store = Store::new();
    let script = format!(
        "trap 'sleep 1; touch {0}/tidied; exit' TERM; {1}",
        store.path().display(),
        store.script()
    );
    let mut command = store.command(["run", "j", "--", "sh", "-c", &script]);
    let running = Running::start(command.env("LEASEHOLD_HELD", "an;owner;of;old;"));
    store.wait_begun();
    running.signal(Signal::SIGKILL);
    wait_until("it has tidied up", || store.path().join("tidied").exists());
}

#[test]
fn on_lost_warn_lets_the_command_live_and_keeps_the_lock_meanwhile() {
    let store = Store::new();
    let marker = Marker::new();
    let args = [
        "run",
        "j",
        "--on-lost",
        "warn",
        "--",
        "sleep",
        marker.text(),
    ];
    let running = store.start(args);
    marker.wait_alive(1);
    running.signal(Signal::SIGKILL);
    drop(running);
    assert!(store.is_held("j"));
    assert_eq!(marker.alive(), 1);
    marker.kill();
    never_free_while_alive(&store, &marker);
}
