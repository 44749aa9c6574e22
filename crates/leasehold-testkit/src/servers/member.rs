//! One process of several that are a store together.

use std::{fs, path::Path, process::Command};

use tempfile::TempDir;

use super::{account::run, child_guard::ChildGuard, home};

/// A process with a folder and the words that start it, again and again.
#[derive(Debug)]
pub(super) struct Member {
    // In this order: the process ends before its data goes.
    process: Option<ChildGuard>,
    folder: TempDir,
    words: Vec<String>,
    /// Shared by tests until the program ends.
    until_exit: bool,
}

impl Member {
    /// One that is not started yet, with an empty folder.
    pub(super) fn new(prefix: &str, until_exit: bool) -> Self {
        Self {
            process: None,
            folder: home::folder(prefix),
            words: Vec::new(),
            until_exit,
        }
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The program and its arguments.
    pub(super) fn set_words(&mut self, words: Vec<String>) {
        self.words = words;
    }

    /// Starts the process, without waiting for what it does.
    pub(super) fn launch(&mut self) {
        let (program, arguments) = self.words.split_first().expect("words were set");
        self.process = Some(ChildGuard::start(
            program.as_ref(),
            arguments,
            self.folder(),
        ));
    }

    /// The process that was started last.
    pub(super) fn pid(&self) -> i32 {
        self.running().pid()
    }

    /// Asks until the answer is yes; `false` if the process ended instead, or on a timeout.
    pub(super) fn wait_until(&self, ready: impl FnMut() -> bool) -> bool {
        self.process.as_ref().is_some_and(|it| it.wait_until(ready))
    }

    /// Stops the process where it stands; connections stay open and silent.
    pub(super) fn pause(&self) {
        self.running().pause();
    }

    pub(super) fn resume(&self) {
        self.running().resume();
    }

    /// Ends the process at once, as a crash does; the data stays.
    pub(super) fn kill(&mut self) {
        assert!(!self.until_exit, "a server that tests share is not killed");
        self.process = None;
    }

    /// Replaces the subfolder `to` with a copy of `from`.
    pub(super) fn copy(&self, from: &str, to: &str) {
        let _ = fs::remove_dir_all(self.folder().join(to));
        run(Command::new("cp")
            .current_dir(self.folder())
            .args(["-Rp", from, to]));
    }

    fn running(&self) -> &ChildGuard {
        self.process.as_ref().expect("the server was not killed")
    }
}
