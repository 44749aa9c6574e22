//! The variables that the bucket store reads.

use std::str::FromStr;

use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey, gcp::GoogleConfigKey};

pub(super) fn is_read(name: &str, scheme: &str, url: &str) -> bool {
    match scheme {
        "s3" => {
            let fixed = [AmazonS3ConfigKey::Bucket, AmazonS3ConfigKey::ConditionalPut];
            is_key(name, url, "AWS_", &fixed)
        }
        "gs" => {
            matches!(
                name,
                "GCE_METADATA_HOST" | "GCE_METADATA_IP" | "GCE_METADATA_ROOT" | "SERVICE_ACCOUNT"
            ) || is_key(name, url, "GOOGLE_", &[GoogleConfigKey::Bucket])
        }
        _ => {
            matches!(name, "IDENTITY_ENDPOINT" | "IDENTITY_HEADER")
                || is_key(name, url, "AZURE_", &[AzureConfigKey::ContainerName])
        }
    }
}

/// Whether `name` has `prefix` and is a configuration key that neither Leasehold, which sets
/// `fixed`, nor an option of the URL overrides.
fn is_key<K: FromStr + PartialEq>(name: &str, url: &str, prefix: &str, fixed: &[K]) -> bool {
    let parse = |text: &str| text.to_ascii_lowercase().parse::<K>().ok();
    let query = url.split_once('?').unwrap_or_default().1;
    let mut options = query
        .split('&')
        .filter_map(|it| parse(it.split_once('=')?.0));
    name.starts_with(prefix)
        && parse(name).is_some_and(|key| !fixed.contains(&key) && !options.any(|it| it == key))
}
