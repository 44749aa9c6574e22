//! Refuses a prefix that a script or a settings file has spoilt, because it would select other locks.

use super::address::trimmed;
use crate::backend::Failure;

/// Refuses white space, quotes or a byte-order mark around `prefix`, which `source` has set.
pub(crate) fn check(source: &str, prefix: &str) -> Result<(), Failure> {
    if trimmed(prefix) == prefix {
        return Ok(());
    }
    let message = format!("{source} has white space or quotes around it");
    Err(Failure::invalid(message).with_hint(
        "remove them; if they belong to the prefix, percent-encode them in the URL's prefix option",
    ))
}

/// Validates the `value` of `LEASEHOLD_PREFIX`.
///
/// # Errors
///
/// It is empty, as an unset variable leaves it, or has white space or quotes around it.
pub fn check_prefix_variable(value: &str) -> Result<(), Failure> {
    if value.is_empty() {
        return Err(Failure::invalid("LEASEHOLD_PREFIX is set and empty").with_hint(
            "set it to the prefix, or unset it; for an empty prefix, also add ?prefix= to the URL",
        ));
    }
    check("LEASEHOLD_PREFIX", value)
}
