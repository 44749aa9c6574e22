//! Leases as text: what `acquire` and `renew` print and `renew` and `release` read.

use std::io::Read;

use leasehold::{Client, Guard, Lease};
use serde_json::json;

use super::show;
use crate::{
    exit::Problem,
    output::{self, Level, Reporter},
    time::{CLOCK, Instant},
};

/// Reads a lease that was given as `text`, or on stdin for `-`.
///
/// # Errors
///
/// It is none.
pub(crate) fn read(text: &str) -> Result<Lease, Problem> {
    const LONGEST: u64 = 16 * 1024;
    if text != "-" {
        return Ok(text.parse()?);
    }
    let mut text = String::new();
    std::io::stdin()
        .take(LONGEST)
        .read_to_string(&mut text)
        .map_err(|error| Problem::usage(format!("cannot read the lease from stdin: {error}")))?;
    Ok(text.trim().parse()?)
}

/// Hands `guard` over and prints its lease. If nobody can have read it, the lock is released:
/// nobody else could do so.
///
/// # Errors
///
/// The lock was lost, or the lease cannot be printed.
pub(crate) async fn hand_out(
    client: &Client,
    guard: Guard,
    json: bool,
    reporter: &Reporter,
) -> Result<(), Problem> {
    let asked = CLOCK.now();
    let lease = guard.into_lease().await?;
    let printed = output::print(&text(&lease, asked, json));
    let reason = match printed {
        Ok(true) => return Ok(()),
        Ok(false) => "stdout is closed".into(),
        Err(error) => error.to_string(),
    };
    reporter.say(
        Level::Warning,
        "releasing the lock: its lease would be lost",
    );
    client.release(lease).await?;
    Err(Problem::usage(format!("cannot print the lease: {reason}")))
}

/// `lease` as it was given to one who asked for it at `asked`, in one line.
pub(super) fn text(lease: &Lease, asked: Instant, json: bool) -> String {
    if !json {
        return format!("{lease}\n");
    }
    let ttl = lease.ttl().get();
    let left = ttl.saturating_sub(CLOCK.now() - asked);
    let object = json!({
        "version": 1,
        "name": lease.name().as_str(),
        "lease": lease.to_string(),
        "owner": lease.owner().as_str(),
        "fencing_token": lease.fencing_token().get(),
        "ttl_ms": show::millis(ttl),
        "remaining_ms": show::millis(left),
        "expires_at": show::moment(left, 1),
    });
    format!("{object}\n")
}
