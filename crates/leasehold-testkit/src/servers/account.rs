//! Servers that refuse to run as root get an account of their own.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use nix::unistd::{Uid, User, chown};

use super::find;

/// Who a server runs as: another user when this process is root's, else this process's.
#[derive(Debug)]
pub(super) struct Account {
    user: Option<User>,
    home: PathBuf,
}

impl Account {
    /// The account `name`, which `folder` is given to.
    pub(super) fn of(name: &str, folder: &Path) -> Self {
        let root = Uid::effective().is_root();
        let user = root.then(|| {
            // Debian's packages create the account; conda-forge's do not.
            let known = |name| User::from_name(name).expect("the accounts can be read");
            let user = known(name).or_else(|| known("nobody"));
            user.unwrap_or_else(|| panic!("there is no user {name}, and no user nobody"))
        });
        if let Some(user) = &user {
            chown(folder, Some(user.uid), Some(user.gid)).expect("root may");
        }
        Self {
            user,
            home: folder.into(),
        }
    }

    /// `program` as this account, to be given arguments.
    pub(super) fn command(&self, program: &Path) -> Command {
        let words = self.prefix(program);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).current_dir(&self.home);
        command
    }

    /// The words that start `program` as this account, in the same process.
    pub(super) fn prefix(&self, program: &Path) -> Vec<String> {
        let program = program.display().to_string();
        let Some(user) = &self.user else {
            return vec![program];
        };
        let setpriv = find("setpriv").expect("setpriv, of the package util-linux");
        let setpriv = setpriv.display().to_string();
        let uid = format!("--reuid={}", user.uid);
        let gid = format!("--regid={}", user.gid);
        vec![setpriv, uid, gid, "--clear-groups".into(), program]
    }
}

/// Runs a command that must succeed, and returns what it prints.
pub(super) fn run(command: &mut Command) -> String {
    let output = command.output().expect("it can be started");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {complaint}");
    String::from_utf8_lossy(&output.stdout).trim().into()
}
