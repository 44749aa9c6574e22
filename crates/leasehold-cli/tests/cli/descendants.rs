//! Nothing that a run started outlives its lock, whatever it is and however it ends.

use std::{
    fmt::Write as _,
    fs,
    path::PathBuf,
    thread,
    time::{Duration, SystemTime},
};

use leasehold_testkit::platform::{IS_POSIX, require_linux};
use nix::sys::signal::{Signal, kill};

use super::kit::{Marker, Running, Store, python, wait_until};

mod daemons;

/// What is started. `$beat` is a program that ignores TERM and sends heartbeats, in the way that
/// the next word says.
const STARTED: [(&str, &str); 9] = [
    ("a group", "$beat plain & $beat plain"),
    ("under timeout", "timeout 1h $beat plain"),
    ("a job of a shell", "bash -c 'set -m; $beat plain & wait'"),
    ("a session", "setsid $beat plain"),
    ("a daemon", "$beat daemon; sleep 60"),
    ("a daemon alone", "$beat daemon"),
    ("a main thread that ended", "exec $beat thread"),
    ("a chain of forks", "exec $beat chain"),
    (
        "a chain of forks as a job",
        "bash -c 'set -m; $beat chain & sleep 60'",
    ),
];

/// These become orphans outside the command's process group at once. Only Linux finds them.
const ESCAPE_ON_POSIX: [&str; 4] = [
    "a session",
    "a daemon",
    "a daemon alone",
    "a chain of forks as a job",
];

type End = fn(&Case);

/// How it comes to an end.
const ENDED: [(&str, End); 8] = [
    ("wrapper killed", |case| case.wrapper(Signal::SIGKILL)),
    ("wrapper stopped", |case| case.store.pause(&case.running)),
    ("guard process killed", |case| case.guard(Signal::SIGKILL)),
    ("guard process stopped", |case| {
        case.guard(Signal::SIGSTOP);
        case.force();
    }),
    ("TERM and a second Ctrl-C", |case| {
        case.wrapper(Signal::SIGTERM);
        // Two that come together count as one.
        wait_until("killed", || {
            case.wrapper(Signal::SIGINT);
            case.is_over()
        });
    }),
    ("released by force", Case::force),
    ("--max-hold", |_| {}),
    ("store away", |case| {
        let gate = case.store.close_gate();
        // Silence alone could be a pause.
        let is_ending = || case.running.stderr().contains("terminating the command");
        wait_until("the command is gone", || is_ending() && case.is_silent());
        drop(gate);
    }),
];

struct Case {
    store: Store,
    running: Running,
}

impl Case {
    fn start(what: &str, how: &str) -> Self {
        let beat = format!(
            "{} {}/tests/cli/beat.py",
            python(),
            env!("CARGO_MANIFEST_DIR")
        );
        // On a busy machine the time may be over before there is a heartbeat.
        for seconds in [1, 4, 16, 64] {
            let store = Store::new();
            let max_hold = match how {
                "--max-hold" => format!("{seconds}s"),
                _ => "1h".into(),
            };
            let args = [
                "run",
                "j",
                "--ttl=6s",
                "--grace=1s",
                "--max-hold",
                &max_hold,
            ];
            let mut command = store.command(args.into_iter().chain(["--", "sh", "-c", what]));
            command.env("beat", format!("{beat} {}/life", store.path().display()));
            let running = Running::start(&mut command);
            let case = Self { store, running };
            wait_until("a heartbeat", || {
                case.last_sign("life").is_some() || case.is_over()
            });
            if !case.is_over() {
                return case;
            }
        }
        panic!("{what} sends no heartbeat");
    }

    fn wrapper(&self, signal: Signal) {
        let _ = kill(self.running.pid(), signal);
    }

    fn guard(&self, signal: Signal) {
        kill(self.running.guard(), signal).unwrap();
    }

    fn force(&self) {
        assert_eq!(
            self.store.ask(["release", "--force", "j", "--yes"]).code(),
            0
        );
    }

    fn last_sign(&self, file: &str) -> Option<SystemTime> {
        fs::metadata(self.store.path().join(file))
            .ok()?
            .modified()
            .ok()
    }

    fn is_silent(&self) -> bool {
        let last = self.last_sign("life");
        thread::sleep(Duration::from_millis(200));
        self.last_sign("life") == last
    }

    fn is_over(&self) -> bool {
        self.state().is_none_or(|state| state == 'Z')
    }

    /// The wrapper's process state.
    fn state(&self) -> Option<char> {
        let path: PathBuf = format!("/proc/{}/stat", self.running.pid()).into();
        let stat = fs::read_to_string(path).unwrap_or_default();
        stat.rsplit_once(") ")?.1.chars().next()
    }

    /// Ends it by `end`. Answers the time from its last heartbeat to the first of the next
    /// holder: negative if both were alive.
    fn gap(self, end: End) -> Result<Duration, Duration> {
        let next = format!(": > {}/next; sleep 0.3", self.store.path().display());
        let next = self.store.start(["run", "j", "--", "sh", "-c", &next]);
        // `--max-hold` can pass the lock on before the waiter is seen.
        wait_until("the next waits", || {
            self.store.waiters("j") == 1 || self.last_sign("next").is_some()
        });
        end(&self);
        assert_eq!(next.end().code(), 0);
        let (last, first) = (self.last_sign("life"), self.last_sign("next"));
        first
            .unwrap()
            .duration_since(last.unwrap())
            .map_err(|error| error.duration())
    }
}

