//! What is asked of a server before it is trusted with a lock.

use std::sync::Arc;

use redis::{Pipeline, RedisError, Value, aio::MultiplexedConnection};

use super::{Missing, RawConnection};
use crate::{
    backend::{
        Cause, Failure, Sent,
        health::Verdict,
        redis::{
            config::{Config, Protocol},
            failure, findings,
            recovery::Sighting,
            replication::ReplicaCounts,
            reply::{array, field, number, string},
            script::{Call, Script, preloaded},
            topology::Topology,
        },
    },
    error::ErrorKind,
};

/// What the handshake found out, as far as the server tells.
#[derive(Clone, Debug)]
pub(in crate::backend::redis) struct ServerInfo {
    client_id: Option<i64>,
    /// The id of the server's process.
    pub(in crate::backend::redis) run: Option<String>,
    pub(in crate::backend::redis) has_replicas: Option<bool>,
    pub(in crate::backend::redis) missing: Missing,
    pub(super) tells_role: bool,
    pub(super) can_evict: bool,
    pub(in crate::backend::redis) sighting: Sighting,
    /// They outlast a connection to the same process.
    pub(in crate::backend::redis) replica_counts: Arc<ReplicaCounts>,
}

/// Checks that the server is a primary that can carry locks, and loads the scripts that it lacks.
pub(super) async fn run(
    raw: &mut RawConnection,
    config: &Config,
    before: Option<&ServerInfo>,
    has_grace: bool,
) -> Result<ServerInfo, Failure> {
    let connection = &mut raw.inner;
    let mut questions = Pipeline::new();
    questions.cmd("ROLE");
    questions.cmd("INFO").arg("server");
    questions.cmd("CLIENT").arg("ID");
    questions.cmd("INFO").arg("memory");
    questions.cmd("SCRIPT").arg("EXISTS");
    let scripts = preloaded(has_grace);
    for script in &scripts {
        questions.arg(script.sha());
    }
    questions.add_command(Missing::query(config, false).command);
    if has_grace {
        Sighting::ask(&mut questions, config);
    }
    let replies = send(connection, &questions).await?;
    let received = config.clock.now();
    let [
        role,
        info,
        client_id,
        memory,
        cached,
        missing,
        sighting @ ..,
    ] = &replies[..]
    else {
        return Err(failure::garbage("too few replies"));
    };
    refusal(role)?;
    let has_replicas = match check_role(role)? {
        None => check_replication(connection).await?,
        known => known,
    };
    let run = check_server(info, &config.topology)?;
    let missing = load_scripts(connection, config, &scripts, cached, missing).await?;
    let mut missing = Missing::read(&missing)?;
    if !missing.is_known() {
        missing = ask_missing(connection, config, true).await?;
    }
    missing.check(config.prefix())?;
    config.acknowledged.log(&missing.finding(), config);
    let eviction = findings::eviction(string(memory).unwrap_or_default());
    let same = before.filter(|it| it.run == run);
    let replica_counts = same.map_or_else(Arc::default, |it| Arc::clone(&it.replica_counts));
    replica_counts.note(received, count_replicas(role).unwrap_or(0));
    let server = ServerInfo {
        client_id: number(client_id),
        tells_role: role_name(role) == Some("master"),
        can_evict: eviction.verdict == Verdict::Danger,
        sighting: Sighting::read(sighting, received),
        replica_counts,
        run,
        has_replicas,
        missing,
    };
    // A restarted or promoted server may have other settings.
    if before.is_none_or(|it| it.run != server.run) {
        config.acknowledged.log(&eviction, config);
    }
    Ok(server)
}

/// Tells a proxy that filters commands from an outage, after a handshake ended in a closed
/// connection: the proxy answers `PING`, and closes again at a command of the handshake.
pub(super) async fn find_filter(config: &Config) -> Option<Failure> {
    let mut connection = RawConnection::open(config).await.ok()?;
    let ping = redis::cmd("PING");
    // A server with too many clients sends an error, and then closes too.
    let pong = connection.inner.send_packed_command(&ping).await;
    pong.and_then(Value::extract_error).ok()?;
    let commands = [
        "HELLO 2",
        "ROLE",
        "INFO server",
        "CLIENT ID",
        "SCRIPT EXISTS 0",
    ];
    for words in &commands[usize::from(config.protocol == Protocol::Resp2)..] {
        let (name, arguments) = words.split_once(' ').unwrap_or((words, ""));
        let mut command = redis::cmd(name);
        command.arg(Vec::from_iter(arguments.split_whitespace()));
        if let Err(error) = connection.inner.send_packed_command(&command).await {
            let message = format!("the server answers PING, but closes the connection at {name}");
            return error.is_connection_dropped().then(|| {
                Failure::unsupported(message).with_hint(
                    "a proxy that filters commands, such as twemproxy, cannot carry locks: \
                     connect to Redis directly or through a TCP proxy",
                )
            });
        }
    }
    None
}

