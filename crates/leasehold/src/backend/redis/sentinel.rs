//! Finds the primary through Sentinels.
//!
//! They are polled every second, and at once when one publishes an event. They learn of a failover
//! at different times, so the most advanced answer wins. The old primary accepts writes throughout
//! a planned failover; clients must leave it before its replica is promoted.

use std::{collections::HashMap, sync::Arc, time::Duration};

use redis::{PushInfo, PushKind, Value};
use tokio::sync::{Mutex, Notify, mpsc};

use super::{
    config::Config,
    connection::RawConnection,
    failure, findings,
    push::Router,
    replication::LastQuorum,
    topology::{Address, Topology},
};
use crate::{
    backend::{Failure, Finding, Sent, common::connection::stall, hedge, latency::Latency},
    clock::Clock,
    error::ErrorKind,
    task::{JoinSet, spawn},
};

/// How often they are asked although they have told nothing.
const RECHECK: Duration = Duration::from_secs(1);
/// How long the others may take once a majority has answered. Only the Sentinel that leads a
/// failover knows that it has begun.
const SLACK: Duration = Duration::from_millis(100);

/// Connections to the Sentinels of one service.
#[derive(Debug)]
pub(super) struct Watch {
    sentinels: Vec<Arc<Sentinel>>,
    told: Arc<Notify>,
    /// The rank of the last answer that was used.
    last: Mutex<Option<(u64, Stage)>>,
    quorum: Option<Arc<LastQuorum>>,
    service: String,
    clock: Clock,
}

/// The primary as one of them knows it.
struct Found {
    epoch: u64,
    stage: Stage,
    address: Address,
    /// How many Sentinels watch it, as far as that one knows.
    watchers: usize,
    /// The id of the primary's process, if that one knows it.
    run: Option<String>,
    down_after: Option<Duration>,
    failover_timeout: Option<Duration>,
}

/// What a Sentinel's address is worth, in the order in which these occur within one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// A replica has been promoted, and the address is still that of the old primary.
    Stale,
    Current,
    /// A replica is being promoted, so further writes at the address would be lost.
    Promoting,
}

impl Found {
    const fn rank(&self) -> (u64, Stage) {
        (self.epoch, self.stage)
    }
}

impl Watch {
    /// The Sentinels of `config`, if it has any. Connects when they are asked.
    pub(super) fn new(config: &Config, router: &Router) -> Option<Self> {
        let Topology::Sentinel(sentinels) = &config.topology else {
            return None;
        };
        let told = Arc::new(Notify::new());
        let sentinel = |address: &Address| {
            let mut config = config.at(address.clone());
            config.username.clone_from(&sentinels.username);
            config.password.clone_from(&sentinels.password);
            config.database = 0;
            Arc::new(Sentinel {
                config,
                service: sentinels.service.clone(),
                told: Arc::clone(&told),
                line: Mutex::new(None),
                latency: Latency::default(),
            })
        };
        Some(Self {
            sentinels: sentinels.addresses.iter().map(sentinel).collect(),
            told,
            last: Mutex::default(),
            quorum: router.quorum.clone(),
            service: sentinels.service.clone(),
            clock: config.clock.clone(),
        })
    }

    /// What `doctor` says of the Sentinels.
    pub(super) async fn diagnose(&self) -> Vec<Finding> {
        // Leaves time for the other checks.
        let ask = |it: &Arc<Sentinel>| Arc::clone(it).ask(it.config.call_timeout / 4);
        let asked: JoinSet<_> = self.sentinels.iter().map(ask).collect();
        let found: Vec<Found> = asked.join_all().await.into_iter().flatten().collect();
        let watchers = found.iter().map(|it| it.watchers).max().unwrap_or(0);
        let timeout = found.iter().filter_map(|it| it.failover_timeout).max();
        let conflict = conflict(&found, 0).map(|it| findings::GROUP.danger(it));
        let mut all = vec![findings::sentinels(watchers)];
        all.push(findings::listed_sentinels(self.sentinels.len(), watchers));
        let down_after = found.iter().filter_map(|it| it.down_after).max();
        all.extend(down_after.map(findings::down_after));
        all.extend(timeout.map(findings::failover_timeout));
        all.extend(conflict);
        all
    }

    /// The address of the primary. There is none while a replica is being promoted.
    pub(super) async fn primary(&self) -> Result<Address, Failure> {
        let found = self.latest().await?;
        let failure = Failure::unavailable("a Sentinel failover is in progress");
        match found.stage {
            Stage::Current => Ok(found.address),
            Stage::Promoting => Err(failure),
            Stage::Stale => Err(failure.with_hint(
                "grant the Sentinel user +sentinel|get-master-addr-by-name to reconnect sooner",
            )),
        }
    }

