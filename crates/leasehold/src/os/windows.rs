//! Windows.

use std::{env, io};

pub(crate) use std::process::id as process_id;

// SAFETY: each writes one 64-bit number, and cannot fail since Windows XP.
#[allow(unsafe_code)]
#[link(name = "kernel32")]
unsafe extern "system" {
    safe fn QueryPerformanceCounter(ticks: &mut u64) -> i32;
    safe fn QueryPerformanceFrequency(per_second: &mut u64) -> i32;
}

/// The nanoseconds since the machine started. Microsoft documents that this counter includes standby and
/// hibernation ("Acquiring high-resolution time stamps"); `std::time::Instant` promises neither.
pub(crate) fn uptime() -> u64 {
    let (mut ticks, mut per_second) = (0, 1);
    QueryPerformanceCounter(&mut ticks);
    QueryPerformanceFrequency(&mut per_second);
    (u128::from(ticks) * 1_000_000_000 / u128::from(per_second)) as u64
}

pub(crate) fn host_name() -> String {
    env::var("COMPUTERNAME").unwrap_or_default()
}

/// Windows has no reliable one.
pub(crate) fn boot_id() -> io::Result<String> {
    Err(io::ErrorKind::Unsupported.into())
}
