//! The names of Leases.

use ring::digest::{SHA256, digest};

/// Precedes the hash in a derived name. No unchanged name contains it.
const MARK: &str = "lh--";

/// The Lease of `key`. A valid name stays as it is, so that other programs find the Lease.
pub(super) fn lease_name(key: &str) -> String {
    if key.len() <= 253 && key.split('.').all(is_dns_label) && !key.contains(MARK) {
        return key.into();
    }
    let words = key.split(|c: char| !c.is_ascii_alphanumeric());
    let words = words.filter(|word| !word.is_empty());
    let mut stem: String = words.map(|it| it.to_ascii_lowercase() + "-").collect();
    stem.truncate(26);
    format!("{stem}{MARK}{:032x}", hash(key))
}

pub(super) fn is_namespace(text: &str) -> bool {
    text.len() <= 63 && is_dns_label(text)
}

/// The first half of the SHA-256.
pub(super) fn hash(text: &str) -> u128 {
    let digest = digest(&SHA256, text.as_bytes());
    let half = digest.as_ref().iter().take(16);
    half.fold(0, |hash, &byte| (hash << 8) | u128::from(byte))
}

fn is_dns_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(is_allowed) && text.trim_matches('-') == text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_name_stays_and_any_other_gets_a_hash() {
        for name in ["a", "controller.example.com", &"x".repeat(253)] {
            assert_eq!(lease_name(name), name);
        }
        let derived = lease_name("invoices/42");
        assert_eq!(derived, "invoices-42-lh--5b55c913165e516621abe41f2e4478ea");
        for name in ["A", "-a", "a..b", "/", &"x".repeat(254), &derived] {
            let lease = lease_name(name);
            assert!(is_namespace(&lease) && lease != name, "{name}: {lease}");
        }
    }
}
