//! One JSON object in a line for each thing that happens.

use serde_json::{Map, Value, json};

use super::super::show;
use crate::{
    exit::{Exit, Problem},
    output::{self, Level, Reporter},
    reader::{Change, Reader},
    time,
};

/// Prints what happens until nobody reads it any more.
pub(super) async fn run(mut reader: Reader, reporter: &Reporter) -> Result<Exit, Problem> {
    let (mut is_unavailable, mut is_slow) = (false, false);
    loop {
        let lines: String = match reader.look().await {
            Ok(look) => {
                if std::mem::take(&mut is_unavailable) {
                    reporter.say(Level::Note, "the store is available again");
                }
                let was_slow = std::mem::replace(&mut is_slow, look.slow.is_some());
                if let Some(reason) = look.slow.filter(|_| !was_slow) {
                    reporter.say(Level::Warning, format!("events are late: {reason}"));
                }
                look.changes.iter().map(line).collect()
            }
            Err(error) => {
                if !std::mem::replace(&mut is_unavailable, true) {
                    reporter.say(Level::Warning, error.to_string());
                }
                continue;
            }
        };
        let written = output::print(&lines);
        let written =
            written.map_err(|error| Problem::usage(format!("cannot write to stdout: {error}")))?;
        if !written {
            return Ok(Exit::YES);
        }
    }
}

fn line(change: &Change) -> String {
    format!("{}\n", Value::Object(object(change)))
}

/// What happened, for programs.
fn object(change: &Change) -> Map<String, Value> {
    let mut object = Map::new();
    object.insert("version".into(), json!(1));
    object.insert("time".into(), json!(time::wall().to_string()));
    object.insert("event".into(), json!(change.what.word()));
    object.insert("name".into(), json!(change.name));
    object.extend(show::owner(&change.owner));
    object.extend(change.state.map(|it| ("state".into(), it.word().into())));
    object.extend(change.forced.then(|| ("forced".into(), true.into())));
    object
}
