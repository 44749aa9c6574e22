//! ZooKeeper.

use std::{
    net::SocketAddr,
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant},
};

use leasehold::{
    Client, ErrorKind,
    backend::{
        Backend, CallContext, Renewal, Renewed,
        zookeeper::{Config, ZooKeeper},
    },
};
use leasehold_testkit::servers::{ZooKeeperEnsemble, ZooKeeperOptions};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use crate::harness::{Deployment, block_on, doctor};

const MINUTE: Duration = Duration::from_secs(60);

/// The settings of `zoo_sample.cfg`.
pub(crate) fn defaults() -> ZooKeeperOptions {
    let settings = [
        "initLimit=10",
        "minSessionTimeout=-1",
        "maxSessionTimeout=-1",
        "forceSync=yes",
    ];
    ZooKeeperOptions {
        tick: 2000,
        sync_limit: 5,
        settings: settings.map(Into::into).into(),
        ..ZooKeeperOptions::default()
    }
}

/// The URL of a round-robin load balancer, such as a Kubernetes service.
fn behind_one_name(ensemble: &ZooKeeperEnsemble) -> String {
    let servers: Vec<SocketAddr> = ensemble.addresses().collect();
    block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("zookeeper://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for server in servers.into_iter().cycle() {
                let (mut client, _) = listener.accept().await.unwrap();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(server).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        url
    })
}

/// The TTL in seconds that a new client gets when it asks for a minute.
fn granted_ttl(url: &str) -> leasehold::Result<u64> {
    block_on(async {
        let client = Client::builder()
            .connect_timeout(MINUTE)
            .connect(url)
            .await?;
        let lock = client.lock("ttl").with_ttl(MINUTE).with_wait(MINUTE / 2);
        let guard = lock.acquire().await?;
        let ttl = guard.ttl().get().as_secs();
        guard.release().await.map(|()| ttl)
    })
}

/// The first server keeps reporting the empty member list from its time as a standalone server.
#[test]
#[ignore = "slow"]
fn an_ensemble_that_grew_from_one_server_has_a_sync_window_behind_one_name() {
    let mut ensemble = ZooKeeperEnsemble::start_with(1, &defaults());
    let first = ensemble.url();
    assert_eq!(granted_ttl(&first).unwrap(), 40);
    let store = block_on(ZooKeeper::connect(Config::from_url(&first).unwrap())).unwrap();
    let store = Arc::new(store);
    let client = block_on(async { Client::new(Arc::clone(&store)) }).unwrap();
    let older = block_on(client.lock("older").with_ttl(MINUTE).acquire()).unwrap();
    let (name, owner) = (older.name().clone(), older.owner().clone());
    let renewal = [Renewal::new(
        name,
        owner,
        older.mode(),
        older.fencing_token(),
        older.ttl(),
    )];

    ensemble.grow();
    let begun = Instant::now();
    // A session from before gets the window too.
    loop {
        let renewed = block_on(store.renew(CallContext::NORMAL, &renewal)).answers;
        if let [Ok(Renewed::Renewed(ttl))] = renewed[..] {
            assert_eq!(ttl.get().as_secs(), 18);
            break;
        }
        assert!(begun.elapsed() < MINUTE / 2, "{renewed:?}");
        sleep(Duration::from_millis(50));
    }
    assert_eq!(granted_ttl(&first).unwrap(), 18);
    let report = doctor(&first);
    assert!(report.seen("session").contains("18s"), "{report:?}");
    assert_ne!(report.seen("servers"), "1");
    let unsafe_url = format!("zookeeper://{}?sync_window=0s", ensemble.address(1));
    assert_eq!(doctor(&unsafe_url).warnings(), ["danger: sync window"]);
    let too_short = granted_ttl(&format!("{first}?session_timeout=20s"));
    assert_eq!(too_short.unwrap_err().kind(), ErrorKind::Invalid);

    Deployment::at(behind_one_name(&ensemble))
        .allow_errors()
        .run(|_| ensemble.kill(2));
}

/// 3 s is the tick of a server whose configuration has no `tickTime`.
#[test]
fn the_sync_window_follows_the_servers_tick() {
    let options = ZooKeeperOptions {
        tick: 3000,
        ..defaults()
    };
    let server = ZooKeeperEnsemble::start_with(1, &options);
    // A URL with several addresses is an ensemble.
    let url = format!("{},{}", behind_one_name(&server), server.address(0));
    assert_eq!(granted_ttl(&url).unwrap(), 40 - 33);
    let report = doctor(&url);
    assert!(report.seen("sync window").contains("33s"), "{report:?}");
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_behind_one_name_loses_no_lock() {
    let mut ensemble = ZooKeeperEnsemble::start_with(3, &defaults());
    Deployment::at(behind_one_name(&ensemble))
        .ttl(Duration::from_secs(18))
        .allow_errors()
        .run(|workload| {
            for server in 0..3 {
                ensemble.restart(server);
                workload.progress();
            }
        });
}

#[test]
#[ignore = "slow"]
fn local_sessions_without_upgrading_are_refused_by_name() {
    let mut options = defaults();
    options.settings.push("localSessionsEnabled=true".into());
    let ensemble = ZooKeeperEnsemble::start_with(3, &options);
    let error = granted_ttl(&ensemble.url()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(
        error
            .hint()
            .unwrap()
            .contains("localSessionsUpgradingEnabled")
    );
    assert_eq!(doctor(&ensemble.url()).warnings(), ["danger: acquire"]);
}
