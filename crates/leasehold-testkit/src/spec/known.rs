//! The list of failures that are known and not fixed yet.

use super::{model::Rule, sequence::Sequence};

/// One entry of the list.
pub(super) struct Known {
    pub(super) title: String,
    pub(super) rule: Rule,
    pub(super) sequence: Sequence,
}

impl Known {
    /// The entries for `store`. Each is a paragraph: `# TITLE`, `stores NAME…`, `rule RULE` and a
    /// sequence. Other paragraphs are comments.
    pub(super) fn parse(list: &str, store: &str) -> Vec<Self> {
        let entry = |paragraph: &str| {
            let (title, rest) = paragraph.trim().strip_prefix("# ")?.split_once('\n')?;
            let parts: Vec<_> = rest.splitn(3, '\n').collect();
            let part = |at: usize, key| parts.get(at).and_then(|it| it.strip_prefix(key));
            let (Some(stores), Some(rule), Some(sequence)) =
                (part(0, "stores "), part(1, "rule "), part(2, ""))
            else {
                panic!("{title}: expected `stores NAME…`, `rule RULE` and a sequence");
            };
            stores.split(' ').any(|it| it == store).then(|| Self {
                title: title.into(),
                rule: serde_json::from_value(rule.into()).expect(title),
                sequence: sequence.parse().expect(title),
            })
        };
        list.split("\n\n").filter_map(entry).collect()
    }
}
