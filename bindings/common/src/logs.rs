//! Queues the library's warnings and skipped jobs for the host's logging, without waiting for it,
//! and with `LEASEHOLD_DEBUG` also the steps of each lock.
//! The warning about a failing renewal also becomes an event for the client's hook.

use std::{
    env,
    fmt::{self, Write},
    sync::{OnceLock, Weak},
    time::Duration,
};

use tracing::{
    Event, Level, Metadata,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt},
};

pub(crate) use self::queue::Reader;
use self::queue::{DEBUG, MAIN, MAIN_CAPACITY};
use crate::events::{self, SINK, Sink};

mod queue;

/// With more records in the queue, the host's logging is too slow to wait for.
const MAX_AWAITED: usize = 4;

/// How long a closing client or an exiting host waits for the last debug records.
const DEBUG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn subscribe() -> Reader {
    static HAS_DEBUG_LOG: OnceLock<bool> = OnceLock::new();
    Reader::new(*HAS_DEBUG_LOG.get_or_init(|| {
        let has_debug_log = env::var_os("LEASEHOLD_DEBUG").is_some_and(|it| it == "1");
        let subscriber = Registry::default().with(Forward { has_debug_log });
        let _ = tracing::subscriber::set_global_default(subscriber);
        has_debug_log
    }))
}

/// Waits until the warnings and skipped jobs so far are logged, unless there is a backlog.
pub(crate) async fn flush() {
    if MAIN.backlog() <= MAX_AWAITED {
        MAIN.flush().await;
    }
}

/// Waits briefly until the debug records so far are logged, because the program may exit next.
pub(crate) async fn flush_debug() {
    let _ = tokio::time::timeout(DEBUG_FLUSH_TIMEOUT, DEBUG.flush()).await;
}

pub(crate) fn has_unlogged_debug_records() -> bool {
    DEBUG.unlogged().is_some()
}

fn is_always_logged(metadata: &Metadata<'_>) -> bool {
    *metadata.level() <= Level::WARN && metadata.target().starts_with("leasehold")
        || metadata.target() == "leasehold::skip"
}

/// The debug log leaves out the debug records of the stores' own modules. They can show a lock's
/// owner, from which a lease can be made, or a part of a malformed URL.
fn is_in_debug_log(metadata: &Metadata<'_>) -> bool {
    match *metadata.level() {
        Level::INFO => metadata.target().starts_with("leasehold"),
        Level::DEBUG => metadata.target() == "leasehold",
        _ => false,
    }
}

struct Forward {
    has_debug_log: bool,
}

impl Layer<Registry> for Forward {
    /// `tracing` caches the answer for each call site, so a record that is off costs nothing.
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        is_always_logged(metadata) || self.has_debug_log && is_in_debug_log(metadata)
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
        let level = *event.metadata().level();
        let is_main = is_always_logged(event.metadata());
        // Many skipped jobs must not push a warning out of the queue.
        if is_main && level > Level::WARN && MAIN.backlog() >= MAIN_CAPACITY / 4 {
            return;
        }
        // A record about the whole client can be made during any lock's call.
        let is_about_lock = is_main || !event.is_contextual();
        let span = context.event_span(event).filter(|_| is_about_lock);
        let fields = span.and_then(|it| it.extensions().get::<Fields>().cloned());
        let mut fields = fields.unwrap_or_default();
        event.record(&mut fields);
        if !is_main {
            // The token tells the holders of one name apart.
            let token = fields.token.map(|it| format!(", fencing_token={it}"));
            return DEBUG.send(level, &(fields.line() + &token.unwrap_or_default()));
        }
        MAIN.send(level, &fields.line());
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
