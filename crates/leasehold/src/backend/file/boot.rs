//! Which run of the machine this is, whether this process sees its clock unchanged, and what
//! becomes of locks from another run.

use std::{fs, path::Path, time::Duration};

use leasehold_core::{Counter, Instant};
use rusqlite::{Connection, params};

use super::{super::Failure, failure, place::Place, session};
use crate::{clock::Clock, os};

/// By how much the start of the machine, reckoned by the wall clock, may move while it runs.
const SAME_START_MS: u64 = 1000;

/// The id of this run of the machine. Another one means that the machine has restarted, or that
/// this process runs in a container that is shown an id of its own.
pub(super) fn id() -> Result<String, Failure> {
    os::boot_id().map_err(|error| {
        failure::io("read", Path::new(os::BOOT_ID), error).with_hint(
            "the file store needs macOS, or Linux with /proc mounted; use a server instead",
        )
    })
}

/// Refuses a process whose clock is set off against that of the others: their times would not
/// compare.
pub(super) fn check_time_namespace() -> Result<(), Failure> {
    let offsets = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    judge(&offsets)
}

/// Makes the store one of the run `boot`. `last_used` is when somebody was inside the gate before.
pub(super) fn begin(
    transaction: &Connection,
    place: &Place,
    boot: &str,
    clock: &Clock,
    last_used: Option<Instant>,
) -> Result<(), Failure> {
    let explain = |error| failure::sql(&place.database, error);
    let sql = "SELECT boot_id, booted_utc_ms, last_fencing_token FROM meta";
    let (known, started, token): (String, i64, i64) = transaction
        .query_row(sql, [], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))
        .map_err(explain)?;
    let wall = clock.wall_micros();
    let start = (wall / 1000).saturating_sub(clock.now().as_millis());
    let start = i64::try_from(start).unwrap_or(0);
    let is_same_start = start.abs_diff(started) <= SAME_START_MS;
    let mut counter = Counter::new(u64::try_from(token).unwrap_or(0));
    if known != boot {
        let now = clock.now();
        void_what_ended(transaction, place, now, last_used, is_same_start)?;
        let by_wall = start.saturating_sub(started).saturating_mul(1_000_000);
        // Whatever the wall clock says, it is not earlier now than at the store's last use.
        let least = last_used.map_or(i64::MIN, |last| nanos(last) - nanos(now));
        carry_over_holds(transaction, by_wall.max(least), now).map_err(explain)?;
        // The last commits may be lost, and fencing tokens with them.
        counter.skip_forgotten(wall);
    }
    if known != boot || !is_same_start {
        let sql = "UPDATE meta SET boot_id = ?, booted_utc_ms = ?, last_fencing_token = ?";
        let token = i64::try_from(counter.last()).unwrap_or(i64::MAX);
        transaction
            .execute(sql, params![boot, start, token])
            .map_err(explain)?;
    }
    Ok(())
}

/// Ends the leases of another run of the machine, and leaves their minimum holds. Only the clock
/// proves that there was one: it has begun anew, and shows less than when the store was last used.
/// Otherwise a detached lease keeps its time, of which no more than a TTL can be left.
fn void_what_ended(
    transaction: &Connection,
    place: &Place,
    now: Instant,
    last_used: Option<Instant>,
    is_same_start: bool,
) -> Result<(), Failure> {
    let path = place.database.display();
    let share = "containers that share the file must share /proc/sys/kernel/random/boot_id";
    if session::any_lives(&place.sessions) {
        let message = format!("{path} is in use by processes that see another boot id");
        return Err(Failure::invalid(message).with_hint(share));
    }
    let explain = |error| failure::sql(&place.database, error);
    let has_restarted = last_used.is_none_or(|last| now < last);
    let sql = "UPDATE holders SET kept = 1, session = NULL, note = NULL
               WHERE ? OR session IS NOT NULL";
    transaction.execute(sql, [has_restarted]).map_err(explain)?;
    if has_restarted {
        return transaction
            .execute_batch("DELETE FROM waiters")
            .map_err(explain);
    }
    let sql = "SELECT ifnull(max(expires_ns), 0) FROM holders WHERE NOT kept";
    let end: i64 = transaction
        .query_row(sql, [], |row| row.get(0))
        .map_err(explain)?;
    let left = Instant::from_nanos(u64::try_from(end).unwrap_or(0)) - now;
    // The wall clock proves nothing. It only decides between two ways that are both safe.
    if left.is_zero() || !is_same_start {
        return Ok(());
    }
    let left = Duration::from_secs(left.as_secs() + 1);
    let message = format!("{path} has locks from another boot id, which last another {left:?}");
    Err(Failure::invalid(message).with_hint(format!(
        "{share}; if the machine has restarted, wait until then"
    )))
}

/// Moves the minimum holds to the clock of this run, which began `shift` ns later. A hold lasts at
/// most its full length from `now`.
fn carry_over_holds(transaction: &Connection, shift: i64, now: Instant) -> rusqlite::Result<()> {
    let now = nanos(now);
    let sql = "UPDATE holders SET
                   hold_until_ns = hold_until_ns - max(?1, granted_ns - ?2),
                   expires_ns = hold_until_ns - max(?1, granted_ns - ?2),
                   granted_ns = max(granted_ns - max(?1, granted_ns - ?2), 0)
               WHERE kept";
    transaction.execute(sql, [shift, now])?;
    let sql = "DELETE FROM holders WHERE kept AND hold_until_ns <= ?";
    transaction.execute(sql, [now]).map(drop)
}

fn nanos(time: Instant) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

fn judge(offsets: &str) -> Result<(), Failure> {
    let shifted = offsets.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next() == Some("boottime") && words.any(|word| word.parse() != Ok(0i64))
    });
    if shifted {
        return Err(Failure::invalid(
            "this process is in a time namespace with a boot time of its own",
        )
        .with_hint("the file store compares clocks between processes; run without the namespace"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_offset_of_the_boot_time_is_refused() {
        for fine in [
            "",
            "monotonic 0 0\nboottime 0 0\n",
            "monotonic 5 0\nboottime 0 0\n",
        ] {
            assert!(judge(fine).is_ok(), "{fine}");
        }
        for shifted in [
            "boottime 5 0",
            "monotonic 0 0\nboottime     -1        0\n",
            "boottime 0 7",
        ] {
            assert!(judge(shifted).is_err(), "{shifted}");
        }
    }
}
