//! How to reach each store, and what the witness checks there.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{
    Client, Guard, Status,
    backend::{self, Backend, ClientHandle, ClientId, Holder},
};
use leasehold_testkit::{deployments::Kind, proxy::Proxy};
use leasehold_tests::{is_deep, topology::shared};
use sqlx::{AssertSqlSafe, MySqlPool};
use tokio::{
    runtime,
    sync::{Mutex, MutexGuard, Semaphore},
    task::JoinSet,
};
use zookeeper_client::{Acl, AuthId, Permission};

pub(super) use crate::common::{SOON, retry};

/// Longer than [`SOON`], so that expiry does not hide a leftover.
pub(super) const TTL: Duration = Duration::from_secs(50);

/// Makes a URL of the servers' addresses and a session timeout. Owns servers that are not shared.
type Url = dyn Fn(&[SocketAddr], Duration) -> String + Send + Sync;

pub(super) struct Store(Vec<SocketAddr>, Box<Url>);

impl Store {
    fn single(at: SocketAddr, url: impl Fn(SocketAddr) -> String + Send + Sync + 'static) -> Self {
        Self(vec![at], Box::new(move |at, _| url(at[0])))
    }

    /// A server that the test owns, without proxies.
    pub(super) fn at(url: String) -> Self {
        Self(Vec::new(), Box::new(move |_, _| url.clone()))
    }

    /// Servers that are slow to start are shared.
    pub(super) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Bucket => {
                let (server, folder) = shared::s3();
                Self::single(server.address(), move |at| {
                    server.url_at(at, folder.trim_end_matches('/')) + "&look_every=200ms"
                })
            }
            Kind::Etcd => Self::single(shared::etcd().0.address(0), |at| format!("etcd://{at}")),
            Kind::Kubernetes => {
                let (server, namespace) = shared::kubernetes();
                Self::single(server.address(), move |at| server.url_at(at, &namespace))
            }
            Kind::Postgres => {
                let (server, schema) = shared::postgres();
                Self::single(server.address(), move |at| {
                    let url = server.url_at(at);
                    let separator = if url.contains('?') { '&' } else { '?' };
                    format!("{url}{separator}schema={schema}")
                })
            }
            Kind::Redlock => {
                let nodes = kind.start();
                // Faults hit a bare majority.
                let (majority, last) = (nodes.addresses()[..2].into(), nodes.addresses()[2]);
                let url = move |at: &[SocketAddr], _| nodes.url_at(&[at[0], at[1], last]);
                Self(majority, Box::new(url))
            }
            Kind::ZooKeeper => {
                let url = |at: &[SocketAddr], session: Duration| {
                    format!("zookeeper://{}?session_timeout={session:?}", at[0])
                };
                Self(vec![shared::zookeeper().0.address(0)], Box::new(url))
            }
            // On a shared MariaDB, the pools of all cases together would exceed `max_connections`.
            _ => {
                let servers = kind.start();
                let addresses = servers.addresses().into();
                Self(addresses, Box::new(move |at, _| servers.url_at(at)))
            }
        }
    }

    /// Runs the cases that `spawn` starts, each to its end, so that all failures are reported.
    pub(super) fn run(self, spawn: impl FnOnce(&Site, &mut JoinSet<()>) + Send + 'static) {
        // Timed from another thread: a runtime that is stuck fires no timer.
        let (done, result) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            self.run_here(spawn);
            done.send(())
        });
        // The deep tier repeats the mixed workload 20 times.
        let limit = SOON * if is_deep() { 30 } else { 10 };
        result.recv_timeout(limit).expect("cases failed or hung");
    }

    fn run_here(self, spawn: impl FnOnce(&Site, &mut JoinSet<()>)) {
        let mut runtime = runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            let url = (self.1)(&self.0, TTL);
            let site = Site {
                witness: connect(&url, SOON).await,
                rival: backend(&url).await,
                store: Arc::new(self),
                url,
            };
            let _events = site
                .rival
                .attach(ClientHandle::new(ClientId::new(1)))
                .events;
            let (mut cases, mut failed) = (JoinSet::new(), 0);
            spawn(&site, &mut cases);
            while let Some(case) = cases.join_next().await {
                failed += u32::from(case.is_err());
            }
            assert_eq!(failed, 0, "cases failed");
        });
    }
}

#[derive(Clone)]
pub(super) struct Site {
    store: Arc<Store>,
    /// Without a proxy.
    pub(super) url: String,
    pub(super) witness: Client,
    pub(super) rival: Arc<dyn Backend>,
}

impl Site {
    /// Proxies for one client, and its URL. `session` is for a store that has sessions.
    pub(super) async fn proxies(&self, session: Duration) -> (Vec<Proxy>, String) {
        let mut proxies = Vec::new();
        for server in &self.store.0 {
            proxies.push(Proxy::start(*server).await);
        }
        let addresses: Vec<_> = proxies.iter().map(Proxy::address).collect();
        (proxies, (self.store.1)(&addresses, session))
    }

