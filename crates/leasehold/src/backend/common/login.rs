//! Credentials, and the backoff after a refused login.

pub(crate) mod fetcher;
pub(crate) mod files;
pub(crate) mod password;
pub(crate) mod refusals;
