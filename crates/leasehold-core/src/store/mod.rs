//! What a store decides.

pub mod ordered_queue;
#[doc(hidden)] // public only for the SQL stores and the model checker
#[allow(clippy::exhaustive_structs)]
pub mod tokens;
