//! A `holder` process that ends with its test: see `src/bin/holder.rs` for what it understands.

use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// Far more than anything takes that ends at all.
const LONG: Duration = Duration::from_secs(60);

/// A running `holder`, killed when it is dropped.
#[derive(Debug)]
pub struct Holder {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
}

impl Holder {
    /// Starts `program`, the path that cargo gives the test, with `arguments`.
    ///
    /// # Panics
    ///
    /// If it cannot be started.
    #[must_use]
    pub fn start(program: &str, arguments: &[&str]) -> Self {
        Self::spawn(Command::new(program).args(arguments))
    }

    /// Starts what `command` says.
    ///
    /// # Panics
    ///
    /// If it cannot be started.
    #[must_use]
    pub fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // A test may stop it. The kernel hangs up on stopped processes of a group that no shell has
        // in its care any more, as that of a test in the background.
        command.process_group(0);
        let mut child = loop {
            match command.spawn() {
                // A process that another test forked just now still has the program's copy open.
                Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => thread::yield_now(),
                started => break started.expect("the holder starts"),
            }
        };
        let stdin = child.stdin.take();
        let stdout = child.stdout.take().expect("piped");
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            stdin,
            lines,
        }
    }

    /// The next line it says.
    ///
    /// # Panics
    ///
    /// If it says nothing for a long time.
    pub fn line(&self) -> String {
        self.lines.recv_timeout(LONG).expect("the holder answers")
    }

    /// The next line if it has said one; never waits.
    #[must_use]
    pub fn try_line(&self) -> Option<String> {
        self.lines.try_recv().ok()
    }

    /// The next line, which begins with `word`: the rest of it.
    ///
    /// # Panics
    ///
    /// If it is another line.
    pub fn expect(&self, word: &str) -> String {
        let line = self.line();
        match line.strip_prefix(word) {
            Some(rest) => rest.trim().to_owned(),
            None => panic!("{word} was expected, not: {line}"),
        }
    }

    /// What it said until it ended.
    #[must_use]
    pub fn remaining_lines(&self) -> Vec<String> {
        self.lines.iter().collect()
    }

    /// Sends it a line.
    ///
    /// # Panics
    ///
    /// If it does not listen.
    pub fn tell(&mut self, line: &str) {
        let stdin = self.stdin.as_mut().expect("open");
        if let Err(error) = writeln!(stdin, "{line}") {
            panic!("it does not listen: {error}; {:?}", self.child.wait());
        }
    }

    /// Sends it a line, and returns its answer.
    pub fn ask(&mut self, line: &str) -> String {
        self.tell(line);
        self.line()
    }

    /// Sends it a signal.
    ///
    /// # Panics
    ///
    /// If it has ended.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.id().cast_signed()), signal).expect("it runs");
    }

    /// Stops it until it gets SIGCONT, and leaves its store at `url` available to others.
    pub fn pause(&self, url: &str) {
        leasehold_testkit::servers::pause_client(self.id().cast_signed(), url);
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills it with -9 and waits until it is gone.
    ///
    /// # Panics
    ///
    /// If it cannot be waited for.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        self.child.wait().expect("our child");
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The URL of the file store in `directory`.
///
/// # Panics
///
/// If the directory's name is not UTF-8.
#[must_use]
pub fn file_url(directory: &Path) -> String {
    let path = directory.join("locks.db");
    format!("file:{}", path.to_str().expect("UTF-8"))
}
