//! The connection policy that all stores share, on real servers.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::mpsc,
    time::Duration,
};

use leasehold::{
    Client, ErrorKind,
    backend::{mysql, postgres},
};
use leasehold_testkit::{
    deployments::{Kind, Servers},
    on_deployments,
    servers::{self, MariadbServer, PostgresServer},
};
use tokio::runtime::Builder;

const LIMIT: Duration = Duration::from_secs(60);

async fn lock_once(url: &str) {
    let builder = Client::builder().connect_timeout(LIMIT).call_timeout(LIMIT);
    let client = builder.connect(url).await.expect(url);
    let guard = client.lock("job").acquire().await.expect(url);
    guard.release().await.expect(url);
}

/// With RESP2, a Redis client has a second connection, for notifications.
fn start(kind: Kind) -> (Servers, String) {
    let servers = kind.start();
    let url = servers.url() + if kind == Kind::Redis { "?resp=2" } else { "" };
    (servers, url)
}

fn lock_while_the_blocking_pool_is_full(kind: Kind) {
    let (_servers, url) = start(kind);
    let runtime = Builder::new_current_thread()
        .max_blocking_threads(1)
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    let (_done, wait) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || wait.recv());
    runtime.block_on(lock_once(&url.replace("127.0.0.1", "localhost")));
}

/// A listener whose backlog is full, so that it answers no more SYNs, and its port.
fn silent(address: SocketAddr) -> (impl Sized, u16) {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(address).expect("a free address");
    let address = socket.local_addr().expect("bound");
    let listener = socket.listen(1).expect("listening");
    let fill = || TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
    let backlog: Vec<_> = std::iter::from_fn(fill).collect();
    ((listener, backlog), address.port())
}

