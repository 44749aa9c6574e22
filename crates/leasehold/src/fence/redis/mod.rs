//! Redis and Valkey: the mark lies beside the data, and one script checks it and writes.
//!
//! ```no_run
//! # async fn book(connection: redis::aio::MultiplexedConnection, guard: &leasehold::Guard)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! use leasehold::fence::{Fence, redis::Redis};
//!
//! let data = Redis::new(connection);
//! let mut claim = data.claim("invoices/42", guard).await?;
//! let (state, total): (String, i64) = claim
//!     .run(redis::pipe().hget("invoices/42", "state").hget("invoices/42", "total"))
//!     .await?;
//! # let _ = state;
//! let () = claim.run(redis::pipe().hset("invoices/42", "total", total + 1).ignore()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The mark of resource `x` is the key `fence:{x}`, which never expires; a server that may evict
//! it (`maxmemory-policy allkeys-*`) cannot fence. On a cluster, the mark is in the slot of key
//! `x`, and so must be all that is written under the claim: `{x}/lines` is. A resource's own name
//! has no braces. A server that comes back without its last writes has lost mark and data alike.
//!
//! While a cluster moves that slot, calls fail with `TRYAGAIN` and run nothing. For this, each call
//! also declares the key `fence:{x}:{moving}`, which is never written. If the user's ACL forbids that
//! key, the claim goes without it, and is then not safe during a resharding. It also goes without
//! it on a sharded Redis Enterprise database, which hashes the two keys to different slots.
//!
//! Locks in the same database need a prefix, which they have unless it was taken away: without one
//! the lock `x` and the resource `x` are the same key.

use std::sync::LazyLock;

use leasehold_core::FencingToken;
use redis::{
    Arg, FromRedisValue, Pipeline, RedisError, RedisResult, Script, Value, aio::ConnectionLike,
};

use self::caller::Call;
use super::{Claim, Error, Fence, Pass, Result, pass};

mod caller;

/// The script, for any language: its head says what goes in and what comes out. On a cluster, pass
/// `fence:{NAME}:{moving}` as a second key, so that the script does not run while its slot moves.
pub const SCRIPT: &str = super::REDIS_SCRIPT;

/// Lua in Redis unpacks fewer than 8000 values.
const MAX_WORDS: usize = 7900;

static ADMIT: LazyLock<Script> = LazyLock::new(|| Script::new(SCRIPT));

/// The keys of one server, by a connection that can be cloned: multiplexed, or a manager.
#[derive(Clone, Debug)]
pub struct Redis<C>(C);

impl<C> Redis<C> {
    /// Fences what is reached over `connection`.
    #[must_use]
    pub const fn new(connection: C) -> Self {
        Self(connection)
    }
}

impl<C: ConnectionLike + Clone + Send + Sync> Fence for Redis<C> {
    type Claim = Claimed<C>;

    async fn claim(&self, resource: &str, pass: impl Into<Pass> + Send) -> Result<Claimed<C>> {
        let pass = pass.into();
        let token = pass.for_resource(resource)?;
        if resource.contains(['{', '}']) {
            let hint = "name the resource by what is between the braces: its keys share a slot";
            return Err(Error::invalid(format!("{resource:?} has braces"), hint));
        }
        let mark = format!("fence:{{{resource}}}");
        let moving = format!("{mark}:{{moving}}");
        let mut claimed = Claimed {
            connection: self.0.clone(),
            resource: resource.into(),
            keys: vec![mark, moving],
            token,
        };
        let no_commands = Pipeline::new();
        let mut reply = claimed.admit(&no_commands).await?;
        if reply.as_ref().is_err_and(refuses_second_key) {
            // A claim has no commands, so it is safe to repeat.
            claimed.keys.truncate(1);
            reply = claimed.admit(&no_commands).await?;
        }
        let _: Vec<Value> = claimed.replies(reply)?;
        pass.check()?;
        Ok(claimed)
    }
}

