//! What depends on the operating system.
//!
//! `linux` and `posix` do the same jobs, and Linux can run either (see `build.rs`). `kernel` has the
//! few questions that POSIX cannot ask. Windows has no file store, and so needs much less.

#![cfg_attr(not(feature = "file"), allow(dead_code, unused_imports))]

#[cfg(unix)]
#[cfg_attr(
    any(target_os = "linux", target_os = "android"),
    path = "kernel/linux.rs"
)]
#[cfg_attr(target_os = "macos", path = "kernel/macos.rs")]
#[cfg_attr(
    not(any(target_os = "linux", target_os = "android", target_os = "macos")),
    path = "kernel/other.rs"
)]
mod kernel;

#[cfg_attr(
    all(any(target_os = "linux", target_os = "android"), not(leasehold_posix)),
    path = "linux.rs"
)]
#[cfg_attr(
    all(
        unix,
        any(not(any(target_os = "linux", target_os = "android")), leasehold_posix)
    ),
    path = "posix.rs"
)]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

#[cfg(unix)]
pub(crate) use kernel::{
    BOOT_ID, boot_id, is_mount_point, read_lock, reserve, unsupported_file_system,
};
pub(crate) use system::*;

/// The nanoseconds since the machine started, including suspend. Only `Clock` calls this.
#[cfg(unix)]
#[allow(clippy::disallowed_methods)]
pub(crate) fn uptime() -> u64 {
    let now = rustix::time::clock_gettime(kernel::CLOCK);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

#[cfg(unix)]
pub(crate) fn host_name() -> String {
    let names = rustix::system::uname();
    names.nodename().to_string_lossy().into_owned()
}

/// Sets `TCP_USER_TIMEOUT` where it exists.
#[cfg(feature = "redis")]
pub(crate) fn set_user_timeout(
    _socket: &socket2::Socket,
    _timeout: std::time::Duration,
) -> std::io::Result<()> {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    _socket.set_tcp_user_timeout(Some(_timeout))?;
    Ok(())
}

/// Sends a delayed ACK at once, where `TCP_QUICKACK` exists. A failure costs only latency.
#[cfg(feature = "zookeeper")]
pub(crate) fn acknowledge_now(_stream: &tokio::net::TcpStream) {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = _stream.set_quickack(true);
}