fn check(started: impl IntoIterator<Item = usize>, ended: impl IntoIterator<Item = usize>) {
    require_linux();
    let ended: Vec<usize> = ended.into_iter().collect();
    let mut table = String::new();
    let mut overlaps = false;
    for (what, script) in started.into_iter().map(|index| STARTED[index]) {
        if IS_POSIX && ESCAPE_ON_POSIX.contains(&what) {
            continue;
        }
        let _ = write!(table, "\n{what:<28}");
        let gaps = thread::scope(|scope| {
            let cases: Vec<_> = ended
                .iter()
                .map(|&index| {
                    let (how, end) = ENDED[index];
                    let thread = thread::Builder::new().name(format!("{what}, {how}"));
                    let gap = move || Case::start(script, how).gap(end);
                    thread.spawn_scoped(scope, gap).unwrap()
                })
                .collect();
            cases
                .into_iter()
                .map(|case| case.join().unwrap())
                .collect::<Vec<_>>()
        });
        for gap in gaps {
            overlaps |= gap.is_err();
            let (sign, gap) = gap.map_or_else(|gap| ('-', gap), |gap| (' ', gap));
            let _ = write!(table, " {sign}{:>6} ms", gap.as_millis());
        }
    }
    let heads: Vec<&str> = ended.iter().map(|&index| ENDED[index].0).collect();
    eprintln!("{}{table}", heads.join(" | "));
    assert!(
        !overlaps,
        "the next holder began while the old command was alive:{table}"
    );
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn whatever_is_started_is_gone_before_a_killed_wrapper_s_lock_is_free() {
    check(0..STARTED.len(), [0]);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn what_left_its_process_group_is_gone_before_the_lock_passes_on() {
    let deep = std::env::var_os("LEASEHOLD_DEEP").is_some();
    check(if deep { 0..STARTED.len() } else { 1..2 }, 1..ENDED.len());
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs namespaces")]
fn where_proc_shows_other_processes_everything_ends_all_the_same() {
    let store = Store::new();
    let marker = Marker::new();
    let sleep = format!("sleep {}", marker.text());
    let script = format!("trap '' TERM; timeout 1h {sleep} & setsid {sleep} & {sleep}");
    // Process 1 outlives the run: its end would end everything in the namespace.
    let after = format!("\"$@\"; echo $?; {}", store.script());
    let run = [
        "run",
        "j",
        "--max-hold",
        "6s",
        "--grace",
        "1s",
        "--",
        "sh",
        "-c",
        &script,
    ];
    let mut command = store.in_pid_namespace("sh");
    command.args(["-c", &after, "sh", env!("CARGO_BIN_EXE_leasehold")]);
    let running = Running::start(command.args(run));
    marker.wait_alive(3);
    store.wait_begun();
    wait_until("the status is read", || !running.stdout().is_empty());
    assert_eq!(running.stdout(), "123\n");
    // Without a usable `ps`, POSIX reaches only the command's process group.
    assert_eq!(marker.alive(), if IS_POSIX { 2 } else { 0 });
    store.let_end();
    assert_eq!(running.end().code(), 0);
}

#[test]
fn what_the_command_leaves_behind_is_named_and_waited_for() {
    require_linux();
    let store = Store::new();
    let marker = Marker::new();
    let script = match IS_POSIX {
        true => "sleep M & timeout --foreground 1h sleep M & exit 3",
        false => "setsid sleep M & timeout 1h sleep M & exit 3",
    };
    let script = script.replace('M', marker.text());
    let running = store.start(["run", "j", "--", "sh", "-c", &script]);
    wait_until("they are named", || {
        running.stderr().contains("holding the lock")
    });
    let text = running.stderr();
    assert!(
        text.starts_with("note: the command ended and left "),
        "{text}"
    );
    assert!(
        text.contains("sleep (") && text.contains("timeout ("),
        "{text}"
    );
    assert!(store.is_held("j"));
    running.signal(Signal::SIGTERM);
    assert_eq!(running.end().code(), 3);
    assert_eq!(marker.alive(), 0);
    assert!(!store.is_held("j"));
}

/// Their parent exits on TERM, and they do not.
#[test]
fn descendants_outside_the_group_end_though_their_parent_ends_first() {
    require_linux();
    let (store, marker) = (Store::new(), Marker::new());
    let stubborn = format!("sh -c 'trap \"\" TERM; exec sleep {}'", marker.text());
    let script = format!("setsid {stubborn} & timeout 1h {stubborn} & wait");
    let running = store.start(["run", "j", "--grace", "1s", "--", "sh", "-c", &script]);
    marker.wait_alive(2);
    running.signal(Signal::SIGKILL);
    assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
    assert_eq!(marker.alive(), 0);
}

#[test]
fn a_daemon_keeps_the_lock_held_except_where_it_escapes() {
    require_linux();
    // On a busy machine POSIX may see it by chance, while its parent is still there.
    let escapes = (0..if IS_POSIX { 5 } else { 1 }).any(|_| {
        let (store, marker) = (Store::new(), Marker::new());
        let script = format!("setsid sleep {} >&- 2>&- &", marker.text());
        let mut running = store.start(["run", "j", "--", "sh", "-c", &script]);
        marker.wait_alive(1);
        wait_until("it ends or waits", || {
            running.has_ended() || running.stderr().contains("holding the lock")
        });
        let escapes = !store.is_held("j");
        marker.kill();
        assert_eq!(running.end().code(), 0);
        escapes
    });
    assert_eq!(escapes, IS_POSIX);
}
