//! The scripts that run on the server: one file each, embedded here.

use std::sync::LazyLock;

use leasehold_core::{Owner, register::GracePeriod};
use redis::{Arg, Cmd};

use super::config::Config;

/// A script that this backend runs on the server.
#[derive(Debug)]
pub struct Script {
    name: &'static str,
    kind: Kind,
    warms: bool,
    text: String,
    sha: String,
}

/// What a script does to a lock. That decides what becomes of it in a grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Acquire,
    Release,
    Change,
    Read,
}

impl Script {
    /// What the script is called.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// What is sent to the server.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The SHA-1 under which the server knows it.
    #[must_use]
    pub fn sha(&self) -> &str {
        &self.sha
    }

    /// Whether a server that has it counts as warm, and so has no grace period.
    #[doc(hidden)]
    #[must_use]
    pub const fn warms(&self) -> bool {
        self.warms
    }

    /// The command that loads it.
    pub(super) fn load(&self) -> Cmd {
        let mut command = redis::cmd("SCRIPT");
        command.arg("LOAD").arg(&self.text);
        command
    }

    fn new(name: &'static str, kind: Kind, text: &str) -> Self {
        let text = text
            .replace("-- include common.lua\n", COMMON)
            .replace("-- include lease.lua\n", LEASE)
            .replace("-- include plain.lua\n", PLAIN);
        Self {
            name,
            kind,
            warms: false,
            sha: sha(&text),
            text,
        }
    }
}

/// The hash under which a server knows the script `text`.
pub(super) fn sha(text: &str) -> String {
    redis::Script::new(text).get_hash().to_owned()
}

/// The scripts that acquire locks on a primary.
///
/// They exist twice, with different hashes. Only a client that has obeyed a full grace period sends the
/// set that [warms](Script::warms) a server, so no other client can end that period for the rest.
#[derive(Debug)]
pub(super) struct Acquires {
    pub(super) take_free: Script,
    pub(super) acquire: Script,
    pub(super) acquire_all: Script,
}

impl Acquires {
    pub(super) fn of(config: &Config) -> &'static Self {
        match config.grace < GracePeriod::LENGTH {
            true => Self::plain(),
            false => Self::warming(),
        }
    }

    pub(super) fn warming() -> &'static Self {
        static WARMING: LazyLock<Acquires> = LazyLock::new(|| Acquires::new(true));
        &WARMING
    }

    fn plain() -> &'static Self {
        static UNWARMING: LazyLock<Acquires> = LazyLock::new(|| Acquires::new(false));
        &UNWARMING
    }

    pub(super) const fn all(&self) -> [&Script; 3] {
        [&self.take_free, &self.acquire, &self.acquire_all]
    }

    fn new(warms: bool) -> Self {
        let ending = match warms {
            true => "-- A client loads this text only once the server's grace period is over.\n",
            false => "",
        };
        let script = |name, text: &str| Script {
            warms,
            ..Script::new(name, Kind::Acquire, &[text, ending].concat())
        };
        Self {
            take_free: script("take_free", include_str!("scripts/take_free.lua")),
            acquire: script("acquire", include_str!("scripts/acquire.lua")),
            acquire_all: script("acquire_all", include_str!("scripts/acquire_all.lua")),
        }
    }
}

/// All scripts, for audits and tests. The last three are for clients that skip or shorten the grace
/// period, and differ from their namesakes only in a comment.
#[must_use]
pub fn scripts() -> [&'static Script; 23] {
    let (warming, plain) = (Acquires::warming(), Acquires::plain());
    [
        &warming.take_free,
        &DROP_FREE,
        &warming.acquire,
        &RELEASE,
        &DROP,
        &RENEW,
        &RENEW_SHARED,
        &warming.acquire_all,
        &DOWNGRADE,
        &ANNOTATE,
        &INSPECT,
        &FORCE,
        &RIGHTS,
        &EPOCH,
        &RECLAIM,
        &MARK,
        &VOTE,
        &RAISE,
        &EXTEND,
        &LEAVE,
        &plain.take_free,
        &plain.acquire,
        &plain.acquire_all,
    ]
}

/// Those that a handshake loads. With a grace period, that is no acquire script of a primary.
pub(super) fn preloaded(has_grace: bool) -> Vec<&'static Script> {
    let acquires = Acquires::plain().all().map(Script::name);
    let is_wanted = |script: &&Script| match has_grace {
        true => !acquires.contains(&script.name),
        false => !script.warms,
    };
    scripts().into_iter().filter(is_wanted).collect()
}

const COMMON: &str = include_str!("scripts/common.lua");
const LEASE: &str = include_str!("scripts/lease.lua");
const PLAIN: &str = include_str!("scripts/plain.lua");

