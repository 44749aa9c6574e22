//! What only Linux offers. The benchmark needs it, but is linted for other systems too.

use std::time::Duration;

use anyhow::Result;

/// What all threads of a process have used so far.
#[cfg(target_os = "linux")]
pub(crate) fn cpu_time(process: u32) -> Result<Duration> {
    let process = nix::unistd::Pid::from_raw(process.try_into()?);
    Ok(nix::time::clock_getcpuclockid(process)?.now()?.into())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn cpu_time(_: u32) -> Result<Duration> {
    anyhow::bail!("the benchmark needs Linux")
}
