//! Passwords from a file or a command, which change while a job runs.

use std::{fs, process::Command};

use leasehold_testkit::{platform::require_linux, servers::RedisServer};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::kit::{Running, Store, bare, finish, wait_until};

/// A server, and the store of its user `locks`, whose password is in the file `password`.
fn start() -> (RedisServer, Store) {
    let server = RedisServer::start();
    let store = Store::at(&format!("redis://locks@{}", server.address()));
    rotate(&server, &store, "old");
    (server, store)
}

fn rotate(server: &RedisServer, store: &Store, password: &str) {
    fs::write(store.path().join("password"), format!("{password}\n")).unwrap();
    let rules = format!("ACL SETUSER locks on resetpass >{password} ~* &* +@all");
    server.cli(&Vec::from_iter(rules.split(' ')));
    server.cli(&["CLIENT", "KILL", "USER", "locks"]);
}

fn run(store: &Store, arguments: &[&str], script: &str) -> Running {
    let mut command = store.command(arguments);
    command.args(["run", "job", "--", "sh", "-c", script]);
    Running::start(command.current_dir(store.path()))
}

/// The process whose id a command has written to the file `pid`.
fn noted_process(store: &Store) -> Pid {
    let read = || {
        fs::read_to_string(store.path().join("pid"))
            .ok()?
            .trim()
            .parse()
            .ok()
    };
    wait_until("the command has started", || read().is_some());
    Pid::from_raw(read().unwrap())
}

#[test]
fn a_password_in_the_url_option_stays_neither_in_the_process_list_nor_in_the_environment() {
    require_linux();
    let (server, store) = start();
    rotate(&server, &store, "s3cret");
    let url = format!("redis://locks:s3cret@{}", server.address());
    let option = format!("--url={url}");
    for arguments in [&["--url", &url][..], &[&option]] {
        let holder = run(&store, arguments, &format!("env; {}", store.script()));
        store.wait_begun();
        let read = |pid: Pid, file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        let shown = read(holder.pid(), "cmdline") + &read(holder.guard(), "cmdline");
        assert!(
            shown.contains("locks:***@") && !shown.contains("s3cret"),
            "{shown}"
        );
        assert_eq!(read(holder.pid(), "comm"), "leasehold\n");
        store.let_end();
        let said = holder.end();
        assert_eq!((said.code(), &*said.stderr), (0, ""));
        assert!(!said.stdout.contains("s3cret"), "{said:?}");
        store.begin_again();
    }
    let echoed = store.ask([&option, "run", "job", "--", "echo", &option]);
    assert_eq!(echoed.stdout.trim(), option);
    // This command starts itself once more, with the file's settings.
    let crontab = store.path().join("app.cron");
    fs::write(&crontab, "CRON_TZ=UTC\n# leasehold: a\n@yearly true\n").unwrap();
    let said = finish(
        bare()
            .args([&option, "jobs", "--check", "--crontab"])
            .arg(crontab),
    );
    assert_eq!(said.code(), 0, "{said:?}");
}

#[test]
fn a_password_in_the_url_option_is_refused_if_a_parent_keeps_showing_it() {
    require_linux();
    let (server, store) = start();
    rotate(&server, &store, "s3cret");
    let url = format!("redis://locks:s3cret@{}", server.address());
    let in_shell = |options: &str| {
        let cli = env!("CARGO_BIN_EXE_leasehold");
        let script = format!("{cli} {options} run job -- echo ran; exit $?");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env("URL", &url);
        finish(shell.current_dir(store.path()))
    };
    let said = in_shell(&format!("--url {url}"));
    assert_eq!((said.code(), &*said.stdout), (125, ""), "{said:?}");
    assert!(
        said.stderr.contains("--password-file") && !said.stderr.contains("s3cret"),
        "{said:?}"
    );
    let remedy = format!("--url {} --password-file password", store.url());
    let empty = remedy.replace(" --password", "?password= --password");
    for options in [&remedy, &empty, "--url $URL"] {
        let said = in_shell(options);
        assert_eq!((said.code(), &*said.stdout), (0, "ran\n"), "{said:?}");
    }
}

