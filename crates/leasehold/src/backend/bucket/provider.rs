//! Opening a bucket at its provider, with what the environment and the URL say.

use std::sync::Arc;

use object_store::{
    ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, S3ConditionalPut},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
};

use super::{
    connector::Connector,
    credentials::with_fallback,
    environment, key_file,
    token_file::{self, EMPTY_FILE, WithTokens},
};
use crate::backend::{
    Failure,
    common::{
        login::{files, password::Password},
        settings::url::{Url, decoded},
    },
};
use crate::clock::Clock;

/// Settings that become part of a request's URL or headers. `object_store` panics on invalid ones.
const IN_REQUESTS: &str = "access_key_id account_name aws_endpoint_url_s3 bearer_token bucket \
    container_name endpoint region session_token";

/// The builder `$builder` with the variables that start with `$prefix`.
macro_rules! from_env {
    ($builder:ty, $prefix:literal, $url:expr) => {
        environment::settings($prefix, &$url.options)
            .into_iter()
            .fold(<$builder>::new(), |builder, (key, value)| {
                builder.with_config(key, value)
            })
    };
}

/// Sets the options of `$url` that `$builder` knows. It has read the environment. `$credentials`
/// returns the credential provider of a builder.
macro_rules! open {
    ($builder:expr, $url:expr, $credentials:expr) => {{
        let (mut builder, options) = ($builder, $url.options.clone());
        let implies_http = !$url.options.iter().any(|it| it.0.ends_with("allow_http"));
        for (key, value) in std::mem::take(&mut $url.options) {
            let Some(known) = key.parse().ok().filter(|_| key != "connect_timeout") else {
                $url.options.push((key, value));
                continue;
            };
            let value = decoded(value)?;
            if implies_http && value.starts_with("http://") && !key.contains("proxy") {
                builder = builder.with_config("allow_http".parse().map_err(refused)?, "true");
            }
            builder = builder.with_config(known, value);
        }
        for name in IN_REQUESTS.split(' ') {
            let value = name
                .parse()
                .ok()
                .and_then(|it| builder.get_config_value(&it));
            value.iter().try_for_each(|it| check(name, it))?;
        }
        let bucket = $url.parts.nodes[0].hosts;
        environment::check(bucket, &options, |key| builder.get_config_value(key))?;
        // A lock must know what was sent, so nothing is sent twice.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let builder = builder
            .with_retry(retry)
            .with_http_connector(Connector::Objects);
        let (mut plain, mut files) = (builder.clone(), Vec::new());
        for (name, place) in token_file::OPTIONS {
            if let Ok(key) = name.parse()
                && let Some(path) = builder.get_config_value(&key)
            {
                plain = plain.with_config(key, EMPTY_FILE);
                files.push((place, Password::file(path)));
            }
        }
        let (inner, files) = (Connector::Credentials, files.into());
        // Only a built store reveals the credential provider that the environment selects.
        let credentials = $credentials(plain.with_http_connector(WithTokens { inner, files }))?;
        let credentials = with_fallback(&credentials, Clock::system());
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
            from_env!(AmazonS3Builder, "AWS_", url)
                .with_bucket_name(bucket)
                .with_conditional_put(S3ConditionalPut::ETagMatch),
            url,
            |it: AmazonS3Builder| it
                .build()
                .map(|it| Arc::clone(it.credentials()))
                .map_err(refused)
        ),
        "gs" => open!(
            from_env!(GoogleCloudStorageBuilder, "GOOGLE_", url).with_bucket_name(bucket),
            url,
            key_file::credentials
        ),
        _ => open!(
            from_env!(MicrosoftAzureBuilder, "AZURE_", url).with_container_name(bucket),
            url,
            |it: MicrosoftAzureBuilder| it
                .build()
                .map(|it| Arc::clone(it.credentials()))
                .map_err(refused)
        ),
    }
}

pub(super) fn check(name: &str, value: &str) -> Result<(), Failure> {
    let is_odd = |c: char| !c.is_ascii_graphic() || "\"<>{}\\^`|".contains(c);
    let is_http = reqwest::Url::parse(value).is_ok_and(|it| it.scheme().starts_with("http"));
    let is_header = matches!(name, "access_key_id" | "bearer_token" | "session_token");
    let hint = if value.contains(char::is_control) || !is_header && value.contains(is_odd) {
        "look for a placeholder, quotes or a line ending in the URL and the environment"
    } else if name.contains("endpoint") && !is_http {
        "write https://HOST:PORT or http://HOST:PORT"
    } else {
        return Ok(());
    };
    Err(Failure::invalid(format!("invalid {name}")).with_hint(hint))
}

pub(super) fn refused(error: object_store::Error) -> Failure {
    let text = error.to_string();
    // The parsers quote what they reject.
    if ["Unable to decode", "pem file", "RSA key"]
        .iter()
        .any(|it| text.contains(it))
    {
        return Failure::invalid("the Google credentials are malformed, or of an unsupported type")
            .with_hint("use a JSON key of the type service_account or authorized_user");
    }
    Failure::invalid(format!("the bucket cannot be set up: {text}"))
}