macro_rules! script {
    ($constant:ident, $name:literal, $kind:ident) => {
        pub(super) static $constant: LazyLock<Script> = LazyLock::new(|| {
            let text = include_str!(concat!("scripts/", $name, ".lua"));
            Script::new($name, Kind::$kind, text)
        });
    };
}
script!(DROP_FREE, "drop_free", Release);
script!(RELEASE, "release", Release);
script!(DROP, "drop", Release);
script!(RENEW, "renew", Change);
script!(RENEW_SHARED, "renew_shared", Change);
script!(DOWNGRADE, "downgrade", Change);
script!(ANNOTATE, "annotate", Change);
script!(INSPECT, "inspect", Read);
script!(FORCE, "force", Change);
script!(RIGHTS, "rights", Read);
script!(EPOCH, "epoch", Change);
script!(RECLAIM, "reclaim", Change);
script!(MARK, "mark", Change);
script!(VOTE, "vote", Acquire);
script!(RAISE, "raise", Change);
script!(EXTEND, "extend", Change);
script!(LEAVE, "leave", Release);

/// One call of a script, by its hash.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) script: &'static Script,
    pub(super) command: Cmd,
    /// Those whose leases are reclaimed in front of it during a grace period.
    pub(super) owners: Vec<Owner>,
}

impl Call {
    pub(super) fn new<K: AsRef<str>>(script: &'static Script, keys: &[K]) -> Self {
        let bytes = keys.iter().map(|key| key.as_ref().len()).sum::<usize>();
        let call = Self::before_keys(script, keys.len(), 3 * bytes);
        keys.iter().fold(call, |call, key| call.arg(key.as_ref()))
    }

    /// A call whose next arguments must be so many `keys`. It has room for about so many `bytes`.
    pub(super) fn before_keys(script: &'static Script, keys: usize, bytes: usize) -> Self {
        // Room for what most calls say, so that it does not grow word by word.
        const WORDS: usize = 16;
        const BYTES: usize = 256;
        let mut command = Cmd::with_capacity(WORDS + 2 * keys, BYTES + bytes);
        command.arg("EVALSHA").arg(&script.sha).arg(keys);
        Self {
            script,
            command,
            owners: Vec::new(),
        }
    }

    /// The first key: all are in its slot.
    pub(super) fn key(&self) -> &[u8] {
        match self.command.args_iter().nth(3) {
            Some(Arg::Simple(key)) => key,
            _ => &[],
        }
    }

    pub(super) fn is_release(&self) -> bool {
        self.script.kind == Kind::Release
    }

    pub(super) fn is_acquire(&self) -> bool {
        self.script.kind == Kind::Acquire
    }

    pub(super) fn is_read(&self) -> bool {
        self.script.kind == Kind::Read
    }

    /// The same call, but one that serves no waiter.
    pub(super) fn quiet(self) -> Self {
        match self.script.name {
            "release" | "force" | "downgrade" => self.arg("quiet"),
            _ => self,
        }
    }

    /// The same call, but of a script that does not [warm](Script::warms) the server.
    pub(super) fn unwarming(&self) -> Self {
        let mut twins = Acquires::plain().all().into_iter();
        let script = twins
            .find(|it| it.name == self.script.name)
            .unwrap_or(self.script);
        Self {
            script,
            command: self.command_with("EVALSHA", &script.sha),
            owners: self.owners.clone(),
        }
    }

    pub(super) fn about(mut self, owner: &Owner) -> Self {
        self.owners.push(owner.clone());
        self
    }

    pub(super) fn arg(mut self, word: impl AsRef<[u8]>) -> Self {
        self.command.arg(word.as_ref());
        self
    }

    pub(super) fn number(mut self, number: u64) -> Self {
        self.command.arg(number);
        self
    }

    /// The command that runs it by its text, for a server that does not know it.
    pub(super) fn by_text(&self) -> Cmd {
        self.command_with("EVAL", &self.script.text)
    }

    fn command_with(&self, verb: &str, script: &str) -> Cmd {
        let mut command = redis::cmd(verb);
        command.arg(script);
        for word in self.command.args_iter().skip(2) {
            if let Arg::Simple(word) = word {
                command.arg(word);
            }
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn helpers_stand_where_asked_for_and_free_locks_do_without() {
        for script in scripts() {
            assert!(
                !script.text().contains("\n-- include "),
                "{}",
                script.name()
            );
            assert_eq!(script.sha().len(), 40);
        }
        for script in [&Acquires::warming().take_free, &DROP_FREE] {
            assert!(!script.text().contains("function"), "{}", script.name());
        }
    }
}
