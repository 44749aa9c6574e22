//! Distributed locks with automatic renewal. A [`Guard`] reports when its lock is lost, and a
//! [`FencingToken`] protects your data from a holder that notices too late.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # async fn charge(_: leasehold::FencingToken) -> leasehold::Result<u32> { Ok(7) }
//! use std::time::Duration;
//!
//! let client = leasehold::Client::connect("memory:").await?; // or file:, redis://…
//! let total = client
//!     .lock("invoices/42")
//!     .with_wait(Duration::from_secs(5))
//!     .run_fallible(async |guard| charge(guard.fencing_token()).await)
//!     .await?;
//! # assert_eq!(total, 7);
//! # Ok(())
//! # }
//! ```
//!
//! [`Lock::run_fallible`] and [`Lock::run`] wait for the lock, renew it while the work runs, and
//! release it. If the lock is lost, the work is cancelled.
//!
//! # Lock types and entry points
//!
//! | Need | Use |
//! |---|---|
//! | mutex | [`Client::lock`] |
//! | read-write lock | [`Client::rw_lock`] |
//! | semaphore | [`Client::semaphore`] |
//! | rate limit | [`Semaphore::with_min_hold`] |
//! | any one of several names | [`Client::lock_any`] |
//! | multi-lock: all names or none | [`Client::lock_all`] |
//! | leader election | [`Client::election`] |
//! | a scheduled job that runs on one of many hosts | `Lock::cron`; [`Lock::once_per`] with [`OncePer::run_fallible`] |
//! | when a scheduled job last ran, and its result | [`OncePer::with_record`], [`Client::jobs`] |
//! | a lock type chosen at run time | [`LockRequest`] |
//! | a guard instead of a closure | [`Lock::acquire`] |
//! | to skip work while its lock is busy | [`Lock::try_run_fallible`] |
//! | to start before the store is up | [`LazyClient`] |
//! | a synchronous API | the feature `blocking` |
//!
//! # Stores
//!
//! The URL passed to [`Client::connect`] selects the store. Each is a Cargo feature, except for
//! `memory:`, which is for tests. [`backend`] documents their guarantees and has the trait for a
//! custom store.
//!
//! # Cargo features
//!
//! No feature is on by default. TLS uses rustls, and needs no OpenSSL.
//!
//! | Store | Feature | With TLS |
//! |---|---|---|
//! | `file:` | `file` | |
//! | Redis, Valkey, Sentinel and Cluster | `redis` | `redis-tls` |
//! | Redlock | `redlock` | also `redis-tls` |
//! | PostgreSQL | `postgres-store` | included |
//! | MySQL and MariaDB | `mysql-store` | included |
//! | etcd | `etcd` | `etcd-tls` |
//! | ZooKeeper | `zookeeper` | `zookeeper-tls` |
//! | Kubernetes | `kubernetes` | included |
//! | S3, Google Cloud Storage and Azure | `bucket` | included |
//!
//! | Feature | Adds |
//! |---|---|
//! | `blocking` | the same API without `.await` |
//! | `cron` | jobs on a cron schedule, with a built-in time zone database |
//! | `metrics` | counters and histograms through the `metrics` facade |
//! | `postgres`, `mysql` | the store, and its `Config::from_pool` for a `sqlx` pool |
//! | `postgres-tls`, `mysql-tls` | the same, and TLS for your own `sqlx` pools |
//! | `serde` | serialization of `Lease` and `FencingToken` |
//! | `fence-postgres` | fencing checks in PostgreSQL, with `tokio-postgres` |
//! | `fence-sqlx` | fencing checks in PostgreSQL, MySQL, MariaDB and SQLite, with `sqlx` |
//! | `fence-sqlite` | fencing checks in SQLite, with `rusqlite` |
//! | `fence-redis` | fencing checks in Redis and Valkey |
//! | `fence-object-store` | fencing checks in object stores, with `object_store` |
//! | `fence-http` | a tower layer that checks the fencing token of a request |
//!
//! # Guarantees
//!
//! Until a guard's deadline, the store grants no conflicting lock. [`Guard::check`] compares the
//! deadline with the local clock and sends no request. This assumes that clock rates differ by at
//! most 1 %, that the store loses no data, and that nobody force-releases the lock.
//!
//! No lock can stop a process that is paused between a check and a write. Pass the
//! [`FencingToken`] to the resource, and have it reject stale tokens: see [`fence`].
//!
//! # Manual
//!
//! The manual is in the folder `docs` of Leasehold's repository, whose `README.md` lists the pages.
//! Each store has a page in `docs/stores`, with its setup, options and limits.

pub mod backend;
#[cfg(feature = "blocking")]
pub mod blocking;
pub mod clock;
pub mod fence;
pub mod random;

mod any_lock;
mod builder;
mod client;
mod connect;
mod diagnose;
mod driver;
mod election;
mod error;
mod expiry;
mod guard;
mod jobs;
mod lazy;
mod lease;
mod lock;
mod multi_guard;
mod multi_lock;
mod os;
mod process;
mod request;
mod run;
mod runtime;
mod rw_lock;
mod scan;
mod semaphore;
mod shared_guard;
mod sync;
mod task;
mod terms;
mod variables;
mod wait;

pub use any_lock::AnyLock;
pub use builder::ClientBuilder;
pub use client::Client;
pub use election::{Election, Leader, Leadership, Observe};
pub use error::{Error, ErrorKind, Result};
pub use guard::Guard;
#[cfg(feature = "cron")]
#[doc(hidden)]
pub use jobs::{Acknowledged, JobExpectation, PauseChange, Witnesses};
#[cfg(feature = "cron")]
pub use jobs::{Cron, Occurrence, StoreAccess};
#[doc(hidden)]
pub use jobs::{JobAbsence, JobListing};
pub use jobs::{
    JobAck, JobCall, JobGuard, JobHistoryEntry, JobMiss, JobOutcome, JobPause, JobRecord, JobRun,
    JobSkip, OncePer, Overview, SkipReason,
};
pub use lazy::LazyClient;
pub use lease::Lease;
pub use leasehold_core::{
    FencingToken, Holder, HolderKind, Instant, JobEnding, Mode, Name, NodeView, Owner, Status, Ttl,
    Waiting,
    lease::{Loss, Renew},
    validity::Drift,
};
pub use lock::Lock;
pub use multi_guard::MultiGuard;
pub use multi_lock::MultiLock;
pub use request::LockRequest;
pub use run::RunError;
pub use rw_lock::RwLock;
pub use semaphore::Semaphore;
pub use shared_guard::SharedGuard;
pub use tokio_util::sync::CancellationToken;

/// The README's example is compiled with the documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
