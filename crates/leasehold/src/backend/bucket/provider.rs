//! Opening a bucket at its provider, with what the environment and the URL say.

use std::sync::Arc;

use object_store::{
    ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, S3ConditionalPut},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
};

use super::{connector::Connector, credentials::with_fallback};
use crate::backend::{
    Failure,
    common::{
        files,
        url::{Url, decoded},
    },
};
use crate::clock::Clock;

/// Sets the options of `$url` that `$builder` knows. It has read the environment.
macro_rules! open {
    ($builder:expr, $url:expr) => {{
        let mut builder = $builder;
        for (key, value) in std::mem::take(&mut $url.options) {
            let Some(known) = key.parse().ok().filter(|_| key != "connect_timeout") else {
                $url.options.push((key, value));
                continue;
            };
            let value = decoded(value)?;
            if value.starts_with("http://") && !key.contains("proxy") {
                builder = builder.with_config("allow_http".parse().map_err(refused)?, "true");
            }
            builder = builder.with_config(known, value);
        }
        // A lock must know what was sent, so nothing is sent twice.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let builder = builder.with_retry(retry).with_http_connector(Connector);
        // Only a built store reveals the credential provider that the environment selects.
        let plain = builder.clone().build().map_err(refused)?;
        let credentials = with_fallback(plain.credentials(), Clock::system());
        let opened = builder.with_credentials(credentials).build();
        Ok(Arc::new(opened.map_err(refused)?))
    }};
}

pub(super) fn open(url: &mut Url<'_>, bucket: &str) -> Result<Arc<dyn ObjectStore>, Failure> {
    files::check_variables(
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE AWS_WEB_IDENTITY_TOKEN_FILE \
         AZURE_FEDERATED_TOKEN_FILE GOOGLE_APPLICATION_CREDENTIALS",
    )?;
    url.known
        .extend(["endpoint", "region", "the other keys of object_store"]);
    for (key, _) in &url.options {
        if ["key", "secret", "token"].iter().any(|it| key.contains(it)) {
            let message = format!("the URL has the option {key:?}, which may be a secret");
            return Err(Failure::invalid(message).with_hint("set it in the environment instead"));
        }
    }
    match url.parts.scheme.as_str() {
        "s3" => open!(
            AmazonS3Builder::from_env()
                .with_bucket_name(bucket)
                .with_conditional_put(S3ConditionalPut::ETagMatch),
            url
        ),
        "gs" => open!(
            GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket),
            url
        ),
        _ => open!(
            MicrosoftAzureBuilder::from_env().with_container_name(bucket),
            url
        ),
    }
}

fn refused(error: object_store::Error) -> Failure {
    Failure::invalid(format!("the bucket cannot be set up: {error}"))
}
