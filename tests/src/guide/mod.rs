//! The first program of the Rust guide, connected to a test's server.

#![allow(clippy::print_stdout)]

use std::sync::OnceLock;

include!("sample.rs");

static URL: OnceLock<String> = OnceLock::new();

/// Stands in for the crate, so that the sample dials `URL` instead of its own address.
mod leasehold {
    pub(super) use ::leasehold::{Guard, Result};

    pub(super) struct Client;

    impl Client {
        pub(super) async fn connect(_: &str) -> Result<::leasehold::Client> {
            ::leasehold::Client::connect(super::URL.wait()).await
        }
    }
}

/// Runs the program on `url`. A process can call this only once.
///
/// # Errors
///
/// Those of the program.
///
/// # Panics
///
/// If the program panics, or has run before.
pub fn run(url: &str) -> ::leasehold::Result<()> {
    URL.set(url.into()).expect("the first run");
    std::thread::spawn(main).join().expect("no panic")
}
