//! No variable overrides what the URL says.

use std::fs;

use serde_json::json;

use super::{secrets::run, service::Service};

/// The URL, the variables, and what the request to the URL's server contains, or else the error.
#[rustfmt::skip]
const ROWS: &[(&str, &str, Result<&str, &str>)] = &[
    ("s3://locks?endpoint=@URL", "AWS_ENDPOINT_URL=@OTHER", Ok("")),
    ("s3://locks?endpoint=@URL", "AWS_ENDPOINT_URL_S3=@OTHER", Ok("")),
    ("s3://locks?aws_endpoint_url=@URL", "AWS_ENDPOINT_URL_S3=", Ok("")),
    ("s3://locks?allow_http=true", "AWS_ENDPOINT_URL=@OTHER AWS_ENDPOINT_URL_S3=@URL", Ok("")),
    ("s3://locks?endpoint=@URL&region=here", "AWS_REGION=there", Ok("/here/")),
    ("s3://locks?endpoint=@URL&default_region=here", "AWS_DEFAULT_REGION=there", Ok("/here/")),
    ("s3://locks?endpoint=@URL/locks", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Ok("")),
    ("s3://locks?endpoint=http://s3.amazonaws.com&proxy_url=@OTHER", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Err("AWS_VIRTUAL")),
    ("s3://locks?endpoint=@OTHER/locks-staging", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Err("AWS_VIRTUAL")),
    ("s3://locks?endpoint=http://locks-staging.s3.test&proxy_url=@OTHER", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Err("AWS_VIRTUAL")),
    ("s3://locks?endpoint=http://locks.staging.s3.test&proxy_url=@OTHER", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Err("AWS_VIRTUAL")),
    ("s3://locks?endpoint=http://locks.s3.test&proxy_url=@URL", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true", Ok("")),
    ("gs://locks?base_url=@URL&skip_signature=true", "GOOGLE_BASE_URL=@OTHER SERVICE_ACCOUNT=@KEY", Ok("")),
    ("gs://locks?application_credentials=@KEY-missing&allow_http=true", "SERVICE_ACCOUNT=@KEY", Err("-missing")),
    ("az://locks?endpoint=@URL&account_name=a", "AZURE_STORAGE_ENDPOINT=@OTHER", Ok("")),
    ("az://locks?endpoint=@URL&account_name=a", "AZURE_STORAGE_USE_EMULATOR=1 AZURITE_BLOB_STORAGE_URL=@OTHER", Ok("")),
    ("az://locks?account_name=a&allow_http=true", "AZURE_STORAGE_ENDPOINT=@URL", Ok("")),
    ("az://locks?account_name=a&proxy_url=@OTHER", "AZURE_STORAGE_ENDPOINT=https://b.blob.test", Err("another account")),
];

#[test]
fn the_url_beats_the_environment() {
    const LOGINS: &str = "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AZURE_STORAGE_TOKEN=c";
    let mut wrong = Vec::new();
    for &(url, variables, expected) in ROWS {
        let (named, other) = (Service::start(), Service::start());
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = json!({
            "gcs_base_url": other.origin(),
            "disable_oauth": true,
            "client_email": "",
            "private_key": "",
            "private_key_id": "",
        });
        fs::write(file.path(), key.to_string()).unwrap();
        for service in [&named, &other] {
            service.state().rejection = Some((403, "AccessDenied"));
        }
        let fill = |text: &str| {
            text.replace("@URL", &named.origin())
                .replace("@OTHER", &other.origin())
                .replace("@KEY", file.path().to_str().unwrap())
        };
        let all = format!("{LOGINS} {}", fill(variables));
        let all: Vec<_> = all.split(' ').filter_map(|it| it.split_once('=')).collect();
        let (_, printed) = run(&fill(url), &all, &["list"]);
        let is_right = match expected {
            Ok(text) => named.state().requests.iter().any(|it| it.contains(text)),
            Err(text) => printed.contains(text),
        };
        if !is_right || !other.state().requests.is_empty() {
            wrong.push(format!(
                "{url} with {variables}: {:?}",
                printed.lines().last()
            ));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
