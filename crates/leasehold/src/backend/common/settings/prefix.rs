//! The stores' default prefixes, and the refusal of one that a script or a settings file has spoilt,
//! because it would select other locks.

use super::address::trimmed;
use crate::backend::Failure;

/// The default on Redis and Redlock.
pub(crate) const REDIS: &str = "lock:";
pub(crate) const ETCD: &str = "lock/";
pub(crate) const ZOOKEEPER: &str = "/locks";

/// Set by a crontab's runner for its commands, if `--prefix ''` has emptied `LEASEHOLD_PREFIX`.
#[doc(hidden)]
pub const PREFIX_IS_EMPTY: &str = "LEASEHOLD_PREFIX_IS_EMPTY";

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
    if value.is_empty() && std::env::var_os(PREFIX_IS_EMPTY).is_none() {
        return Err(Failure::invalid("LEASEHOLD_PREFIX is set and empty").with_hint(
            "set it to the prefix, or unset it; for an empty prefix on Redis, etcd or ZooKeeper, \
             also add ?prefix= to the URL",
        ));
    }
    check("LEASEHOLD_PREFIX", value)
}
