//! Tells a new server process by its script cache.
//!
//! That cache is empty after a restart and on a promoted replica, but it survives a flush, and reading
//! it needs no `INFO`. So clients load the acquire scripts only once a grace period is over. Until
//! then, the server itself refuses an acquire, even from a client that has noticed nothing.

use redis::{Cmd, Pipeline, Value};

use crate::backend::redis::{
    config::Config,
    reply::{array, number},
    script::{Acquires, sha},
};

/// What a server's script cache has shown. The default stands for a server that does not tell.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cache {
    /// The server has answered the question.
    pub(super) is_told: bool,
    /// It has neither an acquire script nor the [mark].
    pub(super) is_cold: bool,
    /// At least one acquire script is missing.
    pub(super) lacks_scripts: bool,
}

impl Cache {
    pub(super) fn question(config: &Config) -> Cmd {
        let mut exists = redis::cmd("SCRIPT");
        exists.arg("EXISTS").arg(sha(&mark(config)));
        for script in Acquires::warming().all() {
            exists.arg(script.sha());
        }
        exists
    }

    pub(super) fn read(reply: &Value) -> Self {
        let is_missing = |flag: &Value| number(flag) == Some(0);
        match array(reply) {
            Some([mark, scripts @ ..]) => Self {
                is_told: true,
                is_cold: is_missing(mark) && scripts.iter().all(is_missing),
                lacks_scripts: scripts.iter().any(is_missing),
            },
            _ => Self::default(),
        }
    }
}

/// The commands that load the acquire scripts. A server may evict those that only `EVAL` has sent.
pub(super) fn load_scripts(config: &Config) -> Pipeline {
    let mut loads = Pipeline::new();
    for script in Acquires::of(config).all() {
        loads.add_command(script.load());
    }
    loads
}

/// The command that loads the [mark], and then the [question](Cache::question).
pub(super) fn load_mark(config: &Config) -> Pipeline {
    let mut load = Pipeline::new();
    load.cmd("SCRIPT").arg("LOAD").arg(mark(config));
    load.add_command(Cache::question(config));
    load
}

/// A script that nobody runs. It shows that this process has had a grace period for this epoch key.
///
/// Without it, a server would stay cold until somebody is there at the period's end. If it tells no
/// run id, each call that is too short for a period would begin another one.
fn mark(config: &Config) -> String {
    let key = format!("{} {}", config.database, config.epoch_key());
    format!("return 'leasehold: grace period {}'", sha(&key))
}
