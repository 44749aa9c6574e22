//! No subcommand leaves a process to its caller, which as process 1 may never reap it.

use std::fs;

use leasehold_testkit::servers::RedisServer;

use super::kit::{Store, finish, python};

/// Runs each of its arguments after the first as a call, and names those that leave a process.
const CALLER: &str = r#"import os, shlex, subprocess, sys
assert os.getpid() == 1
for call in sys.argv[2:]:
    done = subprocess.run([sys.argv[1], *shlex.split(call)], input=b"0\n", stdout=subprocess.DEVNULL)
    print(done.returncode, end=" ")
    try:
        while os.wait():
            print(f"[{call}]", end=" ")
    except ChildProcessError:
        pass"#;

#[test]
fn no_call_leaves_a_process_to_a_caller_that_is_process_1() {
    let redis = RedisServer::start();
    let store = Store::at(&redis.url());
    let crontab = "CRON_TZ=UTC\nHOME=/\n# leasehold: line\n* * * * * true\n";
    fs::write(store.path().join("app.cron"), crontab).unwrap();
    let calls = [
        ("run a -- true", 0),
        ("run a --max-hold 50ms -- sleep 300", 123),
        ("run job --once-per 1w -- true", 0),
        ("run job --once-per 1w -- true", 0),
        ("run job -n -- true", 124),
        ("run a --url nonsense: -- true", 125),
        ("elect a -- false", 1),
        ("hold a", 0),
        ("hold job --once-per 1w", 0),
        ("hold job -n", 124),
        ("crontab run app.cron --now line", 0),
        ("status a --password-command false", 2),
        (
            "status a --connect-timeout 200ms --password-command 'sleep 300; true'",
            2,
        ),
    ];
    let mut caller = store.in_pid_namespace(&python());
    caller.args(["-c", CALLER, env!("CARGO_BIN_EXE_leasehold")]);
    let said = finish(caller.args(calls.map(|it| it.0)).current_dir(store.path()));
    let statuses = calls.map(|it| format!("{} ", it.1)).concat();
    assert_eq!(said.stdout, statuses, "{}", said.stderr);
}
