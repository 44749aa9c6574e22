//! The names that `import` gives to jobs, and to the locks that replace their lock files.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    file, shell,
    syntax::{self, Entry, Line},
};

/// The names of jobs and locks that are in use.
pub(super) struct Names<'a> {
    namespace: Option<&'a str>,
    has_users: bool,
    taken: BTreeSet<String>,
    /// How many jobs and locks would get each name.
    wanted: BTreeMap<String, usize>,
    /// For each line that shares a lock file with another, the lock that replaces the file.
    pub(super) locks: BTreeMap<usize, String>,
}

impl<'a> Names<'a> {
    /// With `has_users`, a user precedes each command.
    pub(super) fn new(lines: &[Line<'_>], has_users: bool, namespace: Option<&'a str>) -> Self {
        let entries = || syntax::entries(lines);
        let annotations = entries().filter_map(|(_, it)| file::words(it.annotation?));
        let mut names = Self {
            namespace,
            has_users,
            taken: annotations.flatten().collect(),
            wanted: BTreeMap::new(),
            locks: BTreeMap::new(),
        };
        let commands = entries().map(|(line, it)| (line, syntax::shell_text(it.command)));
        let commands = Vec::from_iter(commands);
        let commands = commands.iter().map(|it| (it.0, &*it.1));
        let files = shell::shared_lock_files(commands, shell::lock_file);
        // Other users' lines count too, because their files may get the same namespace.
        let unnamed =
            entries().filter(|it| it.1.annotation.is_none() && it.1.schedule != "@reboot");
        let jobs = Vec::from_iter(unnamed.map(|it| names.base_of(it.1)));
        for name in files.keys().map(|it| shell::lock_name(it)).chain(jobs) {
            *names.wanted.entry(name).or_default() += 1;
        }
        for (file, lines) in files {
            let lock = names.claim(&shell::lock_name(file), file);
            (names.locks).extend(lines.into_iter().map(|it| (it, lock.clone())));
        }
        names
    }

    pub(super) fn claim_for(&mut self, entry: &Entry<'_>) -> String {
        let command = String::from_utf8_lossy(entry.command);
        let identity = format!("{} {}", entry.schedule, command.trim_end());
        self.claim(&self.base_of(entry), &identity)
    }

    fn base_of(&self, entry: &Entry<'_>) -> String {
        let command = match self.has_users {
            true => syntax::split_word(entry.command).1,
            false => entry.command,
        };
        shell::name(&syntax::shell_text(command))
    }

    /// In a namespace, a hash of its `identity` sets a name apart, so that it does not depend on the
    /// order of the lines. Only equal lines are then numbered.
    fn claim(&mut self, base: &str, identity: &str) -> String {
        let mut name = base.to_owned();
        if let Some(namespace) = self.namespace {
            name = format!("{namespace}.{base}");
            if self.wanted.get(base) > Some(&1) || self.taken.contains(&name) {
                name += &format!("-{:06x}", digest(&without_release_times(identity)));
            }
        }
        let (mut unique, mut number) = (name.clone(), 1);
        while !self.taken.insert(unique.clone()) {
            number += 1;
            unique = format!("{name}-{number}");
        }
        unique
    }
}

/// The low 24 bits of FNV-1a with 128 bits. Changing it would rename imported jobs.
fn digest(text: &str) -> u32 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x13b);
    text.bytes().fold(0x6295_c58d, mix) & 0xff_ffff
}

/// Capistrano deploys to a new `releases/YYYYMMDDHHMMSS` each time, which must not rename a job.
fn without_release_times(text: &str) -> String {
    const DIGITS: usize = 14;
    let mut parts = text.split_inclusive("releases/");
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_time = part.bytes().take_while(u8::is_ascii_digit).count() == DIGITS;
        kept += if is_time { &part[DIGITS..] } else { part };
    }
    kept
}
