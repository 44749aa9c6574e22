//! The queue that the keys of a name make.

use leasehold_core::Mode;

use super::{
    keys::{Prefix, Suffix},
    wire::KeyValue,
};
use crate::backend::{
    common::text::printable,
    ordered_queue::{Entry, EntryValue, Queue, Who, unique},
};

/// Those of `kvs` that belong to `name`, as they were at `revision`.
pub(super) fn queue(prefix: &Prefix, name: &str, revision: i64, kvs: Vec<KeyValue>) -> Queue {
    let entry = |kv: KeyValue| {
        let (of, suffix) = prefix.split(&kv.key)?;
        (of == name).then_some(())?;
        entry(suffix, kv)
    };
    let mut entries: Vec<Entry> = kvs.into_iter().filter_map(entry).collect();
    // Those that were created in one transaction are of different names.
    entries.sort_by_key(|entry| entry.created);
    Queue {
        name: name.into(),
        revision,
        entries,
    }
}

fn entry(suffix: Suffix, kv: KeyValue) -> Option<Entry> {
    let who = match (suffix, EntryValue::read(&kv.value)) {
        (Suffix::Unique, Some(value)) => Who::Ours(value),
        // Else it is data that happens to have such a name.
        (Suffix::Lease(lease), _) if lease != kv.lease => return None,
        (suffix, _) => {
            let text = printable(&kv.value).into_owned();
            let shown = match suffix {
                Suffix::Lease(lease) => format!("{lease:x}"),
                Suffix::Unique => text.clone(),
            };
            let note = Some(text).filter(|text| !text.is_empty());
            Who::Foreign { shown, note }
        }
    };
    let value = match &who {
        Who::Ours(value) => Some(value),
        _ => None,
    };
    Some(Entry {
        unique: value.map(|value| unique(&value.owner).into()),
        mode: value.map_or(Mode::Exclusive, |value| value.mode),
        key: String::from_utf8(kv.key).ok()?,
        created: kv.created,
        version: kv.modified,
        session: kv.lease,
        who,
        left: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_entry_holds_alone_and_data_is_none() {
        let kv = KeyValue {
            key: b"lock/n/694d8f2c1a3b5e07".to_vec(),
            created: 5,
            modified: 5,
            value: b"leader at 7".to_vec(),
            lease: 0x694d_8f2c_1a3b_5e07,
        };
        let read = |kv| queue(&Prefix::default(), "n", 9, vec![kv]).entries;
        let entries = read(kv.clone());
        let shown = "694d8f2c1a3b5e07".to_owned();
        let note = Some("leader at 7".to_owned());
        assert_eq!(entries[0].who, Who::Foreign { shown, note });
        assert_eq!(entries[0].mode, Mode::Exclusive);
        assert!(read(KeyValue { lease: 0, ..kv }).is_empty());
    }
}
