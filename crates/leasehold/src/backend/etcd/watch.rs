//! Hears of changes: one stream for all that this handle watches.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tonic::Streaming;

use super::{
    failure::{self, Remedy},
    keys::Span,
    members::AuthToken,
    rpc,
    store::Store,
    stream::Outgoing,
    wire::{WatchCall, WatchCancel, WatchCreate, WatchFilter, WatchRequest, WatchResponse},
};
use crate::backend::{CallContext, Event, common::clients::listeners::Listeners};

/// How long to wait before a stream that broke is opened again.
const PAUSE: Duration = Duration::from_millis(100);

/// How long no watch is tried after the server has refused them. Waiters poll meanwhile.
const POLLING: Duration = Duration::from_secs(10);

/// What is heard of something watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// From now on, and this is the store's revision; again whenever the stream was opened anew.
    Began(i64),
    Changed,
    /// The store does not watch it, or no longer.
    Ended,
}

/// Where watches are begun and ended.
#[derive(Debug)]
pub(super) struct Watcher {
    commands: mpsc::UnboundedSender<Command>,
    last: AtomicI64,
    is_accepted: Arc<AtomicBool>,
}

#[derive(Debug)]
pub enum Command {
    Watch(i64, Watch),
    Unwatch(i64),
}

/// Something watched.
#[derive(Debug)]
pub struct Watch {
    pub span: Span,
    /// Also when it is rewritten, not only when it is gone.
    pub puts: bool,
    pub events: mpsc::UnboundedSender<WatchEvent>,
    /// Its ID on the current stream.
    stream_id: i64,
    /// The current stream has confirmed it.
    is_created: bool,
}

/// The events of one watch, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Watched {
    id: i64,
    events: mpsc::UnboundedReceiver<WatchEvent>,
    is_accepted: Arc<AtomicBool>,
    commands: mpsc::UnboundedSender<Command>,
}

impl Watcher {
    /// Hears for as long as its handle is there: `run` has to be spawned.
    pub(super) fn new() -> (Self, WatchTask) {
        let (commands, incoming) = mpsc::unbounded_channel();
        let watcher = Self {
            commands,
            last: AtomicI64::new(0),
            is_accepted: Arc::default(),
        };
        (watcher, WatchTask(incoming))
    }

    /// Whether the server has confirmed a watch, and has ended none since.
    pub(super) fn is_accepted(&self) -> bool {
        self.is_accepted.load(Ordering::Relaxed)
    }

    pub(super) fn watch(&self, span: Span, puts: bool) -> Watched {
        let id = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, events) = mpsc::unbounded_channel();
        let watch = Watch {
            span,
            puts,
            events: sender,
            stream_id: 0,
            is_created: false,
        };
        let _ = self.commands.send(Command::Watch(id, watch));
        Watched {
            id,
            events,
            is_accepted: Arc::clone(&self.is_accepted),
            commands: self.commands.clone(),
        }
    }
}

impl Watched {
    pub(super) async fn next(&mut self) -> WatchEvent {
        let events = self.events.recv().await.unwrap_or(WatchEvent::Ended);
        self.is_accepted
            .store(events != WatchEvent::Ended, Ordering::Relaxed);
        events
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Unwatch(self.id));
    }
}

impl Watch {
    fn request(&self) -> WatchRequest {
        let filters = if self.puts {
            Vec::new()
        } else {
            vec![WatchFilter::NoPut.into()]
        };
        let create = WatchCreate {
            key: self.span.from.clone(),
            range_end: self.span.to.clone(),
            filters,
            watch_id: self.stream_id,
        };
        WatchRequest {
            call: Some(WatchCall::Create(create)),
        }
    }
}

/// What is to be watched, on its way.
#[derive(Debug)]
pub struct WatchTask(pub mpsc::UnboundedReceiver<Command>);

impl WatchTask {
    /// Runs until the handle is gone.
    pub(super) async fn run(self, store: Arc<Store>, listeners: Arc<Listeners>) {
        let mut hearer = Hearer {
            store,
            commands: self.0,
            watches: BTreeMap::new(),
            ids: HashMap::new(),
            next_id: 0,
            was_refused: false,
        };
        let _ = hearer.run(&listeners).await;
    }
}

struct Hearer {
    store: Arc<Store>,
    commands: mpsc::UnboundedReceiver<Command>,
    watches: BTreeMap<i64, Watch>,
    /// The keys of `watches`, by their IDs on the current stream.
    ids: HashMap<i64, i64>,
    /// Counts from 0 on each stream: etcd's gRPC proxy does so, whatever IDs it is given.
    next_id: i64,
    /// No stream has confirmed all its watches since the last refusal.
    was_refused: bool,
}

/// A stream that is open.
struct Stream {
    answers: Streaming<WatchResponse>,
    requests: mpsc::UnboundedSender<WatchRequest>,
    moves: watch::Receiver<u64>,
    /// The member it goes to.
    moved: u64,
}

/// Why a stream ended, or did not open.
#[derive(PartialEq, Eq)]
enum End {
    Broken,
    Refused,
    /// An open stream would need HTTP/2 pings.
    Idle,
}

