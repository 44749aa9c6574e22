//! Asking Sentinels which server is the primary.
//!
//! What they push is a hint: they are asked every second all the same. They learn of a failover one
//! after another, and one that is cut off never does, so of their answers the latest epoch counts.

use std::{collections::HashMap, sync::Arc, time::Duration};

use redis::{
    ProtocolVersion, PushInfo, PushKind, Value,
    aio::{MultiplexedConnection, SendError},
};
use tokio::{
    sync::{Mutex, Notify},
    task::JoinSet,
};

use super::{
    config::Config,
    dial, failure,
    open::{Line, client, unlimited, within},
    topology::{Address, Topology},
};
use crate::{
    backend::{Failure, Sent},
    clock::Clock,
};

/// How often they are asked although they have told nothing.
const RECHECK: Duration = Duration::from_secs(1);
/// How long one of them may take, connecting included.
const PATIENCE: Duration = Duration::from_secs(1);

/// Connections to the Sentinels of one service.
#[derive(Debug)]
pub(super) struct Watch {
    sentinels: Vec<Arc<Sentinel>>,
    told: Arc<Notify>,
    service: String,
    clock: Clock,
}

/// The primary as one of them knows it.
struct Found {
    epoch: u64,
    address: Address,
    /// How many Sentinels watch it, as far as that one knows.
    watchers: usize,
}

impl Watch {
    /// The Sentinels of `config`, if it has any. Connects when they are asked.
    pub(super) fn new(config: &Config) -> Option<Self> {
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
            })
        };
        Some(Self {
            sentinels: sentinels.addresses.iter().map(sentinel).collect(),
            told,
            service: sentinels.service.clone(),
            clock: config.clock.clone(),
        })
    }

    /// How many Sentinels watch the primary, by the word of the one that knows of most; zero when
    /// none answers.
    pub(super) async fn watchers(&self) -> usize {
        let mut most = 0;
        for sentinel in &self.sentinels {
            let answer = Arc::clone(sentinel).ask().await;
            most = answer.map_or(most, |found| found.watchers.max(most));
        }
        most
    }

    /// Where the primary is, by the word of a majority of the Sentinels, or of as many as answer.
    pub(super) async fn primary(&self) -> Result<Address, Failure> {
        let mut asked = JoinSet::new();
        for sentinel in &self.sentinels {
            asked.spawn(Arc::clone(sentinel).ask());
        }
        let (mut found, mut refused) = (Vec::<Found>::new(), None::<Failure>);
        while let Some(answer) = asked.join_next().await {
            match answer {
                Ok(Ok(answer)) => found.push(answer),
                // What is wrong for good says more than that one of them is away.
                Ok(Err(failure)) if refused.as_ref().is_none_or(Failure::is_passing) => {
                    refused = Some(failure);
                }
                _ => {}
            }
            if found.len() > self.sentinels.len() / 2 {
                break;
            }
        }
        let latest = found.into_iter().max_by_key(|it| it.epoch);
        latest
            .map(|it| it.address)
            .ok_or_else(|| refused.unwrap_or_else(|| Failure::unavailable("no Sentinel answers")))
    }

    /// Ends when the primary is another than the server at `address`.
    pub(super) async fn moved_from(&self, address: &Address) {
        loop {
            let told = self.told.notified();
            match self.primary().await {
                Ok(primary) if primary != *address => {
                    let service = &self.service;
                    tracing::info!(%service, %primary, "another server is the primary");
                    return;
                }
                _ => {}
            }
            let _ = within(&self.clock, RECHECK, told).await;
        }
    }
}

#[derive(Debug)]
struct Sentinel {
    config: Config,
    service: String,
    told: Arc<Notify>,
    line: Mutex<Option<Line>>,
}

impl Sentinel {
    async fn ask(self: Arc<Self>) -> Result<Found, Failure> {
        let mut question = redis::cmd("SENTINEL");
        question.arg("MASTER").arg(&self.service);
        let answer = within(&self.config.clock, PATIENCE, async {
            let mut line = self.line().await?;
            let reply = line.send_packed_command(&question).await;
            let reply = reply.and_then(Value::extract_error);
            reply.map_err(|error| self.refusal(&error))
        });
        let answer = answer
            .await
            .unwrap_or_else(|| Err(Failure::no_answer(format!("no answer for {PATIENCE:?}"))));
        if answer.as_ref().is_err_and(Failure::is_passing) {
            *self.line.lock().await = None;
        }
        answer
            .and_then(|reply| self.read(reply))
            .map_err(|failure| self.name(&failure))
    }

    /// The connection there is, or a new one.
    async fn line(&self) -> Result<MultiplexedConnection, Failure> {
        let mut line = self.line.lock().await;
        let open = match line.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        Ok(line.insert(open).0.clone())
    }

    /// Connects, and subscribes to the news of failovers.
    async fn connect(&self) -> Result<Line, Failure> {
        let told = Arc::clone(&self.told);
        let pushes = move |push: PushInfo| {
            if matches!(push.kind, PushKind::Message | PushKind::Disconnection) {
                told.notify_waiters();
            }
            Ok::<(), SendError>(())
        };
        let settings = unlimited().set_push_sender(pushes);
        let client = client(&self.config, ProtocolVersion::RESP3)?;
        let opened = dial::open(&client, self.config.dialer.as_ref(), settings).await;
        let mut line = opened.map_err(|error| failure::from_error(&error, Sent::No))?;
        // Without the right to it they are asked every second.
        let _ = line.0.subscribe("+switch-master").await;
        Ok(line)
    }

    fn refusal(&self, error: &redis::RedisError) -> Failure {
        if error
            .detail()
            .is_some_and(|text| text.contains("No such master"))
        {
            let message = format!("it watches no primary called {:?}", self.service);
            return Failure::invalid(message).with_hint("SENTINEL MASTERS lists what it watches");
        }
        failure::from_error(error, Sent::No)
    }

    fn read(&self, reply: Value) -> Result<Found, Failure> {
        let odd = || failure::garbage("SENTINEL MASTER");
        let fields: HashMap<String, String> = redis::from_redis_value(reply).map_err(|_| odd())?;
        let read = || {
            let (host, port) = (fields.get("ip")?, fields.get("port")?.parse().ok()?);
            Some(Found {
                epoch: fields.get("config-epoch")?.parse().ok()?,
                address: self.config.address.with_host(host, port),
                watchers: fields.get("num-other-sentinels")?.parse::<usize>().ok()? + 1,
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