#[test]
fn a_job_and_its_successor_survive_a_rotation() {
    for source in [
        ["--password-file", "password"],
        ["--password-command", "cat password"],
    ] {
        let (server, store) = start();
        let holder = run(&store, &source, &store.script());
        store.wait_begun();
        let waiter = run(&store, &source, "echo next");
        wait_until("it waits", || Store::at(&server.url()).waiters("job") == 1);
        rotate(&server, &store, "new");
        // Each subscribes again once it has logged in.
        wait_until("both have reconnected", || {
            server.cli(&["PUBSUB", "CHANNELS"]).lines().count() == 2
        });
        store.let_end();
        let (holder, waiter) = (holder.end(), waiter.end());
        assert_eq!(
            (holder.code(), waiter.code()),
            (0, 0),
            "{holder:?} {waiter:?}"
        );
        assert_eq!(waiter.stdout, "next\n");
    }
}

#[test]
fn a_failing_password_command_is_reported_at_once_without_its_output() {
    let (_server, store) = start();
    for (command, cause) in [
        ("echo S3cr3t; exit 3", "exit status: 3"),
        ("echo; echo S3cr3t", "printed no password"),
        ("printf 'S3cr3t\\377'", "not UTF-8"),
        ("yes S3cr3t | tr -d '\\n'", "64 KiB"),
        ("echo S3cr3t", "authentication failed"),
    ] {
        let said = run(&store, &["--password-command", command], "echo ran").end();
        assert_eq!((said.code(), &*said.stdout), (125, ""), "{said:?}");
        assert!(said.stderr.contains(cause), "{said:?}");
        assert!(!said.stderr.contains("S3cr3t"), "{said:?}");
    }
    let both = ["--password-file", "password", "--password-command", "true"];
    assert!(run(&store, &both, "true").end().stderr.contains("exclude"));
}

#[test]
fn a_hanging_password_command_costs_no_lock_and_does_not_outlive_the_run() {
    let (server, store) = start();
    let command = "[ -e hang ] || exec cat password; echo $$ >pid; exec sleep 600";
    let holder = run(&store, &["--password-command", command], &store.script());
    store.wait_begun();
    fs::write(store.path().join("hang"), "").unwrap();
    rotate(&server, &store, "old");
    noted_process(&store);
    store.let_end();
    // This waits for all that share its stderr, and so for the end of `sleep`.
    let said = holder.end();
    assert_eq!(said.code(), 0, "{said:?}");
    assert_eq!(server.cli(&["EXISTS", "lock:job"]), "0");
}

#[test]
fn a_second_run_of_the_password_command_overtakes_a_first_that_hangs() {
    let (_server, store) = start();
    // The second run succeeds only while the first is alive.
    let command =
        "[ -e pid ] || { echo $$ >pid; exec sleep 600; }; kill -0 $(cat pid) && cat password";
    let arguments = ["--connect-timeout", "1s", "--password-command", command];
    // This waits for all that share its stderr, and so for the end of `sleep`.
    let said = run(&store, &arguments, "true").end();
    assert_eq!(said.code(), 0, "{said:?}");
}

#[test]
fn a_second_run_of_the_password_command_does_not_reap_the_first() {
    let (_server, store) = start();
    // The first run's shell exits at once, and its child answers when the second run has begun.
    let command = "[ -e first ] && { touch second; exec sleep 600; }; touch first
        (until [ -e second ]; do sleep 0.01; done; cat password) &";
    let arguments = ["--connect-timeout", "1s", "--password-command", command];
    let said = run(&store, &arguments, "true").end();
    assert_eq!(said.code(), 0, "{said:?}");
}

#[test]
#[ignore = "slow"]
fn a_slow_password_command_is_named_and_runs_once() {
    let (_server, store) = start();
    let command = "echo called >>calls; sleep 12; cat password";
    let said = run(&store, &["--password-command", command], "cat calls").end();
    assert_eq!((said.code(), &*said.stdout), (0, "called\n"), "{said:?}");
    for words in ["command has not responded", "hint: check that it works"] {
        assert!(said.stderr.contains(words), "{said:?}");
    }
}

/// Without its guard process, the wrapper takes its own children for the job's.
#[test]
fn an_agent_that_the_password_command_leaves_is_no_part_of_the_job() {
    let (_server, store) = start();
    let command = "sleep 600 2>/dev/null & echo $! >pid; cat password";
    let holder = run(&store, &["--password-command", command], &store.script());
    store.wait_begun();
    let agent = noted_process(&store);
    kill(holder.guard(), Signal::SIGKILL).unwrap();
    let said = holder.end();
    assert!(said.stderr.contains("terminating the command"), "{said:?}");
    kill(agent, Signal::SIGKILL).expect("it was left alone");
}
