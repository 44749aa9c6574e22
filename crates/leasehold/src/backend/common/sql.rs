//! What PostgreSQL and MySQL share.

pub(crate) mod epoch;
pub(crate) mod jdbc;
pub(crate) mod lock_table;
pub(crate) mod skew;
pub(crate) mod ssl;
pub(crate) mod user;
