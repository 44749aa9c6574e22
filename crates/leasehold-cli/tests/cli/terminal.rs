//! On a terminal: who has the keyboard, Ctrl-C, Ctrl-Z.

use std::{
    fs::File,
    io::{Read, Write},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    thread,
};

use leasehold_testkit::platform::IS_POSIX;
use nix::{pty::openpty, unistd::ttyname};

use super::kit::{Marker, Store, wait_until};

mod job_control;

/// A terminal with a shell that does job control.
pub(crate) struct Terminal {
    keyboard: File,
    screen: Arc<Mutex<Vec<u8>>>,
    shell: Child,
}

impl Terminal {
    pub(crate) fn new(store: &Store) -> Self {
        Self::running(store, "sh -i")
    }

    /// A terminal whose session leader is `program`, once that has printed the prompt.
    fn running(store: &Store, program: &str) -> Self {
        leasehold_testkit::platform::require_linux();
        let pty = openpty(None, None).unwrap();
        let device = ttyname(&pty.slave).unwrap();
        // A terminal becomes that of the session whose leader opens it.
        let script = format!("exec {program} < {0} > {0} 2>&1", device.display());
        // Scripts start what they put into the background with INT ignored: these tests too, maybe.
        let shell = Command::new("setsid")
            .args(["env", "--default-signal=INT,QUIT", "sh", "-c", &script])
            .env("LEASEHOLD_URL", store.url())
            .env("HOME", store.path())
            .env("PS1", "ready> ")
            .env("LEASEHOLD", env!("CARGO_BIN_EXE_leasehold"))
            .env_remove("ENV")
            .current_dir(store.path())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let keyboard = File::from(pty.master);
        let mut output = keyboard.try_clone().unwrap();
        let screen = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&screen);
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(read) = output.read(&mut buffer) {
                if read == 0 {
                    break;
                }
                sink.lock().unwrap().extend_from_slice(&buffer[..read]);
            }
        });
        let terminal = Self {
            keyboard,
            screen,
            shell,
        };
        terminal.wait_for("ready> ");
        terminal
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.screen.lock().unwrap()).into_owned()
    }

    pub(crate) fn wait_for(&self, text: &str) {
        wait_until(&format!("{text:?} on the screen"), || {
            self.text().contains(text)
        });
    }

    pub(crate) fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
        if thread::panicking() {
            eprintln!("on the screen: {}", self.text());
        }
    }
}

#[test]
fn the_command_can_read_the_terminal() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD run j -- sh -c 'read x; echo \"<$x>\"'; echo status $?\n");
    store.wait_held("j");
    terminal.press("typed\n");
    terminal.wait_for("<typed>");
    terminal.wait_for("status 0");
}

#[test]
fn ctrl_c_ends_the_command_and_a_second_one_kills_it() {
    let store = Store::new();
    let marker = Marker::new();
    let mut terminal = Terminal::new(&store);
    let sleep = marker.text();
    // The shell gives up the rest of a line when what ran was ended by INT.
    terminal.press(&format!(
        "$LEASEHOLD run j -- sleep {sleep}; echo not said\n"
    ));
    marker.wait_alive(1);
    terminal.press("\u{3}");
    marker.wait_alive(0);
    terminal.press("echo status $?\n");
    terminal.wait_for("status 130");
    let stubborn = format!("sh -c 'trap \"\" INT; sleep {sleep}; true'");
    terminal.press(&format!(
        "$LEASEHOLD -v run j -- {stubborn}; echo status $?\n"
    ));
    marker.wait_alive(1);
    if IS_POSIX {
        // It cannot tell that INT is ignored, so only `kill -INT` counts.
        terminal.press("\u{3}");
        wait_until("it is echoed", || {
            terminal.text().matches("^C").count() == 2
        });
        assert!(store.is_held("j") && marker.alive() == 1);
        return marker.kill();
    }
    // Two that come together count as one, and one too many is the shell's.
    terminal.press("\u{3}");
    terminal.wait_for("SIGINT forwarded");
    terminal.press("\u{3}");
    terminal.wait_for("interrupted a second time");
    terminal.wait_for("status 137");
    marker.wait_alive(0);
    assert!(!store.is_held("j"));
}

#[test]
fn what_the_command_leaves_behind_in_its_job_is_waited_for() {
    let (store, marker) = (Store::new(), Marker::new());
    let mut terminal = Terminal::new(&store);
    let job = format!("sh -c 'sleep {} & exit 3'", marker.text());
    terminal.press(&format!("$LEASEHOLD run j -- {job}; echo status $?\n"));
    terminal.wait_for("holding the lock");
    assert!(store.is_held("j"));
    marker.kill();
    terminal.wait_for("status 3");
}

#[test]
fn the_rest_of_a_pipeline_does_not_hold_the_lock_after_its_shell_has_exited() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    let pipeline = format!("$LEASEHOLD run j -- sh -c \"{}\" | cat &", store.script());
    terminal.press(&format!("bash --norc -ic '{pipeline}'; echo status $?\n"));
    terminal.wait_for("status 0");
    store.wait_begun();
    store.let_end();
    wait_until("the lock is free", || !store.is_held("j"));
}

#[test]
fn an_interrupt_from_a_script_in_the_foreground_is_forwarded() {
    let (store, marker) = (Store::new(), Marker::new());
    let mut terminal = Terminal::new(&store);
    let run = format!("$LEASEHOLD run j -- sleep {}", marker.text());
    terminal.press(&format!(
        "sh -c '{run} & read x; kill -INT $!; wait $!; echo status $?'\n"
    ));
    marker.wait_alive(1);
    terminal.press("\n");
    terminal.wait_for("status 130");
}

#[test]
fn ctrl_z_stops_the_command_as_a_job_and_fg_lets_it_go_on() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    let script = format!("{}; read x; echo \"<$x>\"", store.script());
    terminal.press(&format!("$LEASEHOLD run j -- sh -c '{script}'\n"));
    store.wait_begun();
    terminal.press("\u{1a}");
    terminal.wait_for("suspended and not renewing");
    terminal.wait_for("Stopped");
    store.let_end();
    terminal.press("fg; echo status $?\n");
    terminal.press("typed\n");
    terminal.wait_for("<typed>");
    terminal.wait_for("status 0");
}

#[test]
fn a_command_in_the_background_stops_when_it_reads() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD run j -- cat &\n");
    terminal.wait_for("suspended and not renewing");
    terminal.press("fg; echo status $?\n");
    terminal.press("typed\n");
    wait_until("it was read", || {
        terminal.text().matches("typed").count() >= 2
    });
    terminal.press("\u{4}");
    terminal.wait_for("status 0");
}

#[test]
fn the_local_store_is_named_to_those_who_watch_unless_they_chose_it() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    let home = store.path().display();
    let run = "$LEASEHOLD run j -- echo ra''n";
    terminal.press(&format!(
        "{run}; unset LEASEHOLD_URL; export XDG_STATE_HOME={home}\r"
    ));
    terminal.wait_for("ran");
    assert!(!terminal.text().contains("note: "), "{}", terminal.text());
    terminal.press(&format!("{run}\r"));
    terminal.wait_for(&format!(
        "local store file:{home}/leasehold/locks.db; other users"
    ));
}

#[test]
fn ctrl_z_stops_who_stands_again_after_a_command() {
    let store = Store::new();
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD elect j --again -- true\n");
    terminal.wait_for("campaigning for j again");
    terminal.press("\u{1a}");
    terminal.wait_for("Stopped");
    terminal.press("kill -9 %1\n");
}
