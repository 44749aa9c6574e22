//! The provider's variables, without those that would override the URL.

use std::{env, str::FromStr};

use crate::backend::{
    Failure,
    common::{settings::address::is_in, warnings},
};

/// An option, and the other settings that `object_store` prefers to it.
const OUTRANKED: [(&str, &str); 4] = [
    ("endpoint", "aws_endpoint_url_s3 use_emulator"),
    ("default_region", "default_region"),
    ("service_account", "service_account_key bearer_token"),
    (
        "application_credentials",
        "service_account service_account_key bearer_token",
    ),
];

/// Whether `key` is among `names`. Each key has several spellings.
fn is_among<'a, K: FromStr + PartialEq>(
    key: &str,
    mut names: impl Iterator<Item = &'a str>,
) -> bool {
    key.parse::<K>()
        .is_ok_and(|key| names.any(|it| it.parse::<K>().is_ok_and(|it| it == key)))
}

/// What a builder's `from_env` would set, in its order, for a URL with these `options`.
pub(super) fn settings<K: FromStr + PartialEq>(
    prefix: &str,
    options: &[(&str, &str)],
) -> Vec<(K, String)> {
    let prefixed = env::vars_os().filter_map(|it| it.0.into_string().ok());
    let mut names = vec!["SERVICE_ACCOUNT".to_owned()];
    names.extend(prefixed.filter(|it| it.starts_with(prefix)));
    names.push("IDENTITY_ENDPOINT".into());
    let setting = |name: String| {
        let (key, value) = (name.to_ascii_lowercase(), env::var(&name).ok()?);
        for (option, rivals) in OUTRANKED {
            if is_among::<K>(option, options.iter().map(|it| it.0))
                && is_among::<K>(&key, rivals.split(' '))
            {
                // Other tools obey the variable, so the user may expect another store.
                if options.iter().all(|it| it.1 != value) && !is_in("0 false", &value) {
                    warnings::advise(format!("{name} is ignored, because the URL sets {option}"));
                }
                return None;
            }
        }
        Some((key.parse().ok()?, value))
    };
    names.into_iter().filter_map(setting).collect()
}

/// Refuses variables that lead away from the URL's bucket or account. Ignoring them would only be
/// another guess. `get` returns a setting in effect.
pub(super) fn check<K: FromStr + PartialEq>(
    bucket: &str,
    options: &[(&str, &str)],
    get: impl Fn(&K) -> Option<String>,
) -> Result<(), Failure> {
    const VIRTUAL: &str = "virtual_hosted_style_request";
    let get = |name: &str| Some(get(&name.parse().ok()?)?.to_lowercase());
    let is_on = |name: &str| get(name).is_some_and(|it| is_in("1 true on yes y", &it));
    let is_in_url = |name: &str| is_among::<K>(name, options.iter().map(|it| it.0));
    let Some(endpoint) = get("aws_endpoint_url_s3").or(get("endpoint")) else {
        return Ok(());
    };
    let bucket = bucket.to_lowercase();
    if is_on(VIRTUAL) && !is_in_url(VIRTUAL) {
        match names_bucket(&endpoint, &bucket) {
            Some(true) => {}
            Some(false) => {
                let message = "with AWS_VIRTUAL_HOSTED_STYLE_REQUEST, the endpoint must name the URL's bucket";
                return Err(Failure::invalid(message).with_hint(format!(
                    "correct the endpoint, or set ?{VIRTUAL}= in the URL"
                )));
            }
            None => warnings::advise(format!(
                "with AWS_VIRTUAL_HOSTED_STYLE_REQUEST, the endpoint selects the bucket: check \
                 that it is an alias of {bucket}, and confirm that with ?{VIRTUAL}=true in the URL"
            )),
        }
    }
    let account = get("account_name").filter(|_| is_in_url("account_name"));
    let is_elsewhere = endpoint.contains(".blob.")
        && account.is_some_and(|it| !endpoint.contains(&format!("//{it}.")));
    let is_fabric = is_in_url("use_fabric_endpoint") && is_on("use_fabric_endpoint");
    if (is_elsewhere || is_fabric && !endpoint.contains(".fabric."))
        && !is_in_url("endpoint")
        && !is_on("use_emulator")
    {
        let message = "AZURE_STORAGE_ENDPOINT or AZURE_ENDPOINT names another account than the URL";
        return Err(Failure::invalid(message).with_hint("unset it, or set ?endpoint= in the URL"));
    }
    Ok(())
}

/// Whether `bucket` is the end of the endpoint's path, or the first labels of its host. `None` if the
/// endpoint names no bucket, and may be an alias.
fn names_bucket(endpoint: &str, bucket: &str) -> Option<bool> {
    let url = reqwest::Url::parse(endpoint).ok()?;
    let (host, path) = (url.host_str()?, url.path().trim_end_matches('/'));
    // Other labels before `s3` are the rest of a longer bucket name, or a VPC endpoint.
    let is_service =
        |it: &str| it.starts_with("s3") || it.starts_with("bucket.vpce-") || !it.contains(".s3");
    let rest = format!("{host}.");
    if path.rsplit('/').next() == Some(bucket)
        || (rest.strip_prefix(&format!("{bucket}."))).is_some_and(is_service)
    {
        return Some(true);
    }
    let is_aws = host.starts_with("s3") && host.ends_with(".amazonaws.com");
    (!path.is_empty() || host.contains(".s3") || is_aws).then_some(false)
}
