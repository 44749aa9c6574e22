//! Clock skew on the SQL stores, whose fencing tokens follow the server's clock.

use std::time::Duration;

use leasehold_core::store::tokens::Margins;

use crate::{
    backend::health::{Check, Finding},
    clock::Clock,
};

/// By how many microseconds a clock or a token may be ahead before that counts as skew.
pub(crate) const TOLERANCE: u64 = Margins::SHIPPED.tolerance;

/// The entry that an operator stores in the epoch row to force a jump.
pub(crate) const RESTORED: &str = "restored";

const CLOCK: Check = Check::new(
    "clock",
    "fencing tokens can decrease after a failover or restore that loses commits",
    "synchronize the clocks of the servers and of this machine with NTP",
);

/// Compares this machine's clock with the microseconds since 1970 that `read` gets from a server.
pub(crate) async fn examine<E>(
    clock: &Clock,
    read: impl Future<Output = Result<u64, E>> + Send,
) -> Result<Finding, E> {
    let sent = clock.wall_micros();
    let server = read.await?;
    // Only what the latency cannot explain counts.
    let (offset, side) = match sent.checked_sub(server) {
        Some(offset) => (offset, "behind"),
        None => (server.saturating_sub(clock.wall_micros()), "ahead of"),
    };
    if offset <= TOLERANCE {
        return Ok(CLOCK.good("the server's clock and this machine's agree within a second"));
    }
    let offset = Duration::from_micros(offset);
    let seen = format!("the server's clock is {offset:.0?} {side} this machine's");
    Ok(CLOCK.risk(seen))
}
