//! What is asked of a server before it is trusted with a lock.

use leasehold_core::ClientId;
use redis::{Pipeline, RedisError, Value, aio::MultiplexedConnection};

use super::{
    config::Config,
    failure, findings,
    reply::{array, field, number, string},
    script::{self, Call, RIGHTS},
    topology::Topology,
};
use crate::{
    backend::{Failure, Sent},
    error::ErrorKind,
};

/// Which connection of which server process this is, as far as the server tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    connection: Option<i64>,
    pub(super) run: Option<String>,
    pub(super) has_replicas: bool,
}

/// Checks that the server is a primary that can carry locks, loads the scripts, and makes sure
/// that nothing of the connection `before` is executed any more.
pub(super) async fn greet(
    connection: &mut MultiplexedConnection,
    config: &Config,
    before: Option<&Identity>,
) -> Result<Identity, Failure> {
    let mut questions = Pipeline::new();
    questions.cmd("ROLE");
    questions.cmd("INFO").arg("server");
    questions.cmd("CLIENT").arg("ID");
    questions.cmd("INFO").arg("memory");
    for script in script::scripts() {
        questions.cmd("SCRIPT").arg("LOAD").arg(script.text());
    }
    questions.add_command(rights(config).command);
    let replies = connection
        .send_packed_commands(&questions, 0, questions.len())
        .await
        .map_err(|error| failure::from_error(&error, Sent::No))?;
    let [role, info, connection_id, memory, .., rights] = &replies[..] else {
        return Err(failure::garbage("too few replies"));
    };
    let has_replicas = check_role(role)?;
    let run = check_server(info, &config.topology)?;
    check_rights(rights, config)?;
    let identity = Identity {
        connection: number(connection_id),
        run,
        has_replicas,
    };
    match before {
        Some(before) => end(connection, before, &identity).await?,
        None => findings::eviction(string(memory).unwrap_or_default()).log(config),
    }
    Ok(identity)
}

/// What is said of one.
pub(super) const REPLICA: &str = "the server is a read-only replica";

/// A replica answers reads as if it knew, and loses what is written to it. Answers whether there
/// are replicas of this one.
fn check_role(reply: &Value) -> Result<bool, Failure> {
    if let Some(refusal) = refusal(reply)? {
        tracing::debug!(refusal = %refusal, "the server does not tell its role");
        return Ok(false);
    }
    let parts = array(reply).unwrap_or_default();
    match parts.first().and_then(string) {
        Some("master") => Ok(parts
            .get(2)
            .and_then(array)
            .is_some_and(|it| !it.is_empty())),
        Some("slave") => Err(Failure::unavailable(REPLICA).with_hint("connect to its primary")),
        Some("sentinel") => Err(Failure::unsupported("the server is a Sentinel")
            .with_hint("use a redis-sentinel:// URL")),
        _ => Err(failure::garbage(&format!("ROLE: {reply:?}"))),
    }
}

/// The id of the server's process, unless it does not tell.
fn check_server(reply: &Value, topology: &Topology) -> Result<Option<String>, Failure> {
    if refusal(reply)?.is_some() {
        return Ok(None);
    }
    let info = string(reply).unwrap_or_default();
    let field = |name| field(info, name);
    // Valkey has a name of its own for it.
    let mode = field("redis_mode").or_else(|| field("server_mode"));
    if mode == Some("cluster") && !matches!(topology, Topology::Member) {
        return Err(Failure::unsupported("the server is part of a cluster")
            .with_hint("the URL of a cluster begins with redis-cluster://"));
    }
    if let Some(version) = field("redis_version") {
        let mut numbers = version
            .split('.')
            .map_while(|part| part.parse::<u32>().ok());
        let version_numbers = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        if version_numbers < (6, 2) {
            let message = format!("Redis {version} is too old: Redis 6.2 and Valkey 7.2 at least");
            return Err(Failure::unsupported(message));
        }
    }
    Ok(field("run_id").map(Into::into))
}

/// Asks which rights the user lacks.
pub(super) fn rights(config: &Config) -> Call {
    let key = format!("{}{{0}}~fence", config.prefix());
    let channel = config.prefix().channel(&ClientId::new(0));
    Call::new::<&str>(&RIGHTS, &[]).arg(key).arg(channel)
}

/// The commands that the user may not give, from the answer to [`rights`]. Old servers name none.
pub(super) fn missing(reply: &Value) -> Vec<&str> {
    let commands = array(reply).unwrap_or_default();
    commands.iter().filter_map(string).collect()
}

/// Locks work without pushes, and without nothing else.
fn check_rights(reply: &Value, config: &Config) -> Result<(), Failure> {
    if let Value::ServerError(error) = reply {
        // The script could not be loaded: then each call sends its text.
        if error.code() == "NOSCRIPT" {
            return Ok(());
        }
        return Err(failure::from_reply(error));
    }
    let missing = missing(reply);
    let is_for_pushes = |command: &&str| matches!(*command, "publish" | "pubsub");
    if !missing.iter().all(is_for_pushes) {
        return Err(failure::lacks(&missing.join(", ")));
    }
    findings::rights(&missing).log(config);
    Ok(())
}

/// Ends the connection `before` at the server, so that nothing it sent can still be executed.
///
/// Connections are numbered by each server process from 1: the number means nothing to another.
async fn end(
    connection: &mut MultiplexedConnection,
    before: &Identity,
    now: &Identity,
) -> Result<(), Failure> {
    let (Some(number), true) = (
        before.connection,
        before.run.is_some() && before.run == now.run,
    ) else {
        return Ok(());
    };
    let mut kill = redis::cmd("CLIENT");
    kill.arg("KILL").arg("ID").arg(number);
    let reply = connection.send_packed_command(&kill).await;
    match reply.and_then(Value::extract_error) {
        Err(error) if may_live_on(&error) => Err(failure::from_error(&error, Sent::No)),
        _ => Ok(()),
    }
}

/// Whether the connection that was to be ended may still be there, and ending it is worth another
/// try. Without the right to end it, what was left on it can keep a name taken for one TTL.
fn may_live_on(error: &RedisError) -> bool {
    let failure = failure::from_error(error, Sent::No);
    failure.kind() == ErrorKind::Unavailable
}

/// Why this one question is not answered to this user; any other error is a failure.
fn refusal(reply: &Value) -> Result<Option<Failure>, Failure> {
    let Value::ServerError(error) = reply else {
        return Ok(None);
    };
    let failure = failure::from_reply(error);
    let passes = error.code() == "NOPERM" || failure.kind() == ErrorKind::Unsupported;
    if passes {
        Ok(Some(failure))
    } else {
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_the_moment_is_worth_another_try() {
        let cases = [
            ("-BUSY Redis is busy running a script", true),
            ("-LOADING Redis is loading the dataset", true),
            ("-ERR No such client", false),
            ("-NOPERM User locks has no permissions", false),
            ("-ERR unknown command 'CLIENT'", false),
        ];
        for (line, again) in cases {
            let reply = redis::parse_redis_value(format!("{line}\r\n").as_bytes());
            let error = reply.and_then(Value::extract_error).expect_err(line);
            assert_eq!(may_live_on(&error), again, "{line}");
        }
    }
}