    /// Returns when the server at `address` must no longer be used.
    pub(super) async fn moved_from(&self, address: &Address) {
        let (service, mut failed_polls) = (&self.service, 0_u64);
        loop {
            let event = self.event();
            match self.latest().await {
                Ok(found) if found.stage == Stage::Current && found.address == *address => {
                    failed_polls = 0;
                }
                Ok(_) => return tracing::info!(%service, former = %address, "failover"),
                Err(error) => {
                    failed_polls += 1;
                    // A single failure may just be a closed connection.
                    if failed_polls == 2 {
                        tracing::warn!(
                            %service, %error,
                            "no Sentinel responds: a failover would go unnoticed"
                        );
                    }
                }
            }
            let _ = self.clock.within(RECHECK, event).await;
        }
    }

    /// Whether half of the Sentinels name the primary at `address` now.
    pub(super) async fn half_name(&self, address: &Address) -> bool {
        let ask = |it: &Arc<Sentinel>| Arc::clone(it).ask(it.config.call_timeout);
        // Detached at any end, so that a slow Sentinel keeps its connection.
        let (sender, mut answers) = mpsc::unbounded_channel();
        for answer in self.sentinels.iter().map(ask) {
            let sender = sender.clone();
            spawn(async move { sender.send(answer.await).is_ok() });
        }
        drop(sender);
        let mut found = Vec::new();
        while !self.is_half(&found, address) {
            match answers.recv().await {
                Some(answer) => found.extend(answer),
                None => return false,
            }
        }
        true
    }

    fn is_half(&self, found: &[Found], address: &Address) -> bool {
        let names_it = |it: &&Found| it.stage == Stage::Current && it.address == *address;
        2 * found.iter().filter(names_it).count() >= self.sentinels.len()
    }

    /// Closes the connections. The next query opens them again.
    pub(super) async fn disconnect(&self) {
        for sentinel in &self.sentinels {
            *sentinel.line.lock().await = None;
        }
    }

    /// Completes at the next event from any Sentinel.
    pub(super) fn event(&self) -> impl Future<Output = ()> {
        self.told.notified()
    }

    /// The most advanced of the answers.
    async fn latest(&self) -> Result<Found, Failure> {
        let mut last = self.last.lock().await;
        // Ends before the attempt to connect does, so that its error names a Sentinel.
        let ask = |it: &Arc<Sentinel>| Arc::clone(it).ask(it.config.connect_timeout / 10 * 9);
        let mut asked: JoinSet<_> = self.sentinels.iter().map(ask).collect();
        let (mut found, mut refused) = (Vec::<Found>::new(), None::<Failure>);
        let (began, mut limit) = (self.clock.now(), Duration::MAX);
        while let Some(Some(answer)) = self.clock.within(limit, asked.join_next()).await {
            match answer.unwrap_or_else(|_| Err(Failure::panicked())) {
                Ok(answer) => found.push(answer),
                // A permanent error says more than a transient one.
                Err(failure) if refused.as_ref().is_none_or(Failure::is_transient) => {
                    refused = Some(failure);
                }
                Err(_) => {}
            }
            // Once one has responded, the others get as long again, or time for a new connection.
            if !found.is_empty() || refused.as_ref().is_some_and(|it| !it.is_transient()) {
                limit = limit.min((hedge::DELAY + SLACK).max(self.clock.now() - began));
            }
            // Going back to an earlier state takes everybody's answer, or their timeouts.
            let best = found.iter().map(Found::rank).max();
            if found.len() > self.sentinels.len() / 2 && best >= *last {
                limit = SLACK;
            }
        }
        // Slow ones finish connecting, for the next poll.
        asked.detach_all();
        // In one group an epoch has one primary. Sentinels at older epochs have no say.
        let newest = found.iter().map(|it| it.epoch).max().unwrap_or(0);
        if let Some(message) = conflict(&found, newest) {
            return Err(Failure::invalid(message).with_hint("list the Sentinels of one primary"));
        }
        let is_majority = found.len() > self.sentinels.len() / 2;
        let has_quorum = |it: &Found| self.is_half(&found, &it.address);
        if found
            .iter()
            .max_by_key(|it| it.rank())
            .is_some_and(has_quorum)
        {
            self.quorum.iter().for_each(|it| it.note(began));
        }
        let best = found.into_iter().max_by_key(Found::rank);
        // Epochs start over when the Sentinels are redeployed, but a minority may just be stale.
        if let (Some(best), Some((epoch, _))) = (&best, *last)
            && best.epoch < epoch
            && !is_majority
        {
            return Err(Failure::unavailable(
                "only Sentinels with an outdated epoch respond",
            ));
        }
        best.inspect(|best| *last = Some(best.rank()))
            .ok_or_else(|| refused.unwrap_or_else(|| Failure::unavailable("no Sentinel responds")))
    }
}

