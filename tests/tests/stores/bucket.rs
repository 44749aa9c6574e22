//! Locks in a bucket of a server with the API of S3.

use leasehold::{Client, ErrorKind, backend::bucket::Config};
use leasehold_testkit::{UnlessBusy, servers::refusing_address};
use leasehold_tests::topology::shared::s3;
use object_store::ObjectStoreExt;
use tokio::time::Instant;

use crate::common::{SOON, connect, cycle};

/// The bucket, in a folder of this test's own, by this way. Waiters look often.
fn url(address: std::net::SocketAddr, folder: &str) -> String {
    let url = s3().0.url_at(address, folder.trim_end_matches('/'));
    format!("{url}&look_every=50ms")
}

/// So they rise even if an old version of the object is restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_follow_the_provider_s_clock() {
    let (server, folder) = s3();
    let client = connect(&url(server.address(), &folder)).await;
    let token = async || cycle(&client.lock("rises")).await.get();
    let (first, begun) = (token().await, Instant::now());
    // A second has a million microseconds, and there are no hundred thousand grants in it.
    while token().await < first + 100_000 {
        assert!(begun.elapsed() < SOON, "they are only counted");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_wrong_with_a_bucket_is_said() {
    let address = s3().0.address();
    let nobody = format!(
        "endpoint=http://{address}&metadata_endpoint=http://{}",
        refusing_address()
    );
    for (url, kind, word) in [
        (
            format!("s3://locks/x?{nobody}"),
            ErrorKind::Denied,
            "no credentials",
        ),
        (
            format!(
                "s3://locks/x?endpoint=http://{}&skip_signature=true",
                refusing_address()
            ),
            ErrorKind::Unavailable,
            "refused",
        ),
        (
            format!("s3://no-such-bucket/x?endpoint=http://{address}&skip_signature=true"),
            // As at Amazon, whoever may not know whether there is one is denied.
            ErrorKind::Denied,
            "Denied",
        ),
    ] {
        let error = Client::connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{url}: {error}");
        assert!(error.to_string().contains(word), "{url}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_saw_the_holder_does_not_take_a_deleted_or_restored_object() {
    let (server, folder) = s3();
    let url = url(server.address(), &folder);
    let objects = Config::from_url(&url).unwrap().store();
    let (holder, rival) = (connect(&url).await, connect(&url).await);
    for name in ["deleted", "restored"] {
        let path = format!("{folder}/{name}").into();
        let lock = holder.lock(name).with_ttl(SOON * 100);
        cycle(&lock).await;
        let backup = objects.get(&path).await.unwrap().bytes().await.unwrap();
        let _guard = lock.acquire().await.unwrap();
        assert!(rival.lock(name).try_acquire().await.was_busy());
        match name {
            "deleted" => objects.delete(&path).await.unwrap(),
            _ => drop(objects.put(&path, backup.into()).await.unwrap()),
        }
        assert!(rival.lock(name).try_acquire().await.was_busy(), "{name}");
    }
}