/// Loads the `scripts` that are not `cached`. Returns the reply to [`Missing::query`], which is
/// `missing` unless that script had to be loaded too.
async fn load_scripts(
    connection: &mut MultiplexedConnection,
    config: &Config,
    scripts: &[&Script],
    cached: &Value,
    missing: &Value,
) -> Result<Value, Failure> {
    let is_cold = is_noscript(missing);
    // Without SCRIPT EXISTS one script stands for all. Others are sent at their first use.
    let is_absent = |index: usize| match array(cached) {
        Some(flags) => flags.get(index).and_then(number) != Some(1),
        None => is_cold,
    };
    let mut loads = Pipeline::new();
    for (_, script) in scripts.iter().enumerate().filter(|it| is_absent(it.0)) {
        loads.add_command(script.load());
    }
    if loads.is_empty() && !is_cold {
        return Ok(missing.clone());
    }
    run_query(connection, loads, &Missing::query(config, false)).await
}

/// Runs `query` after the commands in `before`.
async fn run_query(
    connection: &mut MultiplexedConnection,
    mut before: Pipeline,
    query: &Call,
) -> Result<Value, Failure> {
    let mut replies = send(connection, before.add_command(query.command.clone())).await?;
    if replies.last().is_some_and(is_noscript) {
        replies = send(connection, Pipeline::new().add_command(query.by_text())).await?;
    }
    Ok(replies.pop().unwrap_or(Value::Nil))
}

/// Finds the missing commands, without a key unless the server `needs_key`, as ElastiCache
/// Serverless does.
pub(super) async fn ask_missing(
    connection: &mut MultiplexedConnection,
    config: &Config,
    mut needs_key: bool,
) -> Result<Missing, Failure> {
    loop {
        let query = Missing::query(config, needs_key);
        let missing = Missing::read(&run_query(connection, Pipeline::new(), &query).await?)?;
        if missing.is_known() || std::mem::replace(&mut needs_key, true) {
            return Ok(missing);
        }
    }
}

pub(in crate::backend::redis) fn is_noscript(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if error.code() == "NOSCRIPT")
}

async fn send(
    connection: &mut MultiplexedConnection,
    commands: &Pipeline,
) -> Result<Vec<Value>, Failure> {
    let replies = connection.send_packed_commands(commands, 0, commands.len());
    replies
        .await
        .map_err(|error| failure::from_handshake(&error))
}

/// A replica answers reads as if it knew, and loses what is written to it. Answers whether there
/// are replicas of this one; `None` after a refusal, or an unknown reply such as Envoy's list of
/// its shards' replies.
fn check_role(reply: &Value) -> Result<Option<bool>, Failure> {
    match role_name(reply) {
        Some("master") => Ok(Some(count_replicas(reply) > Some(0))),
        Some("slave") => Err(replica()),
        Some("sentinel") => Err(Failure::unsupported("the server is a Sentinel")
            .with_hint("use a redis-sentinel:// URL")),
        _ => Ok(None),
    }
}

fn role_name(role: &Value) -> Option<&str> {
    string(array(role)?.first()?)
}

/// `None` unless this is a primary's reply to `ROLE`.
pub(super) fn count_replicas(role: &Value) -> Option<u32> {
    let parts = array(role).filter(|_| role_name(role) == Some("master"))?;
    array(parts.get(2)?)?.len().try_into().ok()
}

pub(super) fn is_replica(role: &Value) -> bool {
    role_name(role) == Some("slave")
}

/// [`check_role`] for a server that does not answer `ROLE`; `None` if it does not tell this way either.
async fn check_replication(
    connection: &mut MultiplexedConnection,
) -> Result<Option<bool>, Failure> {
    let replies = send(connection, Pipeline::new().cmd("INFO").arg("replication")).await?;
    let reply = replies.first().unwrap_or(&Value::Nil);
    refusal(reply)?;
    let info = string(reply).unwrap_or_default();
    if field(info, "role") == Some("slave") {
        return Err(replica());
    }
    Ok(field(info, "connected_slaves").map(|count| count != "0"))
}

fn replica() -> Failure {
    Failure::unavailable("the server is a read-only replica")
        .with_hint("connect to its primary")
        .with_cause(Cause::ReadOnly)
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
    // A serverless cache reports 0 for every process.
    Ok(field("run_id").filter(|it| *it != "0").map(Into::into))
}

/// Ends the connection `before` at the server, so that nothing it sent can still be executed.
///
/// Connections are numbered by each server process from 1: the number means nothing to another.
pub(super) async fn end(
    connection: &mut MultiplexedConnection,
    before: &ServerInfo,
    now: &ServerInfo,
) -> Result<(), Failure> {
    let (Some(number), true) = (
        before.client_id,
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
    if failure::is_declined(&failure) {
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
