//! The parts in which a store is listed.

use std::{any::Any, fmt, sync::Arc};

use super::{Failure, Status};

/// The result of one step of a [scan](super::Backend::scan).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ScanStep {
    /// The names that this step found, which may be none.
    pub entries: Vec<Status>,
    /// What to pass for the next step; `None` after the last.
    pub next: Option<Cursor>,
    /// Why the scan leaves out a part of the store, such as a shard.
    pub missing: Option<Failure>,
    /// How many free names it has read besides.
    pub(crate) free: usize,
}

impl ScanStep {
    /// A step that leaves nothing out.
    #[must_use]
    pub const fn new(entries: Vec<Status>, next: Option<Cursor>) -> Self {
        Self {
            entries,
            next,
            missing: None,
            free: 0,
        }
    }
}

/// Where a [scan](super::Backend::scan) continues. Only the store that made it reads it.
///
/// A `String` must stay valid across reconnects. Any other value may be bound to a connection: if
/// its step fails with a transient error, the client restarts the scan once.
#[derive(Clone)]
pub struct Cursor(Arc<dyn Any + Send + Sync>);

impl Cursor {
    /// A cursor that holds `position`.
    #[must_use]
    pub fn new(position: impl Any + Send + Sync) -> Self {
        Self(Arc::new(position))
    }

    /// The position that it was made with.
    ///
    /// # Errors
    ///
    /// `Invalid` if that has another type.
    pub fn position<T: Any>(&self) -> Result<&T, Failure> {
        let position = self.0.downcast_ref();
        position.ok_or_else(|| Failure::invalid("the cursor belongs to another store"))
    }

    pub(crate) fn is_text(&self) -> bool {
        self.0.is::<String>()
    }

    /// The position of a store whose cursors are text; `None` at the start.
    pub(crate) fn text(cursor: Option<&Self>) -> Result<Option<&str>, Failure> {
        let text = cursor.map(Self::position::<String>).transpose()?;
        Ok(text.map(String::as_str))
    }
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cursor").finish_non_exhaustive()
    }
}
