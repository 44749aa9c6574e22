//! The JSON form of what `inspect`, `list` and elections report.

use leasehold::{FencingToken, Holder, HolderKind, Leader, Mode, Status};
use serde_json::{Value, json};

use crate::options::Language;

pub(crate) fn status(language: Language, status: &Status) -> Value {
    let holder = |holder: &Holder| {
        let kind = match holder.kind {
            HolderKind::Held => "held",
            HolderKind::Kept => "kept",
            _ => "foreign",
        };
        let mode = match holder.mode {
            Mode::Read => "shared",
            Mode::Permit { .. } => "permit",
            _ => "exclusive",
        };
        json!({
            "description": holder.to_string(),
            "owner": holder.value,
            "label": holder.label(),
            "host": holder.host(),
            "pid": holder.pid(),
            "kind": kind,
            "mode": mode,
            "remaining": holder.remaining.map(|it| language.number(it)),
            language.spell("held_for"): holder.held_for.map(|it| language.number(it)),
            language.spell("fencing_token"): holder.token.map(FencingToken::get),
        })
    };
    let holders: Vec<_> = status.holders.iter().map(holder).collect();
    json!({ "name": status.name, "holders": holders, "waiting": status.waiting() })
}

pub(crate) fn leader(leader: Option<Leader>) -> String {
    json!(leader.map(|it| json!({ "term": it.term.get(), "value": it.value }))).to_string()
}
