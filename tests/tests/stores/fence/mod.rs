//! Resources that refuse a holder who comes too late, with real servers and real processes.
//!
//! The crowds belong to the deep tier, where they work for a minute each.

#![allow(clippy::unwrap_used, clippy::print_stderr)]
#![allow(clippy::disallowed_methods)] // tests may read the clock and sleep

mod crowd;
mod fixture;
mod locked_transaction;
mod lost;
mod misuse;
mod scenario;
mod sql;
mod transaction;
mod unused;

/// The scenarios, for one kind of resource.
macro_rules! kinds {
    ($($(#[$slow:meta])? $kind:ident),+) => {
        $(mod $kind {
            use super::{crowd, fixture, scenario};

            #[test]
            fn a_former_holder_that_was_stopped_past_its_ttl_is_refused() {
                scenario::stopped_past_its_ttl(&fixture::$kind());
            }

            #[test]
            #[ignore = "slow"]
            fn a_crowd_that_is_stopped_and_killed_loses_no_acknowledged_update() {
                crowd::loses_nothing(&fixture::$kind());
            }

            $(#[$slow])?
            #[test]
            fn of_16_contenders_only_rising_fencing_tokens_are_let_in() {
                scenario::contenders(&fixture::$kind());
            }

            #[test]
            fn the_kit_passes() {
                scenario::kit(&fixture::$kind());
            }

            #[test]
            fn the_fencing_token_of_another_lock_is_refused() {
                scenario::other_lock(&fixture::$kind());
            }

            #[test]
            fn a_lost_guard_s_claim_fails_as_lost_and_after_its_successor_s_as_stale() {
                scenario::lost_guard(&fixture::$kind());
            }
        })+
    };
}

kinds!(
    etcd,
    folder,
    http,
    mariadb,
    #[ignore = "slow"]
    objects,
    postgres,
    redis,
    sqlite,
    zookeeper
);
