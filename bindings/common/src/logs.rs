//! Queues the library's warnings for the host's logging. Whoever logs never waits for the host.

use std::{
    fmt::{self, Write},
    sync::{Mutex, Once},
};

use serde_json::json;
use tokio::sync::broadcast::{Receiver, Sender};
use tracing::{
    Event, Level, Metadata,
    field::{Field, Visit},
    span::{Attributes, Id},
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt},
};

use crate::fork::{ProcessLocal, lock};

pub(crate) fn subscribe() -> Receiver<String> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let _ = tracing::subscriber::set_global_default(Registry::default().with(Forward));
    });
    sender().subscribe()
}

pub(crate) async fn next(records: &mut Receiver<String>) -> String {
    let dropped = |why| record(Level::WARN, &format!("log records were dropped: {why}"));
    records.recv().await.unwrap_or_else(dropped)
}

fn sender() -> Sender<String> {
    static SENDER: Mutex<ProcessLocal<Sender<String>>> = Mutex::new(ProcessLocal::EMPTY);
    lock(&SENDER)
        .get_or_insert_with(|| Sender::new(256))
        .clone()
}

fn record(level: Level, message: &str) -> String {
    json!({ "level": level.as_str().to_lowercase(), "message": message }).to_string()
}

struct Forward;

impl Layer<Registry> for Forward {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("leasehold")
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, Registry>) {
        let mut text = Text::default();
        attributes.record(&mut text);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(text);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, Registry>) {
        let span = context.event_span(event);
        let text = span.and_then(|it| it.extensions().get::<Text>().cloned());
        let mut text = text.unwrap_or_default();
        event.record(&mut text);
        let message = text.lock + &text.message + &text.fields;
        let _ = sender().send(record(*event.metadata().level(), &message));
    }
}

/// The parts of a line like `lock "job": still waiting, waited_ms=10000`.
#[derive(Clone, Default)]
struct Text {
    lock: String,
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "name" => self.lock = format!("lock \"{value:?}\": "),
            "message" => self.message = format!("{value:?}"),
            name => {
                let _ = write!(self.fields, ", {name}={value:?}");
            }
        }
    }
}
