//! Reads YAML as kubectl does: in UTF-8 or UTF-16, with merge keys, and the last of repeated keys.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use yaml_rust2::{Event, parser::Parser, scanner::TScalarStyle};

use crate::backend::common::login::files;

/// Values are copied and dropped by recursion. A kubeconfig has about seven levels.
const MAX_DEPTH: usize = 64;

/// How many bytes anchors and aliases may copy in all.
const MAX_COPIED: usize = 16 << 20;

/// What a copy of a node counts for, beside its text.
const NODE_SIZE: usize = 128;

#[derive(Default)]
struct Loader {
    /// Finished nodes whose collection is still open.
    nodes: Vec<Value>,
    /// The anchor of each open collection, and the index of its first node.
    open: Vec<(usize, usize)>,
    anchors: BTreeMap<usize, Value>,
    copied: usize,
}

/// The first document. Numbers stay text: they occur only as names and arguments.
///
/// An error completes a sentence about the file, and repeats none of its content.
pub(super) fn parse(bytes: &[u8]) -> Result<Value, String> {
    let (text, mut loader) = (files::text(bytes), Loader::default());
    let mut parser = Parser::new_from_str(&text);
    loop {
        let next = parser.next_token();
        let (event, at) =
            next.map_err(|it| format!("is not valid YAML near line {}", it.marker().line()))?;
        if matches!(event, Event::DocumentEnd | Event::StreamEnd) {
            return Ok(loader.nodes.pop().unwrap_or_default());
        }
        loader
            .add(event)
            .map_err(|it| format!("{it} near line {}", at.line()))?;
    }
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

impl Loader {
    fn add(&mut self, event: Event) -> Result<(), String> {
        let (anchor, node) = match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                self.open.push((anchor, self.nodes.len()));
                return self.check_depth(0);
            }
            Event::SequenceEnd => self.close(Value::Array),
            Event::MappingEnd => self.close(mapping),
            Event::Scalar(text, style, anchor, tag) => {
                let is_text =
                    style != TScalarStyle::Plain || tag.is_some_and(|it| it.suffix == "str");
                (anchor, if is_text { text.into() } else { plain(text) })
            }
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor).cloned().unwrap_or_default();
                self.count_copy(&node)?;
                (0, node)
            }
            _ => return Ok(()),
        };
        if anchor != 0 {
            self.count_copy(&node)?;
            self.anchors.insert(anchor, node.clone());
        }
        self.nodes.push(node);
        Ok(())
    }

    fn count_copy(&mut self, node: &Value) -> Result<(), String> {
        let (size, depth) = measure(node);
        self.copied += size;
        if self.copied > MAX_COPIED {
            return Err(format!(
                "has aliases that expand to more than {} MiB",
                MAX_COPIED >> 20
            ));
        }
        self.check_depth(depth)
    }

    /// Whether a node of this `depth` fits into the open collections.
    fn check_depth(&self, depth: usize) -> Result<(), String> {
        match self.open.len() + depth {
            ..=MAX_DEPTH => Ok(()),
            _ => Err(format!("is nested more than {MAX_DEPTH} levels deep")),
        }
    }

    fn close(&mut self, collect: fn(Vec<Value>) -> Value) -> (usize, Value) {
        let (anchor, first) = self.open.pop().unwrap_or_default();
        (anchor, collect(self.nodes.split_off(first)))
    }
}

/// The size of `node`, and its levels of collections.
fn measure(node: &Value) -> (usize, usize) {
    let add = |(size, depth): (usize, usize), child| {
        let child = measure(child);
        (size + child.0, depth.max(child.1 + 1))
    };
    match node {
        Value::Array(items) => items.iter().fold((NODE_SIZE, 1), add),
        Value::Object(fields) => {
            let keys: usize = fields.keys().map(|it| NODE_SIZE + it.len()).sum();
            fields.values().fold((NODE_SIZE + keys, 1), add)
        }
        _ => (NODE_SIZE + node.as_str().map_or(0, str::len), 0),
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
