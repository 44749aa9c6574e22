//! Client certificates, and secrets that change while locks are held.

use std::{fs, time::Duration};

use leasehold::ErrorKind;
use leasehold_testkit::{
    UnlessBusy,
    servers::{Port, ZooKeeperEnsemble, ZooKeeperOptions},
};
use leasehold_tests::cluster::LONG;
use tempfile::NamedTempFile;
use tokio::time::sleep;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::{
    common::{connect, cycle, enqueue, patient, retry},
    pki::Pki,
};

/// Lets only `app` with this password create names.
async fn restrict(ensemble: &ZooKeeperEnsemble, password: &str) {
    let address = ensemble.connect_string();
    let log_in = async |password: &str| {
        let connector = Client::connector().with_session_timeout(LONG);
        let connector = connector.with_auth("digest", format!("app:{password}").as_bytes());
        connector.connect(&address).await.unwrap()
    };
    let (old, new) = (log_in("old").await, log_in(password).await);
    let options = CreateMode::Persistent.with_acls(Acls::creator_all());
    let node = if password == "old" {
        "/locks"
    } else {
        "/sample"
    };
    new.create(node, &[], &options).await.unwrap();
    let (acl, _) = new.get_acl(node).await.unwrap();
    old.set_acl("/locks", &acl, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sessions_survive_a_new_password_and_certificate() {
    let (pki, port) = (Pki::new(), Port::reserve());
    let options = ZooKeeperOptions::tls(&port, &pki.server, &pki.trusted);
    let mut ensemble = ZooKeeperEnsemble::start_with(1, &options);
    restrict(&ensemble, "old").await;
    let file = pki.trusted.with_file_name("password");
    fs::write(&file, "old\n").unwrap();
    let url = format!(
        "zookeepers://app@{}?{}&session_timeout=5min",
        port.address(),
        pki.query()
    );
    let builder = patient().password_file(&file).ttl(LONG * 2);
    let holder = retry("connect", || builder.clone().connect(&url)).await;
    let other = builder.connect(&url).await.unwrap();
    let guard = holder.lock("a").acquire().await.unwrap();
    let waiter = enqueue(&holder, other.lock("a")).await;

    restrict(&ensemble, "new").await;
    fs::write(&file, "new\n").unwrap();
    pki.rotate();
    ensemble.restart(0);

    retry("a renewal", || guard.extend(LONG)).await;
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    let guard = waiter.await.unwrap();
    assert!(guard.fencing_token() > token);
    guard.release().await.unwrap();
    // A new name needs the new password.
    cycle(&holder.lock("b")).await;
    cycle(&other.lock("c")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn wrong_certificates_are_refused_and_a_right_one_is_a_creator() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (pki, port) = (Pki::new(), Port::reserve());
        let mut options = ZooKeeperOptions::tls(&port, &pki.server, &pki.trusted);
        options.settings.push(format!("ssl.protocol={protocol}"));
        options
            .settings
            .push(format!("ssl.enabledProtocols={protocol}"));
        let suites = "TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
        options.settings.push(format!("ssl.ciphersuites={suites}"));
        let ensemble = ZooKeeperEnsemble::start_with(1, &options);
        // With two addresses, the extra sessions use TLS too.
        let url = format!(
            "zookeepers://{},localhost:{}",
            port.address(),
            port.number()
        );
        let creator = format!("{url}?{}&acl=creator", pki.query());
        let client = retry("connect", || patient().connect(&creator)).await;
        pki.assert_refusals(&url).await;
        let guard = client.lock("a").acquire().await.unwrap();
        let stranger = connect(&ensemble.url()).await;
        let error = stranger
            .lock("a")
            .try_acquire()
            .await
            .unless_busy()
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error:?}");
        guard.release().await.unwrap();
    }
}

/// The session outlives the refusal, and would keep the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_release_while_the_certificate_is_refused_is_made_up_for() {
    let (pki, port) = (Pki::new(), Port::reserve());
    let options = ZooKeeperOptions::tls(&port, &pki.server, &pki.trusted);
    let mut ensemble = ZooKeeperEnsemble::start_with(1, &options);
    let url = format!(
        "zookeepers://{}?{}&session_timeout=10min",
        port.address(),
        pki.query()
    );
    let holder = retry("connect", || patient().connect(&url)).await;
    let guard = holder.lock("a").with_ttl(LONG * 5).acquire().await.unwrap();
    let next = pki.trust_another_ca();
    ensemble.restart(0);
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Denied);
    pki.install(&next);
    cycle(&connect(&ensemble.url()).await.lock("a").with_wait(LONG)).await;
}

/// Clients with `acl=creator` and one password file.
struct Rotation {
    ensemble: ZooKeeperEnsemble,
    file: NamedTempFile,
}

impl Rotation {
    fn new() -> Self {
        let (ensemble, file) = (ZooKeeperEnsemble::start(1), NamedTempFile::new().unwrap());
        fs::write(&file, "old").unwrap();
        Self { ensemble, file }
    }

    async fn connect(&self, idle_timeout: &str) -> leasehold::Client {
        let address = self.ensemble.connect_string();
        let url = format!("zookeeper://app@{address}?acl=creator&idle_timeout={idle_timeout}");
        let builder = patient().password_file(self.file.path());
        retry("connect", || builder.clone().connect(&url)).await
    }

    /// Changes the password, and outlasts an idle timeout of a second.
    async fn rotate(&self) {
        fs::write(&self.file, "new").unwrap();
        sleep(Duration::from_secs(3)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_process_works_beside_a_client_that_was_idle_through_a_rotation() {
    let rotation = Rotation::new();
    let idle = rotation.connect("1s").await;
    rotation.rotate().await;
    let guard = idle.lock("a").acquire().await.unwrap();
    let new = rotation.connect("1h").await;
    cycle(&new.lock("b")).await;
    assert!(new.lock("a").try_acquire().await.was_busy());
    guard.release().await.unwrap();
    // A refused try creates no node, so only this checks the ACL of the name.
    cycle(&new.lock("a")).await;
}

/// The idle client needs both passwords, so the node of its name lists both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_busy_client_works_beside_one_that_was_idle_through_a_rotation() {
    let rotation = Rotation::new();
    let (busy, idle) = (rotation.connect("1h").await, rotation.connect("1s").await);
    let leader = busy.lock("leader").acquire().await.unwrap();
    rotation.rotate().await;
    // A session that needs no old password must still pass it on.
    idle.ping().await.unwrap();
    sleep(Duration::from_secs(3)).await;
    let guard = idle.lock("a").acquire().await.unwrap();
    assert!(busy.lock("a").try_acquire().await.was_busy());
    guard.release().await.unwrap();
    cycle(&busy.lock("a")).await;
    leader.release().await.unwrap();
}
