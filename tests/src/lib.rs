//! What the system tests share.

pub mod chaos;
pub mod cluster;
pub mod differential;
pub mod fence;
pub mod guide;
pub mod holder;
pub mod ordered_queue;
pub mod schedules;
pub mod sequences;
pub mod sim_register;
pub mod simulated;
pub mod topology;
pub mod waits;
pub mod work;

/// Whether this run is of the deep tier.
#[must_use]
pub fn is_deep() -> bool {
    std::env::var_os("LEASEHOLD_DEEP").is_some()
}

/// The programs of the page on fencing are run with the documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/fencing.md")]
struct Fencing;

/// The sample of the page on fencing data in Redis.
#[cfg(doctest)]
#[doc = include_str!("../../docs/fencing-redis.md")]
struct FencingRedis;

/// The samples of the Rust guide.
#[cfg(doctest)]
#[doc = include_str!("../../docs/rust.md")]
struct RustGuide;

/// Tries that would run work without its lock must not compile.
#[cfg(doctest)]
#[doc = include_str!("tries.md")]
struct Tries;

/// The examples of the page on scheduled jobs.
#[cfg(doctest)]
#[doc = include_str!("../../docs/scheduled-jobs.md")]
struct ScheduledJobs;

/// The programs of the getting-started page.
#[cfg(doctest)]
#[doc = include_str!("../../docs/getting-started/rust.md")]
struct GettingStarted;

/// The samples of the memory store's page.
#[cfg(doctest)]
#[doc = include_str!("../../docs/stores/memory.md")]
struct MemoryStore;

/// The sample of the page on running in a service.
#[cfg(doctest)]
#[doc = include_str!("../../docs/service.md")]
struct Service;

/// The samples of the PostgreSQL store's page.
#[cfg(doctest)]
#[doc = include_str!("../../docs/stores/postgres.md")]
struct PostgresStore;

/// The README's example.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
