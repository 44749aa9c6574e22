//! Which hash slot a key is in, and a short text for every slot.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::sync::Mutex;

/// How many slots a Redis Cluster has.
pub(in crate::backend::redis) const SLOTS: u16 = 16_384;

/// The slot of `key`: of its hash tag, if it has one.
pub(in crate::backend::redis) fn of(key: &[u8]) -> u16 {
    let tag = || {
        let open = key.iter().position(|&byte| byte == b'{')?;
        let rest = &key[open + 1..];
        let close = rest.iter().position(|&byte| byte == b'}')?;
        (close > 0).then(|| &rest[..close])
    };
    crc16(tag().unwrap_or(key)) % SLOTS
}

/// The slot tag of `slot`: the smallest number whose decimal text is in that slot.
///
/// A companion key `prefix{tag}~...` is then in the same slot as its lock, whatever the lock is
/// called. This is part of the format: every client must come to the same tag.
pub(in crate::backend::redis) fn tag(slot: u16) -> u32 {
    /// One more than the tag of each slot; nothing where none was needed yet. So a process that
    /// takes one lock finds its tag in a thousandth of the time that the whole table takes.
    static TAGS: [AtomicU32; SLOTS as usize] = [const { AtomicU32::new(0) }; SLOTS as usize];
    static NEXT: Mutex<u32> = Mutex::new(0);
    let entry = &TAGS[usize::from(slot % SLOTS)];
    let known = || entry.load(Ordering::Relaxed).checked_sub(1);
    if let Some(tag) = known() {
        return tag;
    }
    let mut next = NEXT.lock();
    loop {
        if let Some(tag) = known() {
            return tag;
        }
        let there = &TAGS[usize::from(crc16(next.to_string().as_bytes()) % SLOTS)];
        *next += 1;
        // Its first tag is its smallest, and stays.
        if there.load(Ordering::Relaxed) == 0 {
            there.store(*next, Ordering::Relaxed);
        }
    }
}

/// CRC-16/XMODEM, which Redis Cluster uses. Source: the Redis Cluster specification, appendix A.
fn crc16(bytes: &[u8]) -> u16 {
    crc16::State::<crc16::XMODEM>::calculate(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_the_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(of(b"foo"), 12182);
        assert_eq!(of(b"{user1000}.following"), of(b"{user1000}.followers"));
        assert_eq!(of(b"foo{}{bar}"), crc16(b"foo{}{bar}") % SLOTS);
        assert_eq!(of(b"foo{{bar}}zap"), crc16(b"{bar") % SLOTS);
    }

    #[test]
    fn every_slot_has_a_short_tag_of_its_own() {
        let mut longest = 0;
        for slot in 0..SLOTS {
            let text = tag(slot).to_string();
            assert_eq!(of(text.as_bytes()), slot);
            longest = longest.max(text.len());
        }
        assert!(longest <= 6, "{longest}");
        // Tags are part of stored keys.
        assert_eq!(
            [0, 1, 12_182, SLOTS - 1].map(tag),
            [3_560, 22_179, 43_681, 39_296]
        );
    }
}
