//! Buckets.

use std::time::Duration;

use leasehold::{Client, ErrorKind, backend::health::Verdict};
use leasehold_testkit::UnlessBusy;

use self::service::Service;
use crate::harness::{Deployment, block_on};

mod environment;
mod secrets;
pub(crate) mod service;

fn lock_once(url: &str) -> leasehold::Result<()> {
    block_on(async {
        let client = Client::connect(url).await?;
        let lock = client.lock("a").with_wait(Duration::from_secs(10));
        lock.acquire().await?.release().await
    })
}

fn credential_outage(write_interval: Duration, ttl: Duration) {
    let service = Service::start();
    service.state().write_interval = write_interval;
    Deployment::at(service.url())
        .ttl(ttl)
        .pause(write_interval * 5)
        .allow_errors()
        .run(|workload| {
            service.state().credentials_are_down = true;
            workload.run_for(ttl);
            service.state().credentials_are_down = false;
        });
    assert!(service.state().throttled > 0);
}

#[test]
#[ignore = "slow"]
fn a_throttled_bucket_keeps_locks_while_credentials_cannot_be_refreshed() {
    // Polling (3 s) and the backoff of a throttled write (3 s) both count against a new lease.
    credential_outage(Duration::from_millis(100), Duration::from_secs(12));
}

#[test]
#[ignore = "slow"]
fn a_bucket_with_one_write_per_second_keeps_locks_too() {
    credential_outage(Duration::from_secs(1), Duration::from_secs(15));
}

#[test]
fn reads_bypass_a_caching_proxy() {
    let service = Service::start();
    lock_once(&service.url()).unwrap();
    service.state().caches = true;
    lock_once(&service.url()).unwrap();
}

#[test]
fn object_lock_works_with_the_option_that_the_hint_names() {
    let service = Service::start();
    service.state().object_lock = true;
    let error = lock_once(&service.url()).unwrap_err();
    let option = "checksum_algorithm=sha256";
    assert!(
        error.hint().is_some_and(|it| it.contains(option)),
        "{error:?}"
    );
    assert!(error.to_string().contains("s3://locks"), "{error}");
    lock_once(&format!("{}&{option}", service.url())).unwrap();
}

#[test]
fn a_rejected_write_names_its_cause_and_is_not_hammered() {
    use ErrorKind::{Denied, Invalid, Unavailable};
    let service = Service::start();
    let client = block_on(Client::connect(&service.url())).unwrap();
    let mut wrong = Vec::new();
    for (name, status, code, kind, hint) in [
        ("a", 403, "AccessDenied", Denied, "s3:PutObject"),
        ("a", 403, "RequestTimeTooSkewed", Denied, "clock"),
        ("a", 403, "InvalidAccessKeyId", Denied, "access key"),
        ("a", 403, "SignatureDoesNotMatch", Denied, "access key"),
        ("a", 403, "AuthenticationFailed", Denied, "access key"),
        ("Dr.", 403, "AuthenticationFailed", Denied, "dot"),
        ("a", 400, "AuthorizationHeaderMalformed", Invalid, "region"),
        ("a", 400, "ExpiredToken", Denied, "expired"),
        ("a", 404, "NoSuchBucket", Invalid, "create the bucket"),
        ("a", 409, "ExistingObjectIsDirectory", Unavailable, "folder"),
    ] {
        service.state().rejection = Some((status, code));
        service.state().writes = 0;
        let error = block_on(client.lock(name).try_acquire())
            .unless_busy()
            .unwrap_err();
        let writes = service.state().writes;
        let is_named =
            error.to_string().contains(code) && error.hint().is_some_and(|it| it.contains(hint));
        if error.kind() != kind || !is_named || writes > 10 {
            wrong.push(format!("{code}, {writes} writes: {error:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "slow"]
fn a_throttled_bucket_is_reported_as_throttled() {
    let service = Service::start();
    let client = block_on(Client::connect(&service.url())).unwrap();
    let holder = block_on(Client::connect(&service.url())).unwrap();
    let _guard = block_on(holder.lock("a").acquire()).unwrap();
    service.state().rejection = Some((429, "SlowDown"));
    // The wait ends during the second attempt.
    let lock = client.lock("a").with_wait(Duration::from_secs(5));
    let waited = block_on(lock.acquire()).unwrap_err();
    let connected = block_on(Client::connect(&service.url())).unwrap_err();
    for error in [waited, connected] {
        let text = error.to_string();
        assert!(
            text.contains("throttled") && error.hint().is_some(),
            "{error:?}"
        );
    }
}

#[test]
fn doctor_passes_no_renewal_that_the_store_only_confirms() {
    let service = Service::start();
    let client = block_on(Client::connect(&service.url())).unwrap();
    service.state().drops_writes = true;
    let findings = block_on(client.diagnose());
    let renew = findings.iter().find(|it| it.topic == "renew");
    assert_eq!(
        renew.map(|it| it.verdict),
        Some(Verdict::Danger),
        "{findings:?}"
    );
}

#[test]
fn a_forbidden_listing_names_the_permission() {
    let service = Service::start();
    let client = block_on(Client::connect(&service.url())).unwrap();
    service.state().forbids_listing = true;
    let error = block_on(client.list("")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert!(error.hint().unwrap().contains("s3:ListBucket"), "{error:?}");
}
