//! Every store on its real servers, with real processes. All in one program, since linking one
//! takes longer than compiling a test.
//!
//! A part is chosen by name: `cargo test --test stores redis::`.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod bucket;
mod common;
mod conditions;
mod default_ttl;
mod etcd;
mod every_store;
mod executors;
mod faults;
mod fence;
mod file;
mod interop;
mod kubernetes;
mod listing;
mod managed;
mod mysql;
mod overdue;
mod pki;
mod postgres;
mod prefixes;
mod redis;
mod redlock;
mod released;
mod sequences;
mod servers;
mod setters;
mod sql;
mod tls_provider;
mod work;
mod zookeeper;