/// Runs the calling test again with a private `/etc/hosts`, in which `localhost` has two addresses.
/// The first is silent, and the second leads to the server.
#[tokio::main(flavor = "current_thread")]
async fn lock_past_a_silent_address(kind: Kind) {
    if let Ok(url) = env::var("RACED_URL") {
        return lock_once(&url).await;
    }
    let (servers, url) = start(kind);
    let address = servers.addresses()[0];
    // The port is chosen on 127.0.0.1, where other tests compete for it.
    let (_silent, port) = silent(([127, 0, 0, 1], 0).into());
    let relay = tokio::net::TcpListener::bind(("127.0.0.2", port))
        .await
        .expect("a port");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = relay.accept().await {
            tokio::spawn(async move {
                let mut server = tokio::net::TcpStream::connect(address).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    let hosts = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&hosts, "127.0.0.1 localhost\n127.0.0.2 localhost\n").expect("written");
    let output = tokio::process::Command::from(leasehold_testkit::platform::unshare("--mount"))
        .args(["sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""])
        .arg(hosts.path())
        .arg(env::current_exe().expect("this test"))
        .args([
            "--ignored",
            "--exact",
            std::thread::current().name().expect("the test's name"),
        ])
        .env("RESOLV_MULTI", "on")
        .env(
            "RACED_URL",
            url.replace(&address.to_string(), &format!("localhost:{port}")),
        )
        .output()
        .await
        .expect("started");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(" 1 passed"),
        "{output:?}"
    );
}

on_deployments! {
    #[ignore = "slow"]
    dns_does_not_wait_for_the_blocking_pool: network => lock_while_the_blocking_pool_is_full;
    short: etcd mysql postgres redis;
    except: kubernetes => "its host is in a kubeconfig, and not in the URL";
}

on_deployments! {
    #[ignore = "needs a mount namespace"]
    a_silent_first_address_is_passed_over: proxy => lock_past_a_silent_address;
    except:
        kubernetes => "its host is in a kubeconfig, and not in the URL",
        redlock => "the other nodes would hide a silent one";
}

#[tokio::test]
async fn postgres_follows_hostaddr_foreign_options_and_a_pool_that_changes() {
    let authority = servers::Authority::new();
    let server = PostgresServer::with_tls(&authority.issue("server", "DNS:localhost", 2));
    let (port, ca) = (
        server.address().port(),
        authority.ca().display().to_string(),
    );
    let _silent = silent(([127, 0, 0, 9], port).into());
    let elsewhere = format!("postgres://postgres@127.0.0.9:{port}/postgres?hostaddr=127.0.0.1");
    lock_once(&elsewhere).await;
    let named =
        format!("POSTGRESQL+psycopg://?host=localhost&port={port}&user=postgres&dbname=postgres");
    lock_once(&format!(
        "{named}&sslaccept=strict&sslcert={ca}&channel_binding=prefer\r\n"
    ))
    .await;
    for strict in [
        "sslaccept=strict&sslmode=require",
        "ssl=true",
        "sslrootcert=system",
    ] {
        let error = Client::connect(&format!("{named}&{strict}"))
            .await
            .unwrap_err();
        assert!(error.hint().unwrap().contains("CA file"), "{error:?}");
    }

    let good: sqlx::postgres::PgConnectOptions = server.url().parse().unwrap();
    let pool = sqlx::PgPool::connect_lazy_with(good.clone().username("expired"));
    let config = postgres::Config::from_pool(&pool);
    postgres::Postgres::connect(config.clone())
        .await
        .unwrap_err();
    pool.set_connect_options(good);
    postgres::Postgres::connect(config).await.unwrap();
}

#[tokio::test]
async fn mysql_follows_foreign_options_and_a_pool_that_changes() {
    let server = MariadbServer::start();
    let url = server.url().replace("mysql:", "mysql+pymysql:");
    lock_once(&format!("{url}?charset=latin1&connection_limit=1")).await;
    let error = Client::connect(&format!("{url}?sslaccept=strict"))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("TLS"), "{error}");

    let good: sqlx::mysql::MySqlConnectOptions = server.url().parse().unwrap();
    let pool = sqlx::MySqlPool::connect_lazy_with(good.clone().database("missing"));
    let config = mysql::Config::from_pool(&pool);
    mysql::Mysql::connect(config.clone()).await.unwrap_err();
    pool.set_connect_options(good);
    mysql::Mysql::connect(config).await.unwrap();
}

#[tokio::test]
async fn bucket_requests_go_through_the_proxy_and_ask_for_no_compression() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let (via, endpoint) = (proxy.local_addr().unwrap(), servers::refusing_address());
    let (sender, request) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let lines = BufReader::new(proxy.accept().unwrap().0)
            .lines()
            .map(Result::unwrap);
        sender.send(lines.take_while(|it| !it.is_empty()).collect::<String>())
    });
    let url = format!(
        "s3://b?skip_signature=true&endpoint=http://{endpoint}&allow_http=YES\
         &proxy_url=http://{via}&user_agent=mine"
    );
    tokio::spawn(async move { Client::connect(&url).await });
    let request = tokio::time::timeout(LIMIT, request).await.unwrap().unwrap();
    assert!(
        request.contains(&format!(" http://{endpoint}/b/")),
        "{request}"
    );
    assert!(
        request.contains("user-agent: mine") && !request.contains("accept-encoding"),
        "{request}"
    );
}

#[tokio::test]
async fn an_endless_ca_file_is_refused() {
    for scheme in ["rediss", "redlocks", "rediss-cluster", "etcds"] {
        let url = format!("{scheme}://{}?ca=/dev/zero", servers::refusing_address());
        let error = Client::connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
        assert!(error.to_string().contains("too large"), "{error}");
    }
}

#[tokio::test]
async fn the_hint_for_a_self_signed_certificate_leads_to_one_that_works() {
    let serve = |extensions: &str| {
        let home = tempfile::tempdir().unwrap();
        let make =
            "req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.pem -subj /CN=db";
        let made = Command::new(servers::require("openssl"))
            .args(make.split(' '))
            .args(extensions.split_whitespace())
            .current_dir(&home)
            .output();
        assert!(made.unwrap().status.success());
        let server = PostgresServer::with_tls(&servers::Identity {
            cert: home.path().join("server.pem"),
            key: home.path().join("server.key"),
        });
        let (url, ca) = (
            server.url().replace("127.0.0.1", "localhost"),
            home.path().display(),
        );
        (
            format!("{url}?sslmode=verify-full&sslrootcert={ca}/server.pem"),
            server,
            home,
        )
    };
    let error = Client::connect(&serve("").0).await.unwrap_err();
    let (_, extensions) = error.hint().unwrap().split_once(" with ").unwrap();
    lock_once(&serve(&extensions.replace("HOST", "localhost")).0).await;
}
