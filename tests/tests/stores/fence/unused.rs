//! A claim whose result is dropped protects nothing, so the compiler must warn of each.
//!
//! This file does not compile if one of the warnings is missing.

#![deny(unfulfilled_lint_expectations)]

use leasehold::fence::{file, memory, postgres, redis, sqlite, sqlx};

macro_rules! must_use {
    ($($claimed:ty),+) => {
        $(const _: () = {
            #[expect(unused_must_use)]
            fn _discard(claim: fn() -> Result<$claimed, ()>) -> Result<(), ()> {
                claim()?;
                Ok(())
            }
        };)+
    };
}

// The claims of etcd, ZooKeeper and object stores have the type of that in memory.
must_use!(
    file::Claimed,
    file::FencedFile,
    memory::Claimed,
    postgres::Claimed<'static>,
    redis::Claimed<()>,
    sqlite::Claimed<'static>,
    sqlx::Claimed<'static, ::sqlx::Postgres>
);
