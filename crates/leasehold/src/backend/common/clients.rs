//! What an open store knows of its clients, and how it notifies them.

pub(crate) mod activity;
pub(crate) mod attached;
pub(crate) mod listeners;
pub(crate) mod releases;
pub(crate) mod wire;
