//! Hears of changes: one stream for all that this handle watches.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::{mpsc, watch};
use tonic::Streaming;

use super::{
    keys::Span,
    store::Store,
    wire::{WatchCall, WatchCancel, WatchCreate, WatchFilter, WatchRequest, WatchResponse},
};
use crate::backend::{Event, common::listeners::Listeners};

/// How long to wait before a stream that broke is opened again.
const PAUSE: Duration = Duration::from_millis(100);

/// What is heard of something watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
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
}

#[derive(Debug)]
enum Command {
    Watch(i64, Watch),
    Unwatch(i64),
}

/// Something watched.
#[derive(Debug)]
struct Watch {
    span: Span,
    /// Also when it is rewritten, not only when it is gone.
    puts: bool,
    news: mpsc::UnboundedSender<News>,
    /// Refused once, as happens where the login of the stream is over.
    is_refused: bool,
    /// The current stream has confirmed it.
    is_created: bool,
}

/// The news of one watch, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Watched {
    id: i64,
    news: mpsc::UnboundedReceiver<News>,
    commands: mpsc::UnboundedSender<Command>,
}

impl Watcher {
    /// Hears for as long as its handle is there: `run` has to be spawned.
    pub(super) fn new() -> (Self, Hearing) {
        let (commands, incoming) = mpsc::unbounded_channel();
        let last = AtomicI64::new(0);
        (Self { commands, last }, Hearing(incoming))
    }

    pub(super) fn watch(&self, span: Span, puts: bool) -> Watched {
        let id = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, news) = mpsc::unbounded_channel();
        let watch = Watch {
            span,
            puts,
            news: sender,
            is_refused: false,
            is_created: false,
        };
        let _ = self.commands.send(Command::Watch(id, watch));
        Watched {
            id,
            news,
            commands: self.commands.clone(),
        }
    }
}

impl Watched {
    pub(super) async fn next(&mut self) -> News {
        self.news.recv().await.unwrap_or(News::Ended)
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Unwatch(self.id));
    }
}

impl Watch {
    fn request(&self, id: i64) -> WatchRequest {
        let filters = if self.puts {
            Vec::new()
        } else {
            vec![WatchFilter::NoPut.into()]
        };
        let create = WatchCreate {
            key: self.span.from.clone(),
            range_end: self.span.to.clone(),
            filters,
            watch_id: id,
        };
        WatchRequest {
            call: Some(WatchCall::Create(create)),
        }
    }
}

/// What is to be watched, on its way.
#[derive(Debug)]
pub(super) struct Hearing(mpsc::UnboundedReceiver<Command>);

impl Hearing {
    /// Runs until the handle is gone.
    pub(super) async fn run(self, store: Arc<Store>, listeners: Arc<Listeners>) {
        let mut hearer = Hearer {
            store,
            commands: self.0,
            watches: BTreeMap::new(),
        };
        let mut has_run = false;
        loop {
            // A stream has to begin with a message.
            while hearer.watches.is_empty() {
                match hearer.commands.recv().await {
                    Some(command) => drop(hearer.take_in(command)),
                    None => return,
                }
            }
            let members = &hearer.store.members;
            let moves = members.moves();
            let (requests, outgoing) = mpsc::unbounded_channel();
            for (&id, watch) in &mut hearer.watches {
                watch.is_created = false;
                let _ = requests.send(watch.request(id));
            }
            let path = "/etcdserverpb.Watch/Watch";
            if let Ok((answers, moved)) = members.stream(path, Outgoing(outgoing)).await {
                if std::mem::replace(&mut has_run, true) {
                    listeners.tell(Event::Reconnected);
                }
                let stream = Stream {
                    answers,
                    requests,
                    moves,
                    moved,
                };
                if hearer.follow(stream).await.is_none() {
                    return;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

struct Hearer {
    store: Arc<Store>,
    commands: mpsc::UnboundedReceiver<Command>,
    watches: BTreeMap<i64, Watch>,
}

/// A stream that is open.
struct Stream {
    answers: Streaming<WatchResponse>,
    requests: mpsc::UnboundedSender<WatchRequest>,
    moves: watch::Receiver<u64>,
    /// The member it goes to.
    moved: u64,
}

impl Hearer {
    /// Until the stream ends; `None` when the handle is gone.
    async fn follow(&mut self, mut stream: Stream) -> Option<()> {
        loop {
            tokio::select! { biased;
                command = self.commands.recv() => {
                    if let Some(request) = self.take_in(command?) {
                        let _ = stream.requests.send(request);
                    }
                }
                // Another member is in use: this one did not answer.
                moved = stream.moves.wait_for(|&moves| moves != stream.moved) => {
                    return moved.is_ok().then_some(());
                }
                answer = stream.answers.message() => match answer {
                    Ok(Some(answer)) => if self.is_refused(&answer) {
                        self.store.members.log_out();
                        return Some(());
                    } else {
                        self.hear(&answer);
                    },
                    Ok(None) | Err(_) => {
                        self.store.members.move_on(stream.moved);
                        return Some(());
                    }
                }
            }
        }
    }

    fn take_in(&mut self, command: Command) -> Option<WatchRequest> {
        match command {
            Command::Watch(id, watch) => {
                let request = watch.request(id);
                self.watches.insert(id, watch);
                Some(request)
            }
            Command::Unwatch(id) => {
                self.watches.remove(&id)?;
                let cancel = WatchCancel { watch_id: id };
                Some(WatchRequest {
                    call: Some(WatchCall::Cancel(cancel)),
                })
            }
        }
    }

    /// The watch that a response is about. A rejection has the id -1, but responses are in order.
    fn addressee(&self, answer: &WatchResponse) -> i64 {
        if answer.canceled
            && answer.watch_id < 0
            && let Some((&id, _)) = self.watches.iter().find(|(_, it)| !it.is_created)
        {
            return id;
        }
        answer.watch_id
    }

    /// Whether a stream with a new login may do better.
    fn is_refused(&mut self, answer: &WatchResponse) -> bool {
        let is_refusal = answer.canceled && answer.compacted == 0;
        let watch = self.watches.get_mut(&self.addressee(answer));
        is_refusal && watch.is_some_and(|it| !std::mem::replace(&mut it.is_refused, true))
    }

    fn hear(&mut self, answer: &WatchResponse) {
        let id = self.addressee(answer);
        let Some(watch) = self.watches.get_mut(&id) else {
            return;
        };
        let news = if answer.canceled {
            News::Ended
        } else if !answer.events.is_empty() {
            News::Changed
        } else if answer.created {
            (watch.is_refused, watch.is_created) = (false, true);
            News::Began(answer.header.as_ref().map_or(i64::MAX, |it| it.revision))
        } else {
            // A sign of life.
            return;
        };
        let _ = watch.news.send(news);
        if answer.canceled {
            self.watches.remove(&id);
        }
    }
}

/// What is sent on a stream, as it comes.
struct Outgoing(mpsc::UnboundedReceiver<WatchRequest>);

impl futures_core::Stream for Outgoing {
    type Item = WatchRequest;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<WatchRequest>> {
        self.0.poll_recv(context)
    }
}