/// Describes two answers from `epoch` on that name different primaries. Address and process must both
/// differ: a server may have several addresses, and Sentinels notice its restart at different times.
fn conflict(found: &[Found], epoch: u64) -> Option<String> {
    let settled = found
        .iter()
        .filter(|it| it.epoch >= epoch && it.stage == Stage::Current && it.run.is_some());
    let mut pairs = settled
        .clone()
        .flat_map(|a| settled.clone().map(move |b| (a, b)));
    let (a, b) = pairs.find(|(a, b)| a.address != b.address && a.run != b.run)?;
    let (a, b) = (&a.address, &b.address);
    Some(format!(
        "the Sentinels name different primaries, {a} and {b}"
    ))
}

#[derive(Debug)]
struct Sentinel {
    config: Config,
    service: String,
    told: Arc<Notify>,
    line: Mutex<Option<RawConnection>>,
    latency: Latency,
}

impl Sentinel {
    async fn ask(self: Arc<Self>, limit: Duration) -> Result<Found, Failure> {
        let clock = &self.config.clock;
        let silent = |limit: Duration| Failure::no_answer(format!("no response within {limit:?}"));
        // One query at a time, so that polls do not pile up at a silent Sentinel.
        let Some(mut line) = clock.within(RECHECK, self.line.lock()).await else {
            return Err(self.name(&silent(RECHECK)));
        };
        let anew = || async {
            let (found, new) = self.connect().await?;
            Ok::<_, Failure>((found, Some(new)))
        };
        let mut first = Box::pin(async {
            match &*line {
                Some(line) => Ok((self.find(line).await?, None)),
                None => anew().await,
            }
        });
        // The latency delays only the first backup, so that the end of an outage is noticed soon.
        let latency = line
            .as_ref()
            .map_or(Duration::ZERO, |_| self.latency.smoothed());
        let slack = stall::normal_silence(latency).saturating_sub(hedge::DELAY);
        let answer = async move {
            match clock.within(slack, &mut first).await {
                Some(answer) => answer,
                None => hedge::backed_up(clock, Duration::ZERO, first, anew).await,
            }
        };
        let answer = clock.within(limit, answer).await;
        match answer.unwrap_or_else(|| Err(silent(limit))) {
            Ok((found, new)) => {
                *line = new.or_else(|| line.take());
                Ok(found)
            }
            Err(failure) => {
                line.take_if(|_| failure.is_transient());
                Err(self.name(&failure))
            }
        }
    }

    /// `MASTER` shows the new epoch with the old address until all replicas follow the new primary.
    /// The address is read second, so it is never older than the epoch.
    async fn find(&self, line: &RawConnection) -> Result<Found, Failure> {
        let (clock, query) = (&self.config.clock, self.query(line, "MASTER"));
        let mut found = self.read(self.latency.measure(clock, query).await?)?;
        if found.stage == Stage::Stale {
            let reply = match self.query(line, "GET-MASTER-ADDR-BY-NAME").await {
                Err(failure) if failure.kind() == ErrorKind::Denied => return Ok(found),
                reply => reply?,
            };
            let (host, port): (String, u16) = redis::from_redis_value(reply)
                .map_err(|_| failure::garbage("SENTINEL GET-MASTER-ADDR-BY-NAME"))?;
            found.address = self.config.address.with_host(&host, port);
            (found.stage, found.run) = (Stage::Current, None);
        }
        Ok(found)
    }

    async fn query(&self, line: &RawConnection, subcommand: &str) -> Result<Value, Failure> {
        let mut command = redis::cmd("SENTINEL");
        command.arg(subcommand).arg(&self.service);
        let reply = line.inner.clone().send_packed_command(&command).await;
        let reply = reply.and_then(Value::extract_error);
        reply.map_err(|error| self.refusal(&error))
    }

