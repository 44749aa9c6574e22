//! Job control by comparison: each scenario must pass with `$RUN` empty and with the wrapper.

use std::{fs, thread, time::Duration};

use leasehold_testkit::platform::IS_POSIX;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::Terminal;
use crate::kit::{Marker, Store, python, wait_until};

const CTRL_C: &str = "\u{3}";
const CTRL_Z: &str = "\u{1a}";
const WRAPPERS: [&str; 2] = ["", "$LEASEHOLD run j --ttl 10m --"];
const ECHO: &str = "echo begun; read x; echo \"<$x>\"";

/// Plays `scenario` in an interactive shell, with `job` in the file of that name.
fn compare(job: &str, scenario: impl Fn(&mut Terminal, &Store)) {
    for wrapper in WRAPPERS {
        let store = Store::new();
        fs::write(store.path().join("job"), format!("echo $$ > pid; {job}")).unwrap();
        let mut terminal = Terminal::new(&store);
        terminal.press(&format!("export RUN=\"{wrapper}\"\n"));
        scenario(&mut terminal, &store);
        wait_until("the lock is free", || !store.is_held("j"));
    }
}

fn signal_job(store: &Store, signal: Signal) {
    let pid = fs::read_to_string(store.path().join("pid")).unwrap();
    kill(Pid::from_raw(pid.trim().parse().unwrap()), signal).unwrap();
}

impl Terminal {
    fn step(&mut self, keys: &str, expected: &str) {
        self.press(keys);
        self.wait_for(expected);
    }

    /// Waits until `jobs` shows a background job in `state`.
    fn wait_for_job(&mut self, state: &str) {
        wait_until(state, || {
            let before = self.text().matches("listed").count();
            self.press("jobs; echo list''ed\n");
            wait_until("jobs", || self.text().matches("listed").count() > before);
            self.text().contains(state)
        });
    }
}

#[test]
fn a_job_survives_a_long_suspension() {
    let job = "echo begun; until [ -e end ]; do :; done";
    compare(job, |terminal, store| {
        terminal.step("$RUN sh job; echo stop $?\n", "begun");
        terminal.step(CTRL_Z, "stop 148");
        if store.is_held("j") {
            // Longer than the wrapper waits for an answer from its guard process.
            thread::sleep(Duration::from_millis(5200));
        }
        store.let_end();
        terminal.step("fg; echo status $?\n", "status 0");
    });
}

#[test]
fn a_command_that_stops_itself_returns_to_the_prompt() {
    for stop in ["-STOP $$", "-TSTP $$", "-TSTP 0"] {
        compare(&format!("kill {stop}; {ECHO}"), |terminal, _| {
            terminal.step("$RUN sh job\n", "Stopped");
            terminal.step("fg; echo status $?\n", "begun");
            terminal.step("typed\n", "status 0");
        });
    }
}

#[test]
fn a_command_that_is_continued_by_its_process_id_finishes() {
    compare("kill -STOP $$; echo finished", |terminal, store| {
        terminal.step("$RUN sh job\n", "Stopped");
        signal_job(store, Signal::SIGCONT);
        terminal.wait_for("finished");
    });
}

#[test]
fn a_script_reads_on_after_its_child_was_killed_at_a_prompt() {
    compare(&format!("{ECHO}; read x"), |terminal, store| {
        let line = "sh -c '$RUN sh job; echo status $?; read y; echo \"[$y]\"'\n";
        terminal.step(line, "begun");
        terminal.step("one\n", "<one>");
        match store.status("j")["holders"][0]["pid"].as_i64() {
            Some(wrapper) => kill(Pid::from_raw(wrapper as i32), Signal::SIGKILL).unwrap(),
            None => signal_job(store, Signal::SIGKILL),
        }
        terminal.wait_for("status 137");
        wait_until("the command is gone", || !store.is_held("j"));
        terminal.step("two\n", "[two]");
    });
}

#[test]
fn a_script_keeps_the_terminal_when_its_background_command_uses_it() {
    let job = "stty echo < /dev/tty; : > begun; until [ -e end ]; do sleep 0.01; done";
    compare(job, |terminal, store| {
        let wait = "until [ -e begun ]; do sleep 0.01; done";
        terminal.press(&format!(
            "sh -c '$RUN sh job & {wait}; {ECHO}; : > end; wait'\n"
        ));
        store.wait_begun();
        terminal.step("typed\n", "<typed>");
    });
}