    /// Permits for `most` concurrent clients. etcd gets half of them: unoptimised gRPC keeps a core
    /// busy, so more clients only add latency.
    pub(super) fn clients(&self, most: usize) -> Arc<Semaphore> {
        let is_etcd = self.url.starts_with("etcd");
        Arc::new(Semaphore::new(if is_etcd { most / 2 } else { most }))
    }

    pub(super) fn url_with_session(&self, session: Duration) -> String {
        (self.store.1)(&self.store.0, session)
    }

    /// Makes the server reject calls on these names, or accept them again.
    pub(super) async fn deny(&self, names: &[String], is_denied: bool) {
        let test = format!(
            "IF {is_denied} AND OLD.name IN ('{}') THEN",
            names.join("', '")
        );
        if let Some((_, schema)) = self.url.split_once("schema=") {
            let _ = shared::postgres().0.sql(&format!(
                "CREATE OR REPLACE FUNCTION {schema}.deny() RETURNS trigger LANGUAGE plpgsql AS \
                 $$ BEGIN {test} RAISE insufficient_privilege; END IF; RETURN NULL; END $$; \
                 CREATE OR REPLACE TRIGGER deny AFTER UPDATE OR DELETE ON {schema}.locks \
                 FOR EACH ROW EXECUTE FUNCTION {schema}.deny()"
            ));
        } else if self.url.starts_with("mysql") {
            let trigger = AssertSqlSafe(format!(
                "SET lock_wait_timeout = 30; \
                 DROP TRIGGER IF EXISTS deny; \
                 CREATE TRIGGER deny BEFORE UPDATE ON leasehold_locks FOR EACH ROW \
                 {test} SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1142; END IF"
            ));
            let admin = MySqlPool::connect(&self.url).await.unwrap();
            sqlx::raw_sql(trigger).execute(&admin).await.unwrap();
        } else {
            let address = self.store.0[0].to_string();
            let admin = retry("admin", || zookeeper_client::Client::connect(&address)).await;
            let permission = [Permission::ALL, Permission::ADMIN][usize::from(is_denied)];
            let acl = [Acl::new(permission, AuthId::anyone())];
            // The lock's node or its holder's, in turn. A free name may have neither.
            for (at, name) in names.iter().enumerate() {
                let path = format!("/locks/{name}");
                if at % 2 == 1 {
                    let _ = admin.set_acl(&path, &acl, None).await;
                }
                for child in admin.list_children(&path).await.unwrap_or_default() {
                    let _ = admin.set_acl(&format!("{path}/{child}"), &acl, None).await;
                }
            }
        }
    }

    pub(super) async fn status(&self, name: &str) -> Status {
        retry(name, || self.witness.inspect(name)).await
    }

    /// The store's record of a lease.
    pub(super) async fn record(&self, name: &str, owner: &str) -> Option<Holder> {
        let holders = self.status(name).await.holders;
        holders.into_iter().find(|holder| holder.value == owner)
    }

    /// The store keeps the guard's lease at least until its deadline. Returns the time left there.
    pub(super) async fn assert_backed(&self, guard: &Guard) -> Duration {
        let deadline = guard.deadline();
        let record = self
            .record(guard.name().as_str(), guard.owner().as_str())
            .await;
        let stored = record
            .as_ref()
            .and_then(|it| it.remaining)
            .unwrap_or_default();
        let valid = deadline - self.witness.clock().now();
        assert!(valid <= stored, "{guard:?} outlasts {record:?}");
        let is_same =
            |it: &Holder| (it.token, it.mode) == (Some(guard.fencing_token()), guard.mode());
        assert!(record.iter().all(is_same), "{guard:?} is not {record:?}");
        stored
    }

    pub(super) async fn until(
        &self,
        name: &str,
        is_wanted: impl Fn(&Status) -> bool + Send + Sync,
    ) {
        let check = || async {
            let status = self.status(name).await;
            if is_wanted(&status) {
                Ok(())
            } else {
                Err(status)
            }
        };
        retry("unexpected entries", check).await;
    }

    pub(super) async fn until_empty(&self, name: &str) {
        self.until(name, |it| it.is_free() && it.waiters.is_empty())
            .await;
    }
}

pub(super) async fn connect(url: &str, call_timeout: Duration) -> Client {
    let _turn = turn(url).await;
    let builder = || Client::builder().ttl(TTL).wait(SOON).connect_timeout(SOON);
    retry(url, || builder().call_timeout(call_timeout).connect(url)).await
}

/// The store without a client, with its default timeouts.
pub(super) async fn backend(url: &str) -> Arc<dyn Backend> {
    let _turn = turn(url).await;
    retry(url, || backend::connect(url)).await
}

/// Connecting to a bucket writes to one object, and SeaweedFS delays each concurrent write by 1 s.
async fn turn(url: &str) -> Option<MutexGuard<'static, ()>> {
    static BUCKET: Mutex<()> = Mutex::const_new(());
    Some(url.starts_with("s3:").then(|| BUCKET.lock())?.await)
}

/// A lock name that no other case uses, even as a prefix.
pub(super) fn unique(case: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{}-{case}", NEXT.fetch_add(1, Ordering::Relaxed))
}
