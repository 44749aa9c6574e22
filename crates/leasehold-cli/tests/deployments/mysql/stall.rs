//! A stalled server must not block the host, whose other programs need it too.

use std::{net::SocketAddr, thread::sleep, time::Duration};

use leasehold_testkit::servers::MariadbServer;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket},
};

use super::{Run, cycle, until, user};
use crate::harness::block_on;

/// Forwards to `server` from 127.0.0.2, because it never counts the errors of 127.0.0.1.
async fn from_another_host(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let socket = TcpSocket::new_v4()?;
                socket.bind(([127, 0, 0, 2], 0).into())?;
                copy_bidirectional(&mut client, &mut socket.connect(server).await?).await
            });
        }
    });
    address
}

#[test]
#[ignore = "slow"]
fn jobs_that_wait_out_a_stall_do_not_get_their_host_blocked() {
    let hosts = "127.0.0.1 localhost\n127.0.0.2 apphost\n";
    let server = MariadbServer::with_hosts(hosts, &["--max-connect-errors=3"]);
    let (direct, forwarded) = (
        server.address(),
        block_on(from_another_host(server.address())),
    );
    let url = user(&server).replace(&direct.to_string(), &forwarded.to_string());
    let (holder, _) = Run::holding(&url, "held --ttl=40s");
    let hosts = server.sql("SELECT host FROM information_schema.processlist WHERE user = 'app'");
    assert!(hosts.starts_with("apphost:"), "{hosts}");

    server.pause();
    let mut jobs = [0, 1, 2].map(|it| Run::start(&url, &format!("job-{it}")));
    // Within this time, each job attempts four connections, and the holder's renewal is due.
    sleep(Duration::from_secs(16));
    server.resume();
    for job in &mut jobs {
        assert!(job.token().is_some(), "{}", job.stderr());
    }
    let logins = "SELECT id FROM information_schema.processlist WHERE command = 'Connect'";
    until("all logins have ended", || server.sql(logins).is_empty());
    let aborted = server.sql("SHOW GLOBAL STATUS LIKE 'Aborted_connects'");
    // The server itself times out a login that it had begun before it was stopped.
    assert!(
        aborted.ends_with("\t0") || aborted.ends_with("\t1"),
        "{aborted}"
    );
    cycle(&url, "later");
    holder.finish();
}
