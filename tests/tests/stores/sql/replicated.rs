//! A primary behind an address that can move, and one standby after another.

use leasehold_testkit::{
    proxy::Proxy,
    servers::{MariadbServer, PgBouncer, PostgresServer},
};

use crate::common::until;

pub(super) trait Replicated: Sized {
    async fn start() -> Self;

    /// The address that moves.
    fn url(&self) -> String;

    /// Starts a standby, and waits until it has caught up.
    async fn add_standby(&mut self);

    /// Promotes the standby, which so misses all later commits. Returns its own URL.
    fn promote(&self) -> String;

    /// Moves the address to the promoted standby. The primary dies without closing a connection.
    fn fail_over(&mut self);

    /// Makes the primary read-only, and moves the address once the standby has every commit. The
    /// former primary keeps its connections.
    async fn switch_over(&mut self);

    /// Kills the primary, whose commits have waited for the standby, and moves the address.
    async fn fail_over_synchronously(&mut self);
}

/// By default, PgBouncer refuses its clients for 15 s after one failed login.
const SOON_AGAIN: &str = "server_login_retry = 0";

/// What clients connect to.
enum Front {
    Proxy(Proxy),
    Pooler(PgBouncer),
}

/// The primary is the last of the servers, or the last but one while there is a standby.
pub(super) struct Postgres<const IS_POOLED: bool> {
    front: Front,
    servers: Vec<PostgresServer>,
}

impl<const IS_POOLED: bool> Postgres<IS_POOLED> {
    fn pair(&self) -> &[PostgresServer; 2] {
        self.servers.last_chunk().unwrap()
    }

    async fn set(&self, name: &str, value: &str) {
        let [primary, _] = self.pair();
        primary.sql(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        primary.sql("SELECT pg_reload_conf()");
        let show = format!("SHOW {name}");
        until(name, async || primary.sql(&show).trim() == value).await;
    }

    async fn catch_up(&self) {
        let [primary, standby] = self.pair();
        let position = primary.sql("SELECT pg_current_wal_flush_lsn()");
        let has_all = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", position.trim());
        until(&has_all, async || standby.sql(&has_all).trim() == "t").await;
    }

    fn redirect(&self) {
        let [primary, standby] = self.pair();
        match &self.front {
            Front::Proxy(proxy) => proxy.redirect(standby.address()),
            Front::Pooler(pooler) => pooler.switch(primary, standby),
        }
    }
}

impl<const IS_POOLED: bool> Replicated for Postgres<IS_POOLED> {
    async fn start() -> Self {
        let primary = PostgresServer::start();
        let front = match IS_POOLED {
            true => Front::Pooler(PgBouncer::start_with("postgres", &primary, SOON_AGAIN)),
            false => Front::Proxy(Proxy::start(primary.address()).await),
        };
        let servers = vec![primary];
        Self { front, servers }
    }

    fn url(&self) -> String {
        self.servers[0].url_at(match &self.front {
            Front::Proxy(proxy) => proxy.address(),
            Front::Pooler(pooler) => pooler.address(),
        })
    }

    async fn add_standby(&mut self) {
        self.servers.drain(..self.servers.len() - 1);
        self.servers.push(self.servers[0].standby());
        self.catch_up().await;
    }

    fn promote(&self) -> String {
        let [_, standby] = self.pair();
        standby.promote();
        standby.url()
    }

    fn fail_over(&mut self) {
        self.redirect();
        if let Front::Proxy(proxy) = &self.front {
            proxy.lose_server();
        }
        self.servers[0].kill();
    }

    async fn switch_over(&mut self) {
        self.set("default_transaction_read_only", "on").await;
        self.catch_up().await;
        self.promote();
        self.redirect();
    }

    async fn fail_over_synchronously(&mut self) {
        self.set("synchronous_standby_names", "*").await;
        // The checkpointer turns the wait on, and has read the setting once it has done this.
        self.servers[0].sql("CHECKPOINT");
        self.catch_up().await;
        self.servers[0].kill();
        self.promote();
        self.redirect();
    }
}

pub(super) struct Mariadb {
    proxy: Proxy,
    /// The primary, and its replica.
    servers: Vec<MariadbServer>,
}

fn mariadb() -> MariadbServer {
    MariadbServer::start_with(&[
        "--log-bin",
        "--log-slave-updates",
        "--rpl-semi-sync-slave-enabled",
        "--rpl-semi-sync-master-wait-point=AFTER_SYNC",
        "--rpl-semi-sync-master-timeout=4294967295",
        "--innodb-flush-log-at-trx-commit=2",
        "--innodb-buffer-pool-size=32M",
    ])
}

impl Replicated for Mariadb {
    async fn start() -> Self {
        let servers = vec![mariadb()];
        let proxy = Proxy::start(servers[0].address()).await;
        Self { proxy, servers }
    }

    fn url(&self) -> String {
        self.servers[0].url_at(self.proxy.address())
    }

    async fn add_standby(&mut self) {
        self.servers.drain(..self.servers.len() - 1);
        let replica = mariadb();
        replica.sql("RESET MASTER");
        replica.follow(&self.servers[0]);
        self.servers.push(replica);
    }

    fn promote(&self) -> String {
        self.servers[1].promote();
        self.servers[1].url()
    }

    fn fail_over(&mut self) {
        self.proxy.redirect(self.servers[1].address());
        self.proxy.lose_server();
        self.servers[0].pause();
    }

    async fn switch_over(&mut self) {
        self.servers[0].sql("SET GLOBAL read_only = 1");
        self.servers[1].catch_up(&self.servers[0]);
        self.promote();
        self.proxy.redirect(self.servers[1].address());
    }

    async fn fail_over_synchronously(&mut self) {
        let (primary, replica) = (&self.servers[0], &self.servers[1]);
        primary.sql("SET GLOBAL rpl_semi_sync_master_enabled = 1");
        replica.catch_up(primary);
        self.proxy.refuse();
        // It applies what it has received.
        replica.catch_up(primary);
        primary.pause();
        self.promote();
        self.proxy.redirect(replica.address());
        self.proxy.recover();
    }
}
