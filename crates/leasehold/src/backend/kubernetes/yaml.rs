//! Reads YAML as kubectl does: in UTF-8 or UTF-16, with merge keys, and the last of repeated keys.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use yaml_rust2::{
    Event, ScanError,
    parser::{EventReceiver, Parser},
    scanner::TScalarStyle,
};

use crate::backend::common::files;

#[derive(Default)]
struct Loader {
    /// Finished nodes whose collection is still open.
    nodes: Vec<Value>,
    /// The anchor of each open collection, and the index of its first node.
    open: Vec<(usize, usize)>,
    anchors: BTreeMap<usize, Value>,
}

/// The first document. Numbers stay text: they occur only as names and arguments.
pub(super) fn parse(bytes: &[u8]) -> Result<Value, ScanError> {
    let mut loader = Loader::default();
    Parser::new_from_str(&files::text(bytes)).load(&mut loader, false)?;
    Ok(loader.nodes.pop().unwrap_or_default())
}

/// Whether a field is true in YAML 1.1.
pub(super) fn is_true(value: &Value) -> bool {
    let is_word = |text: &str| {
        ["y", "yes", "on"]
            .iter()
            .any(|it| text.eq_ignore_ascii_case(it))
    };
    *value == true || value.as_str().is_some_and(is_word)
}

impl EventReceiver for Loader {
    fn on_event(&mut self, event: Event) {
        let (anchor, node) = match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                return self.open.push((anchor, self.nodes.len()));
            }
            Event::SequenceEnd => self.close(Value::Array),
            Event::MappingEnd => self.close(mapping),
            Event::Scalar(text, style, anchor, tag) => {
                let is_text =
                    style != TScalarStyle::Plain || tag.is_some_and(|it| it.suffix == "str");
                (anchor, if is_text { text.into() } else { plain(text) })
            }
            Event::Alias(anchor) => (0, self.anchors.get(&anchor).cloned().unwrap_or_default()),
            _ => return,
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        self.nodes.push(node);
    }
}

impl Loader {
    fn close(&mut self, collect: fn(Vec<Value>) -> Value) -> (usize, Value) {
        let (anchor, first) = self.open.pop().unwrap_or_default();
        (anchor, collect(self.nodes.split_off(first)))
    }
}

fn plain(text: String) -> Value {
    match &*text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => text.into(),
    }
}

/// Contrary to the YAML specification, kubectl lets a merge override the keys before it.
fn mapping(nodes: Vec<Value>) -> Value {
    let (mut fields, mut nodes) = (Map::new(), nodes.into_iter());
    while let (Some(key), Some(value)) = (nodes.next(), nodes.next()) {
        match (key.as_str(), value) {
            (Some("<<"), Value::Object(merged)) => fields.extend(merged),
            (Some("<<"), Value::Array(all)) => {
                fields.extend(
                    all.iter()
                        .rev()
                        .filter_map(Value::as_object)
                        .flat_map(Map::clone),
                );
            }
            (Some(key), value) => drop(fields.insert(key.into(), value)),
            (None, _) => {}
        }
    }
    Value::Object(fields)
}
