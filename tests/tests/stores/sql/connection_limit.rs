//! A client that has one connection, on a server that allows it no other.

use std::{slice, time::Duration};

use leasehold::backend::{self, CallContext, Renewal, Renewed};
use leasehold_testkit::{
    proxy::Proxy,
    servers::{MariadbServer, PostgresServer},
};

use super::*;

/// Sends a renewal while a read has the connection, and the other way round.
async fn shares_its_connection(proxy: &Proxy, url: &str) {
    let store = retry("connect", || backend::connect(url)).await;
    let (name, other) = (Name::new("held").unwrap(), Name::new("other").unwrap());
    let owner = Owner::new(1, &ClientId::new(1), "host", 1, &Label::default());
    let ttl = Ttl::clamped(10 * SOON);
    let request = Request::new(name.clone(), owner.clone(), Mode::Exclusive, ttl);
    let Attempt::Granted(grant) =
        retry("acquire", || store.acquire(CallContext::NORMAL, &request)).await
    else {
        panic!("the lock is free")
    };
    let renewal = Renewal::new(name, owner, Mode::Exclusive, grant.token, ttl);
    proxy.distance(Duration::from_millis(30));
    for _ in 0..5 {
        let renew = store.renew(CallContext::NORMAL, slice::from_ref(&renewal));
        let (status, replies) = tokio::join!(store.inspect(CallContext::NORMAL, &other), renew);
        assert!(
            matches!(replies.answers[..], [Ok(Renewed::Renewed(_))]),
            "{replies:?}"
        );
        status.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_renews_on_the_open_connection_when_it_gets_no_other() {
    let server = MariadbServer::start_with(&[]);
    server.sql("CREATE USER app WITH MAX_USER_CONNECTIONS 1; GRANT ALL ON test.* TO app");
    let proxy = Proxy::start(server.address()).await;
    let url = format!("mysql://app@{}/test", proxy.address());
    shares_its_connection(&proxy, &url).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_renews_on_the_open_connection_when_it_gets_no_other() {
    let server = PostgresServer::start();
    server.sql("CREATE ROLE app LOGIN CONNECTION LIMIT 1; GRANT ALL ON DATABASE postgres TO app");
    let proxy = Proxy::start(server.address()).await;
    let url = format!("postgres://app@{}/postgres", proxy.address());
    shares_its_connection(&proxy, &url).await;
}
