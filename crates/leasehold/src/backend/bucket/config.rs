//! Where the bucket is and how to talk to it.

use std::{fmt, sync::Arc, time::Duration};

use object_store::{ObjectStore, path::Path};

use super::provider;
use crate::backend::{
    Failure,
    common::settings::{
        setters::{config, setters},
        url::{Url, decoded, malformed},
    },
};

config! {
    /// Where a bucket is and how to talk to it.
    ///
    /// Made from a URL by [`Config::from_url`], or from a store that the program has by
    /// [`Config::from_store`].
    required {
        store: Arc<dyn ObjectStore>,
        /// What the names of all objects begin with, up to a slash.
        folder: Path,
        /// For people.
        address: String,
    }
    optional {
        look_every: Duration = LOOK_EVERY,
        prefix: String = String::new(),
        machine: Option<String> = None,
    }
}

/// Each look costs a request, and a waiter that looks less often would miss its turn.
const LOOK_EVERY: Duration = Duration::from_secs(3);

impl Config {
    /// The configuration that a URL describes: `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER` or
    /// `az://CONTAINER/FOLDER`.
    ///
    /// Credentials and all else come from the environment, as the crate `object_store` reads it:
    /// `AWS_…`, `GOOGLE_…`, `AZURE_…`. What is no secret can be an option of the URL too, such as
    /// `?region=eu-west-1&endpoint=https://minio.example`. Options of this store are `prefix` and
    /// `look_every`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) says which part is wrong.
    pub fn from_url(url: &str) -> Result<Self, Failure> {
        Url::read(url, "s3 gs az", |url| {
            let (bucket, folder) = (url.parts.nodes[0].hosts, decoded(url.path())?);
            if url.parts.nodes[0].credentials() != ("", None) || url.parts.is_ambiguous() {
                let hint = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or their equivalents";
                return Err(Failure::invalid("a bucket URL takes no login").with_hint(hint));
            }
            if bucket.is_empty() {
                return Err(malformed("has no bucket", "s3://BUCKET/FOLDER"));
            }
            let look_every = url.span("look_every", 0)?.unwrap_or(LOOK_EVERY);
            if let Some(&(_, timeout)) = url.options.iter().rfind(|it| it.0 == "idle_timeout") {
                // Validated first, so that an error names this option.
                url.clone().idle_timeout()?;
                url.options.push(("pool_idle_timeout", timeout));
            }
            let mut config = Self::from_store(provider::open(url, bucket)?, &folder)?;
            config.address = format!("{}://{bucket}/{folder}", url.parts.scheme);
            config.with_look_every(look_every).with_common(url)
        })
    }

    /// The objects of `store` whose names begin with `folder`, for a store that is set up by the
    /// program.
    ///
    /// It must send each request once (`RetryConfig::max_retries` is 0): what is repeated says of
    /// its own success that another was faster.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid): no object can have such a name.
    pub fn from_store(store: Arc<dyn ObjectStore>, folder: &str) -> Result<Self, Failure> {
        let folder = Path::parse(folder).map_err(|error| {
            Failure::invalid("the folder in the bucket has an empty, . or .. segment")
                .with_source(error)
        })?;
        let address = format!("{store}/{folder}");
        Ok(Self::new(store, folder, address))
    }

    /// The bucket, with its credentials: for objects that [`fence`](crate::fence) protects.
    #[must_use]
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    /// How often a waiter looks whether it has the lock: 3 s by default, and at most. With less it
    /// gets the lock sooner, and waiting costs more.
    #[must_use]
    pub fn with_look_every(mut self, pause: Duration) -> Self {
        self.look_every = pause.min(LOOK_EVERY);
        self
    }

    setters!(prefix clock machine);
}

/// Where the objects are.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_read() {
        let url = "s3://b/locks/x%20y?prefix=a%2F&look_every=500ms&region=eu-west-1\
            &endpoint=http://127.0.0.1:9000";
        let config = Config::from_url(url).unwrap();
        assert_eq!(config.to_string(), "s3://b/locks/x y");
        assert_eq!(
            (&*config.prefix, config.folder.as_ref()),
            ("a/", "locks/x y")
        );
        assert_eq!(config.look_every, Duration::from_millis(500));
        for url in ["s3://b", "gs://b/x", "az://c/x?account_name=a"] {
            Config::from_url(url).expect(url);
        }
    }
}
