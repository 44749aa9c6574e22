//! Queues the library's warnings and skipped jobs for the host's logging, without waiting for it.
//! The warning about a failing renewal also becomes an event for the client's hook.

use std::{
    fmt::{self, Write},
    sync::{Mutex, Once, Weak},
    time::Duration,
};

use leasehold::CancellationToken;
use serde_json::json;
use tokio::sync::broadcast::{Receiver, Sender};
use tracing::{
    Event, Level, Metadata,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt},
};

use crate::{
    events::{self, SINK, Sink},
    fork::{ProcessLocal, lock},
};

const CAPACITY: usize = 256;

/// With more records in the queue, the host's logging is too slow to wait for.
const MAX_AWAITED: usize = 4;

/// A record, and a token that the first reader to log it cancels. A busy worker delays nobody else.
type Queued = (String, CancellationToken);

/// The token of the latest record.
static LATEST: Mutex<ProcessLocal<CancellationToken>> = Mutex::new(ProcessLocal::EMPTY);

/// One host's end of the queue.
pub(crate) struct Reader {
    records: Receiver<Queued>,
    unlogged: Option<CancellationToken>,
}

impl Reader {
    /// A host asks for a record only when it has logged the previous one.
    pub(crate) async fn next(&mut self) -> String {
        if let Some(logged) = self.unlogged.take() {
            logged.cancel();
        }
        match self.records.recv().await {
            Ok((text, logged)) => {
                self.unlogged = Some(logged);
                text
            }
            Err(why) => record(Level::WARN, &format!("log records were dropped: {why}")),
        }
    }
}

pub(crate) fn subscribe() -> Reader {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let _ = tracing::subscriber::set_global_default(Registry::default().with(Forward));
    });
    Reader {
        records: sender().subscribe(),
        unlogged: None,
    }
}

/// Waits until the records so far are logged, unless there is a backlog. It ignores later ones.
pub(crate) async fn flush() {
    let latest = lock(&LATEST).get().cloned();
    if let Some(logged) = latest.filter(|_| sender().len() <= MAX_AWAITED) {
        logged.cancelled().await;
    }
}

fn send(text: String) {
    let (mut latest, logged) = (lock(&LATEST), CancellationToken::new());
    if sender().send((text, logged.clone())).is_err() {
        logged.cancel();
    }
    *latest = ProcessLocal::new(logged);
}

fn sender() -> Sender<Queued> {
    static SENDER: Mutex<ProcessLocal<Sender<Queued>>> = Mutex::new(ProcessLocal::EMPTY);
    lock(&SENDER)
        .get_or_insert_with(|| Sender::new(CAPACITY))
        .clone()
}

fn record(level: Level, message: &str) -> String {
    json!({ "level": level.as_str().to_lowercase(), "message": message }).to_string()
}

struct Forward;

impl Layer<Registry> for Forward {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("leasehold")
            || metadata.target() == "leasehold::skip"
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        fields.sink = SINK.try_with(Weak::clone).unwrap_or_default();
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, Registry>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, Registry>) {
        // Many skipped jobs must not push a warning out of the queue.
        if *event.metadata().level() > Level::WARN && sender().len() >= CAPACITY / 4 {
            return;
        }
        let span = context.event_span(event);
        let fields = span.and_then(|it| it.extensions().get::<Fields>().cloned());
        let mut fields = fields.unwrap_or_default();
        event.record(&mut fields);
        send(record(*event.metadata().level(), &fields.line()));
        if let ("renewal failing", Some(sink)) = (&*fields.message, fields.sink.upgrade()) {
            let mut event = events::Event::new("renewal_failing", None);
            event.message = Some(&fields.error);
            sink.send(&event, &(fields.lock, fields.token), fields.left);
        }
    }
}

/// The fields of a record and of its lock's span.
#[derive(Clone, Default)]
struct Fields {
    sink: Weak<Sink>,
    lock: String,
    token: Option<u64>,
    message: String,
    error: String,
    left: Duration,
    /// Everything but the lock and the message, as text.
    details: String,
}

impl Fields {
    /// A line like `lock "job": still waiting, waited_ms=10000`.
    fn line(&self) -> String {
        match &*self.lock {
            "" => format!("{}{}", self.message, self.details),
            lock => format!("lock \"{lock}\": {}{}", self.message, self.details),
        }
    }
}

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "fencing_token" => return self.token = Some(value),
            "left_ms" => self.left = Duration::from_millis(value),
            _ => {}
        }
        self.record_debug(field, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        match field.name() {
            "name" => self.lock = text,
            "message" => self.message = text,
            name => {
                let _ = write!(self.details, ", {name}={text}");
                if name == "error" {
                    self.error = text;
                }
            }
        }
    }
}
