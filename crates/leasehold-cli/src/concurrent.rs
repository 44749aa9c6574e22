//! Runs several calls to the store at once, so that a long list does not cost a round trip for each.

use std::vec;

use futures_util::{
    StreamExt,
    stream::{self, Buffered, Iter},
};

/// How many calls are under way at most. More would only queue for a database's connections.
pub(crate) const AT_ONCE: usize = 16;

/// The results of `calls`, in their order. Dropping the stream cancels the remaining calls.
pub(crate) fn in_order<F: Future>(
    calls: impl IntoIterator<Item = F>,
) -> Buffered<Iter<vec::IntoIter<F>>> {
    stream::iter(Vec::from_iter(calls)).buffered(AT_ONCE)
}