#[test]
fn with_tostop_one_fg_is_enough() {
    compare("echo written", |terminal, _| {
        terminal.press("stty tostop; $RUN sh job &\n");
        terminal.wait_for_job("Stopped (tty output)");
        terminal.step("fg; echo status $?\n", "status 0");
        terminal.wait_for("written");
    });
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn a_command_that_handles_ctrl_c_gets_each_one_once() {
    let script = "import signal as s
s.pthread_sigmask(s.SIG_BLOCK, [2])
print(\"begun\")
for count in range(3): print(count, \"from\", s.sigwaitinfo([2]).si_pid)
input()
print(\"pending\", len(s.sigpending()))";
    let job = format!("exec {} -c '{script}'", python());
    compare(&job, |terminal, _| {
        terminal.step("$RUN sh job; echo status $?\n", "begun");
        for count in 0..3 {
            terminal.step(CTRL_C, &format!("{count} from 0"));
        }
        terminal.step("\n", "status 0");
        terminal.wait_for("pending 0");
    });
}

#[test]
fn ctrl_c_at_a_prompt_also_ends_the_calling_script() {
    compare(&format!("{ECHO}; read x"), |terminal, _| {
        let line = "sh -c 'trap \"exit 7\" INT; $RUN sh job; true'; echo status $?\n";
        terminal.step(line, "begun");
        terminal.step("typed\n", "<typed>");
        terminal.step(CTRL_C, "status 7");
    });
}

/// As under `ssh -t` or `docker run -it`.
#[test]
fn ctrl_z_does_nothing_where_no_shell_could_continue_the_job() {
    for wrapper in WRAPPERS {
        let store = Store::new();
        let job = format!("{wrapper} sh -c 'echo \"ready> \"; {ECHO}'");
        let mut terminal = Terminal::running(&store, &job.replace(" run ", " -v run "));
        if !wrapper.is_empty() {
            terminal.wait_for("the command runs");
        }
        terminal.step(CTRL_Z, "^Z");
        terminal.step("typed\n", "<typed>");
    }
}

#[test]
fn a_job_that_stays_suspended_ends_before_its_lock_passes_on() {
    let (store, marker) = (Store::new(), Marker::new());
    fs::write(store.path().join("job"), marker.script("trap '' TERM")).unwrap();
    let mut terminal = Terminal::new(&store);
    terminal.press("sh -c '$LEASEHOLD run j --ttl 3s -- sh job; echo status $?'\n");
    marker.wait_alive(2);
    terminal.step(CTRL_Z, "Stopped");
    assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
    assert_eq!(marker.alive(), 0);
    terminal.step("fg\n", "status 123");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Python")]
fn all_descendants_in_the_caller_s_group_end_and_the_caller_does_not() {
    let (store, marker) = (Store::new(), Marker::new());
    let beat = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/beat.py");
    // In the caller's group, a chain of forks outruns `ps`.
    let how = if IS_POSIX { "plain" } else { "chain" };
    // The shell survives TERM, and reports what TERM did to its child.
    let job = format!(
        "stty -echo; trap : TERM; {1} {beat} begun {how} & sleep {0}; echo child $?; sleep {0}",
        marker.text(),
        python()
    );
    fs::write(store.path().join("job"), job).unwrap();
    let mut terminal = Terminal::new(&store);
    terminal.press("sh -c '$LEASEHOLD run j --grace 1s -- sh job; echo status $?; stty -a'\n");
    marker.wait_alive(1);
    store.wait_begun();
    store.ask(["release", "--force", "j", "--yes"]);
    for expected in ["child 143", "status 123", " echo echoe"] {
        terminal.wait_for(expected);
    }
    assert_eq!(marker.alive(), 0);
    assert!(!terminal.text().contains("cannot be killed"));
}

#[test]
fn killing_the_whole_job_spares_the_guard_process() {
    let (store, marker) = (Store::new(), Marker::new());
    let mut terminal = Terminal::new(&store);
    let line = format!("$LEASEHOLD -v run j -- setsid sleep {} &\n", marker.text());
    terminal.step(&line, "the command runs");
    marker.wait_alive(1);
    terminal.press("kill -9 %1\n");
    assert_eq!(store.ask(["run", "j", "--", "true"]).code(), 0);
    assert_eq!(marker.alive(), 0);
}