/// A claimed resource. [`Claim`]'s content is the value of the key named like it.
#[derive(Clone, Debug)]
#[must_use = "only reads and writes through the claim are fenced"]
pub struct Claimed<C> {
    connection: C,
    resource: String,
    /// The mark, and a key that never exists, which makes a cluster refuse a slot that is moving.
    keys: Vec<String>,
    token: FencingToken,
}

impl<C: ConnectionLike + Send> Claimed<C> {
    /// Runs `commands` at the server as one, and answers their replies, unless a larger fencing
    /// token has been seen. Fences commands on any keys; keep to one resource's. If the
    /// connection resends the call, it gets the first replies, and nothing runs twice.
    ///
    /// # Errors
    ///
    /// [`Error::Stale`], and then none was run. [`Error::Store`] when one fails: those before it
    /// have been run, as in every script. [`Error::Invalid`], before anything is sent, for a
    /// command of more than 7900 arguments including its name.
    ///
    /// # Cancel safety
    ///
    /// They may or may not be run, but never some of them only.
    pub async fn run<T: FromRedisValue>(&mut self, commands: &Pipeline) -> Result<T> {
        let reply = self.admit(commands).await?;
        self.replies(reply)
    }

    /// Sends the script. The outer error means that `commands` are invalid, and nothing was sent.
    async fn admit(&mut self, commands: &Pipeline) -> Result<RedisResult<(u8, Value)>> {
        let mut call = ADMIT.prepare_invoke();
        let once = Call::next();
        call.key(&self.keys).arg(self.token.get()).arg(once.words());
        for command in commands.cmd_iter() {
            let words = command.args_iter().len();
            if words > MAX_WORDS {
                let message = format!("a command has {words} arguments; the limit is {MAX_WORDS}");
                return Err(Error::invalid(
                    message,
                    "split it into several in the same pipeline",
                ));
            }
            call.arg(words);
            for word in command.args_iter() {
                match word {
                    Arg::Simple(word) => call.arg(word),
                    _ => {
                        let hint = "scanning needs many calls, and a claim is one";
                        return Err(Error::invalid("a command with a cursor", hint));
                    }
                };
            }
        }
        Ok(call.invoke_async(&mut self.connection).await)
    }

    fn replies<T: FromRedisValue>(&self, reply: RedisResult<(u8, Value)>) -> Result<T> {
        let (let_in, value) = reply.map_err(failed)?;
        if let_in == 1 {
            return T::from_redis_value(value).map_err(Error::store);
        }
        let seen = String::from_redis_value(value).map_err(Error::store)?;
        Err(Error::stale(
            &self.resource,
            self.token,
            pass::parse(&seen)?,
        ))
    }

    /// The fencing token it is claimed with.
    #[must_use]
    pub const fn fencing_token(&self) -> FencingToken {
        self.token
    }
}

impl<C: ConnectionLike + Send> Claim for Claimed<C> {
    async fn read(&mut self) -> Result<Vec<u8>> {
        let mut get = redis::pipe();
        get.get(&self.resource);
        let (content,): (Option<Vec<u8>>,) = self.run(&get).await?;
        Ok(content.unwrap_or_default())
    }

    async fn write(&mut self, content: &[u8]) -> Result<()> {
        let mut set = redis::pipe();
        set.set(&self.resource, content);
        let _: Vec<Value> = self.run(&set).await?;
        Ok(())
    }
}

/// The ACL may name only the mark, and Redis Enterprise may hash the two keys to different slots.
/// The code of that error is `CROSSSLOT` or `ERR`, so its text is compared.
fn refuses_second_key(error: &RedisError) -> bool {
    let detail = error.detail().unwrap_or_default();
    error.code() == Some("NOPERM") || detail.contains("hash to the same slot")
}

fn failed(error: RedisError) -> Error {
    if error.code() == Some("FENCE") {
        return Error::invalid(error.to_string(), "does something else use this key?");
    }
    Error::store(error)
}