    /// Connects, subscribes to failover events and finds the primary. The query is pipelined behind
    /// the subscriptions, so no event falls between them.
    async fn connect(&self) -> Result<(Found, RawConnection), Failure> {
        let told = Arc::clone(&self.told);
        let on_push = move |push: PushInfo| {
            if matches!(push.kind, PushKind::Message | PushKind::Disconnection) {
                told.notify_waiters();
            }
        };
        let line = RawConnection::open_resp3(&self.config, on_push).await?;
        // Without the right to it they are asked every second.
        let subscribe = |channel: &'static str| {
            let mut connection = line.inner.clone();
            async move { connection.subscribe(channel).await }
        };
        let (.., found) = tokio::join!(biased;
            subscribe("+elected-leader"),
            subscribe("+promoted-slave"),
            subscribe("+switch-master"),
            self.find(&line),
        );
        Ok((found?, line))
    }

    fn refusal(&self, error: &redis::RedisError) -> Failure {
        if error
            .detail()
            .is_some_and(|text| text.contains("No such master"))
        {
            let message = format!("it monitors no primary named {:?}", self.service);
            return Failure::invalid(message).with_hint("SENTINEL MASTERS lists the names");
        }
        failure::from_error(error, Sent::No)
    }

    fn read(&self, reply: Value) -> Result<Found, Failure> {
        let odd = || failure::garbage("SENTINEL MASTER");
        let fields: HashMap<String, String> = redis::from_redis_value(reply).map_err(|_| odd())?;
        let millis = |name| fields.get(name)?.parse().ok().map(Duration::from_millis);
        let read = || {
            let (host, port) = (fields.get("ip")?, fields.get("port")?.parse().ok()?);
            Some(Found {
                epoch: fields.get("config-epoch")?.parse().ok()?,
                stage: match fields.get("failover-state").map(String::as_str) {
                    // A candidate that has not won its election may never do anything.
                    None | Some("none" | "wait_start") => Stage::Current,
                    Some("reconf_slaves" | "update_config") => Stage::Stale,
                    Some(_) => Stage::Promoting,
                },
                address: self.config.address.with_host(host, port),
                watchers: fields.get("num-other-sentinels")?.parse::<usize>().ok()? + 1,
                run: fields.get("runid").filter(|it| !it.is_empty()).cloned(),
                down_after: millis("down-after-milliseconds"),
                failover_timeout: millis("failover-timeout"),
            })
        };
        read().ok_or_else(odd)
    }

    /// The same failure with the one it is about.
    fn name(&self, failure: &Failure) -> Failure {
        let message = format!("the Sentinel at {}: {failure}", self.config.address);
        let named = Failure::new(failure.kind(), Sent::No, message);
        match failure.hint() {
            Some(hint) => named.with_hint(hint),
            None => named,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
    };

    use super::*;

    /// Answers as a Sentinel at epoch 1.
    fn serve(listener: &TcpListener) {
        for stream in listener.incoming().flatten() {
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let reply = match line.as_str() {
                    "HELLO" => "%1 +proto :3 ",
                    "CLIENT" => "+OK ",
                    "SUBSCRIBE" => "-NOPERM ",
                    "MASTER" => {
                        "%4 +ip +127.0.0.1 +port +7 +config-epoch +1 +num-other-sentinels +2 "
                    }
                    _ => continue,
                };
                let _ = (&stream).write_all(reply.replace(' ', "\r\n").as_bytes());
            }
        }
    }

    #[test]
    fn sentinels_at_an_older_epoch_are_no_conflict() {
        let found = [(0, 1), (0, 2), (5, 3)].map(|(epoch, port)| Found {
            epoch,
            stage: Stage::Current,
            address: Address::Unix("/".into()).with_port(port),
            watchers: 3,
            run: Some(port.to_string()),
            down_after: None,
            failover_timeout: None,
        });
        assert_eq!(conflict(&found, 5), None);
        assert!(conflict(&found[..2], 0).is_some());
    }

    #[tokio::test]
    async fn only_a_majority_leads_back_to_an_older_epoch() {
        for responding in [1, 2] {
            let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            for listener in &listeners[..responding] {
                let listener = listener.try_clone().unwrap();
                std::thread::spawn(move || serve(&listener));
            }
            let [a, b, c] = listeners.each_ref().map(|it| it.local_addr().unwrap());
            let config = Config::from_url(&format!("redis-sentinel://{a},{b},{c}/main")).unwrap();
            let watch = Watch::new(&config, &Router::of(&config)).unwrap();
            *watch.last.lock().await = Some((2, Stage::Current));
            let primary = watch.primary().await;
            assert_eq!(primary.is_ok(), responding == 2, "{primary:?}");
        }
    }
}
