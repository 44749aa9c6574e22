//! Turns the library's `tracing` events into lines on stderr.

use std::{
    fmt::{Debug, Write as _},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    time::Duration,
};

use serde_json::{Map, Value, json};
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt},
    registry::{LookupSpan, Registry},
};

use super::{Level, Reporter, escape, lock};
use crate::{
    duration,
    time::{self, CLOCK, Instant},
};

/// From now on, what the library reports is said by `reporter`.
pub(crate) fn listen(reporter: Reporter) {
    let subscriber = Registry::default().with(Listener(reporter));
    // Fails only when there is a subscriber already, and then that one is told.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// From now on, a job that waits for a lock says so even without `-v`. Cron would mail that.
pub(crate) fn note_blocked_jobs() {
    NOTES_BLOCKED_JOBS.store(true, Ordering::Relaxed);
}

static NOTES_BLOCKED_JOBS: AtomicBool = AtomicBool::new(false);

/// From now on, collects the library's standing advice, and drops its other events.
pub(crate) fn collect_advice() -> Receiver<String> {
    let (sender, advice) = mpsc::channel();
    let _ = tracing::subscriber::set_global_default(Registry::default().with(Collector(sender)));
    advice
}

struct Collector(Sender<String>);

impl<S: Subscriber> Layer<S> for Collector {
    fn enabled(&self, metadata: &tracing::Metadata<'_>, _: Context<'_, S>) -> bool {
        is_advice(metadata)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let _ = self.0.send(fields.message);
    }
}

fn is_advice(metadata: &tracing::Metadata<'_>) -> bool {
    metadata.target() == "leasehold::advice"
}

/// Why the store does not grant a lock, if it refused just now: for those who wait and see nobody
/// hold it.
pub(crate) fn refusal() -> Option<String> {
    // Refused, a waiter asks again after a second at most.
    const FRESH: Duration = Duration::from_secs(2);
    let refusal = REFUSAL.lock().unwrap_or_else(PoisonError::into_inner);
    let (at, reason) = refusal.as_ref()?;
    (CLOCK.now() < at.after(FRESH)).then(|| reason.clone())
}

static REFUSAL: Mutex<Option<(Instant, String)>> = Mutex::new(None);

struct Listener(Reporter);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Listener {
    fn enabled(&self, metadata: &tracing::Metadata<'_>, _: Context<'_, S>) -> bool {
        let ours = metadata.target().split("::").next() == Some("leasehold");
        // The CLI reports a skipped job itself.
        let is_skip = metadata.target() == "leasehold::skip";
        ours && !is_skip && *metadata.level() <= tracing::Level::DEBUG
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = Fields::default();
        // Which lock it is about stands in the span.
        if let Some(span) = context.event_span(event)
            && let Some(Fields { facts, .. }) = span.extensions().get::<Fields>()
        {
            fields.facts.clone_from(facts);
        }
        event.record(&mut fields);
        if fields.message == "attempt failed" {
            let reason = fields.facts.get("error").map(shown).unwrap_or_default();
            let mut refusal = REFUSAL.lock().unwrap_or_else(PoisonError::into_inner);
            *refusal = Some((CLOCK.now(), reason));
        }
        let level = match fields.message.as_str() {
            // This program says itself what it waits for.
            "still waiting" => return,
            "acquired" => Level::Info,
            _ if event.metadata().target() == "leasehold::blocked"
                && NOTES_BLOCKED_JOBS.load(Ordering::Relaxed) =>
            {
                Level::Note
            }
            // Cron would mail it after every run.
            _ if is_advice(event.metadata())
                && !self.0.is_watched()
                && !self.0.says(Level::Info) =>
            {
                return;
            }
            _ => level(*event.metadata().level()),
        };
        if self.0.says(level) {
            self.0.say_with(level, &sentence(&fields), fields.facts);
        }
    }
}

/// What happened, for someone who is woken by it.
fn sentence(fields: &Fields) -> String {
    let Fields { message, facts } = fields;
    let fact = |name: &str| facts.get(name).map(shown).unwrap_or_default();
    let lock = lock(
        facts
            .get("name")
            .and_then(Value::as_str)
            .unwrap_or_default(),
    );
    match message.as_str() {
        "acquired" => format!("{lock} acquired, fencing token {}", fact("fencing_token")),
        "lost" => format!("{lock} lost: {}", fact("reason")),
        "renewal failing" => {
            let left = facts.get("left_ms").and_then(Value::as_u64).unwrap_or(0);
            let left = duration::show(Duration::from_millis(left));
            let now = time::wall().time_of_day();
            format!(
                "{lock}: renewal failing since {now} ({}), {left} left",
                fact("error")
            )
        }
        "renewal recovered" => format!("{lock}: renewal recovered"),
        message => {
            let mut text = message.to_owned();
            for (name, value) in facts {
                // Writing to a string cannot fail.
                let _ = write!(text, ", {name} {}", shown(value));
            }
            text
        }
    }
}

fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), escape)
}

const fn level(level: tracing::Level) -> Level {
    match level {
        tracing::Level::ERROR | tracing::Level::WARN => Level::Warning,
        tracing::Level::INFO => Level::Info,
        _ => Level::Debug,
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    facts: Map<String, Value>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.take(field, json!(format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.take(field, json!(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.take(field, json!(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.take(field, json!(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.take(field, json!(value));
    }
}

impl Fields {
    fn take(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", value) => {
                self.message = value.as_str().map_or_else(|| value.to_string(), escape);
            }
            (name, value) => {
                self.facts.insert(name.into(), value);
            }
        }
    }
}
