//! A resource in this process: for tests, and the shortest example of a store with versions.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard},
};

use super::{
    Result,
    versioned::{self, Found, Versioned},
};
use crate::sync::Mutex;

/// Named pieces of content in memory. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Memory(Arc<Mutex<HashMap<String, Found<u64>>>>);

/// A claimed piece of content.
pub type Claimed = versioned::Claimed<Memory>;

impl Memory {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Found<u64>>> {
        self.0.lock()
    }
}

impl Versioned for Memory {
    type Version = u64;

    async fn read(&self, resource: &str) -> Result<Found<u64>> {
        Ok(self.lock().get(resource).cloned().unwrap_or_default())
    }

    async fn replace(
        &self,
        resource: &str,
        seen: &u64,
        line: &str,
        content: Option<&[u8]>,
    ) -> Result<Option<u64>> {
        let mut all = self.lock();
        let kept = all.entry(resource.into()).or_default();
        if kept.version != *seen {
            return Ok(None);
        }
        kept.version += 1;
        kept.line = line.into();
        if let Some(content) = content {
            kept.content = content.into();
        }
        Ok(Some(kept.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fence::kit;

    #[tokio::test]
    async fn the_kit_passes() {
        kit::check(&Memory::default(), "a").await;
    }
}
