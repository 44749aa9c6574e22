//! Listing the objects under a prefix.
//!
//! `object_store` lists only whole folders. So a listing starts just before its prefix, and stops
//! at the first lock behind it.

use std::future::poll_fn;

use object_store::path::Path;

use super::{
    failure, keys,
    objects::{Objects, Version},
};
use crate::backend::{
    CallContext, Cursor, Failure, Sent,
    register::{Found, ScannedKeys},
};

/// How many objects a step of a listing reads.
const MAX_READS: usize = 256;

/// As many objects as S3 lists in one response.
const MAX_OBJECTS: usize = 1000;

struct Position {
    /// The keys of the last page that are still to be read.
    unread: Vec<String>,
    /// Where that page ended, unless it was the last.
    end: Option<Path>,
}

impl Objects {
    pub(super) async fn scan_step(
        &self,
        cx: &CallContext,
        prefix: &str,
        cursor: Option<&Cursor>,
    ) -> Result<ScannedKeys<Version>, Failure> {
        let (found, end) = match cursor.map(Cursor::position::<Position>).transpose()? {
            None => self.page(cx, prefix, None).await?,
            Some(at) if at.unread.is_empty() => self.page(cx, prefix, at.end.clone()).await?,
            Some(at) => {
                let unread = at.unread.iter().map(|key| (key.clone(), None));
                (unread.collect(), at.end.clone())
            }
        };
        let (mut keys, mut unread): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|it| it.1.is_some());
        keys.extend(unread.drain(..unread.len().min(MAX_READS)));
        let unread = Vec::from_iter(unread.into_iter().map(|it| it.0));
        let goes_on = end.is_some() || !unread.is_empty();
        Ok((keys, goes_on.then(|| Cursor::new(Position { unread, end }))))
    }

    /// The next keys behind the object `after`, with the values that are cached, and the object at
    /// which the page ends unless it is the last.
    async fn page(
        &self,
        cx: &CallContext,
        prefix: &str,
        after: Option<Path>,
    ) -> Result<(Vec<(String, Option<Found<Version>>)>, Option<Path>), Failure> {
        let folder = &self.config.folder;
        let store = &self.config.store;
        // S3's directory buckets list in no order, so they are listed whole, as one page.
        let is_sorted = !store.to_string().contains("--x-s3");
        let stem = keys::stem(folder, prefix);
        let offset = after.clone().or_else(|| keys::before(stem.as_deref()?));
        let within = Some(folder).filter(|folder| !folder.is_root());
        let mut objects = match &offset {
            Some(offset) => store.list_with_offset(within, offset),
            None => store.list(within),
        };
        let mut found = Vec::new();
        let mut count = 0;
        let mut previous = offset;
        loop {
            let next = poll_fn(|context| objects.as_mut().poll_next(context));
            let next = self.answer(cx, Sent::No, async { next.await.transpose() });
            let Some(object) = next.await?.map_err(|it| failure::from(it, Sent::No))? else {
                return Ok((found, None));
            };
            let path = object.location;
            let e_tag = object.e_tag;
            let is_behind = |stem: &str| path.as_ref() > stem && !path.as_ref().starts_with(stem);
            // A console marks a folder by an object whose name ends in a slash. Without that slash,
            // which is lost here, it is out of order, and comes again behind itself.
            let is_in_order = previous.is_none_or(|it| path.as_ref() > it.as_ref());
            let key = keys::key(folder, &path);
            match key.filter(|key| !key.is_empty() && Some(&path) != after.as_ref()) {
                Some(key) if key.starts_with(prefix) => {
                    let now = self.config.clock.now();
                    let cached = self.cache.listed(&key, e_tag.as_deref(), now);
                    found.push((key, cached));
                }
                Some(_) if is_sorted && stem.as_deref().is_some_and(is_behind) => {
                    return Ok((found, None));
                }
                _ => {}
            }
            count += 1;
            if is_sorted && is_in_order && count >= MAX_OBJECTS {
                return Ok((found, Some(path)));
            }
            previous = Some(path);
        }
    }
}