impl Hearer {
    /// Returns `None` when the handle is gone.
    async fn run(&mut self, listeners: &Listeners) -> Option<()> {
        let members = Arc::clone(&self.store.members);
        let mut has_run = false;
        loop {
            // A stream has to begin with a message.
            while self.watches.is_empty() {
                let command = self.commands.recv().await?;
                self.take_in(command);
            }
            let (moves, (requests, outgoing)) = (members.moves(), Outgoing::new());
            (self.ids, self.next_id) = (HashMap::new(), 0);
            for (id, watch) in std::mem::take(&mut self.watches) {
                let _ = requests.send(self.add(id, watch));
            }
            let opened = members
                .stream(CallContext::NORMAL, rpc::WATCH, outgoing)
                .await;
            let auth_token = members.logins.current();
            let end = match opened {
                Ok((answers, route)) => {
                    if std::mem::replace(&mut has_run, true) {
                        listeners.tell(Event::Reconnected);
                    }
                    let stream = Stream {
                        answers,
                        requests,
                        moves,
                        moved: route.moves,
                    };
                    self.follow(stream).await?
                }
                Err(failure) if failure.is_transient() => End::Broken,
                Err(_) => End::Refused,
            };
            match end {
                End::Broken => {}
                End::Refused => self.refused(auth_token.as_ref()).await?,
                End::Idle => has_run = false,
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// A stream keeps the token with which it was opened, so a new login may help once. After that
    /// all watches end for a while.
    async fn refused(&mut self, auth_token: Option<&AuthToken>) -> Option<()> {
        if !std::mem::replace(&mut self.was_refused, true) {
            self.store.members.logins.discard(auth_token);
            return Some(());
        }
        self.watches.clear();
        let decline = async { while self.commands.recv().await.is_some() {} };
        timeout(POLLING, decline).await.is_err().then_some(())
    }

    /// Until the stream ends; `None` when the handle is gone.
    async fn follow(&mut self, mut stream: Stream) -> Option<End> {
        let activity = self.store.members.config().activity.clone();
        loop {
            tokio::select! { biased;
                command = self.commands.recv() => {
                    if let Some(request) = self.take_in(command?) {
                        let _ = stream.requests.send(request);
                    }
                }
                () = activity.until_idle(), if self.watches.is_empty() => return Some(End::Idle),
                // Another member is in use: this one did not answer.
                moved = stream.moves.wait_for(|&moves| moves != stream.moved) => {
                    return moved.is_ok().then_some(End::Broken);
                }
                answer = stream.answers.message() => match answer {
                    Ok(Some(answer)) if self.is_refusal(&answer) => return Some(End::Refused),
                    Ok(Some(answer)) => self.hear(&answer),
                    ended => {
                        let status = ended.err().map(|it| failure::naming(it, rpc::WATCH));
                        let remedy = status.map(|it| failure::from_status(&it).1);
                        if remedy.is_some_and(|it| it != Remedy::AnotherMember) {
                            return Some(End::Refused);
                        }
                        self.store.members.move_on(stream.moved);
                        return Some(End::Broken);
                    }
                }
            }
        }
    }

    fn take_in(&mut self, command: Command) -> Option<WatchRequest> {
        match command {
            Command::Watch(id, watch) => Some(self.add(id, watch)),
            Command::Unwatch(id) => {
                let watch_id = self.watches.remove(&id)?.stream_id;
                self.ids.remove(&watch_id);
                Some(WatchRequest {
                    call: Some(WatchCall::Cancel(WatchCancel { watch_id })),
                })
            }
        }
    }

    fn add(&mut self, id: i64, mut watch: Watch) -> WatchRequest {
        (watch.stream_id, watch.is_created) = (self.next_id, false);
        self.ids.insert(self.next_id, id);
        self.next_id += 1;
        let request = watch.request();
        self.watches.insert(id, watch);
        request
    }

    /// A rejection has the ID -1 in most versions.
    fn is_refusal(&self, answer: &WatchResponse) -> bool {
        let is_wanted = answer.watch_id < 0 || self.ids.contains_key(&answer.watch_id);
        answer.canceled && answer.compacted == 0 && is_wanted
    }

    fn hear(&mut self, answer: &WatchResponse) {
        let id = self.ids.get(&answer.watch_id).copied();
        let Some(watch) = id.and_then(|id| self.watches.get_mut(&id)) else {
            return;
        };
        if answer.canceled {
            self.watches.retain(|_, it| it.stream_id != answer.watch_id);
            self.ids.remove(&answer.watch_id);
        } else if !answer.events.is_empty() {
            let _ = watch.events.send(WatchEvent::Changed);
        } else if answer.created {
            watch.is_created = true;
            let revision = answer.header.as_ref().map_or(i64::MAX, |it| it.revision);
            let _ = watch.events.send(WatchEvent::Began(revision));
            self.was_refused = self.was_refused && self.watches.values().any(|it| !it.is_created);
        }
    }
}
