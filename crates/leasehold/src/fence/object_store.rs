//! Objects in S3 and its like, through the crate `object_store`, by conditional writes.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use leasehold::{FencingToken, fence::{Claim, Fence, object_store::Objects}};
//! # use object_store::memory::InMemory;
//!
//! let objects = Objects::new(Arc::new(InMemory::new())); // or AmazonS3Builder::new()…
//! let mut claim = objects.claim("invoices/42", FencingToken::new(34)?).await?; // or: &guard
//! claim.write(b"charged").await?;
//!
//! let late = objects.claim("invoices/42", FencingToken::new(33)?).await;
//! assert!(late.is_err_and(|error| error.is_stale()));
//! # Ok(())
//! # }
//! ```
//!
//! The mark is the object's first line, and the content follows. Inside, because a store compares
//! one object at a time, often by a hash of its bytes: so every write changes them. A claim writes
//! the object again with a new first line, so keep what is fenced small, and let it name large
//! objects that never change.
//!
//! A second object, whose name ends in `.fence`, keeps the fencing token when the first is deleted.
//!
//! The store must have conditional writes (`PutMode::Update`): S3, GCS, Azure and R2 do,
//! `LocalFileSystem` does not.

use std::sync::Arc;

use bytes::Bytes;
use leasehold_core::FencingToken;
use object_store::{
    Error as StoreError, ObjectStore, ObjectStoreExt, PutMode, PutPayload, UpdateVersion,
    path::Path,
};

use super::{
    Error, Result,
    versioned::{self, Found, Mark, RACES, Versioned},
};

/// The objects of one store.
#[derive(Clone, Debug)]
pub struct Objects(Arc<dyn ObjectStore>);

/// A claimed object.
pub type Claimed = versioned::Claimed<Objects>;

/// On what an object is replaced, and what it has.
#[derive(Clone, Debug)]
pub struct Version {
    condition: PutMode,
    content: Bytes,
}

impl Objects {
    /// Fences the objects in `store`.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self(store)
    }

    /// The first line of an object, and the rest with what it is replaced on.
    async fn get(&self, name: &str) -> Result<(String, Version)> {
        let (condition, body) = match self.0.get(&path(name)?).await {
            Ok(answer) => (
                unless_changed(answer.meta.e_tag.clone(), answer.meta.version.clone()),
                answer.bytes().await.map_err(Error::store)?,
            ),
            Err(StoreError::NotFound { .. }) => (PutMode::Create, Bytes::new()),
            Err(error) => return Err(Error::store(error)),
        };
        let end = body.iter().position(|&byte| byte == b'\n');
        let line = String::from_utf8_lossy(&body[..end.unwrap_or(body.len())]).into();
        let content = end.map_or(Bytes::new(), |end| body.slice(end + 1..));
        Ok((line, Version { condition, content }))
    }

    /// Writes an object; `None` if it has changed.
    async fn put(
        &self,
        name: &str,
        condition: PutMode,
        line: &str,
        content: Bytes,
    ) -> Result<Option<Version>> {
        let body = PutPayload::from_iter([Bytes::from(format!("{line}\n")), content.clone()]);
        let creates = condition == PutMode::Create;
        match self.0.put_opts(&path(name)?, body, condition.into()).await {
            Ok(done) => Ok(Some(Version {
                condition: unless_changed(done.e_tag, done.version),
                content,
            })),
            Err(error @ StoreError::NotFound { .. }) if creates => Err(Error::invalid(
                format!("no such bucket: {error}"),
                "create the bucket, or correct its name",
            )),
            Err(
                StoreError::Precondition { .. }
                | StoreError::AlreadyExists { .. }
                | StoreError::NotFound { .. },
            ) => Ok(None),
            Err(error @ StoreError::NotImplemented { .. }) => {
                let hint = "use a store that has them: S3, GCS, Azure, R2; or fence files";
                let reason = format!("no conditional writes: {error}");
                Err(Error::invalid(reason, hint))
            }
            Err(error) => Err(Error::store(error)),
        }
    }

    /// Raises the fencing token that outlives the object to `token`, and answers what it is then.
    async fn keep(
        &self,
        resource: &str,
        token: Option<FencingToken>,
    ) -> Result<Option<FencingToken>> {
        let beside = format!("{resource}.fence");
        for _ in 0..RACES {
            let (line, version) = self.get(&beside).await?;
            let kept = Mark::parse(&beside, &line)?.map(|mark| mark.token);
            match token {
                Some(token) if kept < Some(token) => {
                    let line = format!("fence {token}");
                    self.put(&beside, version.condition, &line, Bytes::new())
                        .await?;
                }
                _ => return Ok(kept),
            }
        }
        Err(versioned::crowded(&beside))
    }
}

