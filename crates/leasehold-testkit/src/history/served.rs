//! What a server did with one request, as seen from within.

use serde::{Deserialize, Serialize};

use super::Message;

/// One request about one lock that a server carried out, and all that came of it.
///
/// No check reads it; saved histories that contain it still load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct Served {
    /// The lock.
    pub name: String,
    /// Who asked: the whole owner.
    pub owner: String,
    /// For what.
    pub message: Message,
    /// The server's clock, in microseconds since 1970.
    pub micros: u64,
    /// The caller can be told when it gets the lock later.
    pub hears: bool,
    /// The ticket that the caller was given.
    pub ticket: Option<u64>,
    /// The fencing token that was given out.
    pub token: Option<u64>,
    /// Who got the lock, the caller too.
    pub seated: Vec<String>,
    /// Who of them was told, and the number of the attempt that the notification names.
    pub told: Vec<(String, u32)>,
    /// The clients that turned out not to listen.
    pub deaf: Vec<String>,
    /// A lease was made longer.
    pub lengthened: bool,
}

impl Served {
    /// The process of a [`Slept`](super::What::Slept) record that says how long a slow request ran.
    /// It precedes the request's records and has their time.
    pub const SERVER: &str = "server";
}
