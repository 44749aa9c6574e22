//! Opening, watching and closing connections.

pub(crate) mod dials;
pub(crate) mod gate;
pub(crate) mod graceful;
pub(crate) mod net;
pub(crate) mod stall;
pub(crate) mod tls;