impl Versioned for Objects {
    type Version = Version;

    /// The object first, then the fencing token beside it. If that is not larger, this object was
    /// not made anew by a holder who did not know that others had claimed and deleted it.
    async fn read(&self, resource: &str) -> Result<Found<Version>> {
        let (mut line, version) = self.get(resource).await?;
        let own = Mark::parse(resource, &line)?.map(|mark| mark.token);
        let kept = self.keep(resource, own).await?;
        if let Some(kept) = kept.filter(|_| kept > own) {
            line = format!("fence {kept}");
        }
        let content = version.content.to_vec();
        Ok(Found {
            version,
            line,
            content,
        })
    }

    async fn replace(
        &self,
        resource: &str,
        seen: &Version,
        line: &str,
        content: Option<&[u8]>,
    ) -> Result<Option<Version>> {
        let is_claim = content.is_none();
        let content = content.map_or_else(|| seen.content.clone(), Bytes::copy_from_slice);
        let replaced = self
            .put(resource, seen.condition.clone(), line, content)
            .await?;
        let token = Mark::parse(resource, line)?.map(|mark| mark.token);
        // A claim may have made the object anew, after others had claimed and removed it.
        if is_claim && replaced.is_some() && self.keep(resource, token).await? > token {
            return Ok(None);
        }
        Ok(replaced)
    }
}

const fn unless_changed(e_tag: Option<String>, version: Option<String>) -> PutMode {
    PutMode::Update(UpdateVersion { e_tag, version })
}

fn path(name: &str) -> Result<Path> {
    Path::parse(name).map_err(|error| Error::invalid(error.to_string(), ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fence::{Claim, Fence, kit};
    use object_store::memory::InMemory;

    #[tokio::test]
    async fn the_kit_passes() {
        kit::check(&Objects::new(Arc::new(InMemory::new())), "a").await;
    }

    #[tokio::test]
    async fn an_object_without_a_mark_is_left_alone() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let path = Path::from("a");
        let objects = Objects::new(Arc::clone(&store));
        for mine in ["mine", "fence x 1\nmine"] {
            store.put(&path, mine.into()).await.unwrap();
            let error = objects.claim("a", FencingToken::MAX).await.unwrap_err();
            assert!(error.to_string().contains("not a fencing token"), "{error}");
            let body = store.get(&path).await.unwrap().bytes().await.unwrap();
            assert_eq!(&body[..], mine.as_bytes());
        }
    }

    /// 33 has seen that the object is missing. Before it makes it anew, 34 comes and goes.
    #[tokio::test]
    async fn an_object_is_not_made_anew_by_a_late_holder() {
        let store = Arc::new(InMemory::new());
        let objects = Objects::new(Arc::clone(&store) as _);
        let [old, new] = [33, 34].map(|number| FencingToken::new(number).unwrap());
        let _ = objects.claim("a", old).await.unwrap();
        store.delete(&Path::from("a")).await.unwrap();
        let missing = objects.read("a").await.unwrap().version;
        let _ = objects.claim("a", new).await.unwrap();
        store.delete(&Path::from("a")).await.unwrap();
        let late = objects.replace("a", &missing, "fence 33 1", None).await;
        assert!(late.unwrap().is_none());
        assert!(objects.claim("a", old).await.unwrap_err().is_stale());
    }

    /// A holder that is killed while it claims has written the object alone.
    #[tokio::test]
    async fn a_claim_that_was_cut_short_is_completed() {
        let store = Arc::new(InMemory::new());
        let objects = Objects::new(Arc::clone(&store) as _);
        let path = Path::from("a");
        store.put(&path, "fence 34 1\n".into()).await.unwrap();
        let [old, new] = [33, 34].map(|number| FencingToken::new(number).unwrap());
        let _ = objects.claim("a", new).await.unwrap();
        store.delete(&path).await.unwrap();
        assert!(objects.claim("a", old).await.unwrap_err().is_stale());
        assert!(store.get(&path).await.is_err(), "made anew");
    }

    #[tokio::test]
    async fn the_same_content_again_makes_another_version() {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let objects = Objects::new(Arc::clone(&store));
        let mut claim = objects.claim("a", FencingToken::MAX).await.unwrap();
        let mut bodies = Vec::new();
        for _ in 0..2 {
            claim.write(b"same").await.unwrap();
            let found = store.get(&Path::from("a")).await.unwrap();
            bodies.push(found.bytes().await.unwrap());
        }
        assert_ne!(bodies[0], bodies[1]);
    }
}
