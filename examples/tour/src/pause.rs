//! A is a process that is stopped between reading and writing a balance. It then makes the same
//! stale write twice: through the fence, and as a plain command.

use std::{env, io, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use leasehold::{
    Guard,
    fence::{
        Claim, Fence,
        redis::{Claimed, Redis},
    },
};
use leasehold_testkit::servers::{RedisServer, pause_client};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use redis::{AsyncCommands, AsyncConnectionConfig, aio::MultiplexedConnection};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::steps::{acquire, connect, show, state};

/// The argument that makes this program run [`holder`].
pub(crate) const HOLDER: &str = "--holder";

/// What A prints when it can be paused.
const READY: &str = "ready";

/// The name of the lock, and of the key that it protects.
const BALANCE: &str = "balance";

pub(crate) async fn play() -> Result<()> {
    let redis = RedisServer::start();
    let url = redis.url();
    redis.cli(&["SET", BALANCE, "100"]);

    let mut a = Command::new(env::current_exe()?)
        .args([HOLDER, &url])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let pid = i32::try_from(a.id().context("A has exited")?)?;
    let mut lines = BufReader::new(a.stdout.take().context("A has no output")?).lines();
    while let Some(line) = lines.next_line().await? {
        if line == READY {
            pause_client(pid, &url);
            successor(&url).await?;
            kill(Pid::from_raw(pid), Signal::SIGCONT)?;
            drop(a.stdin.take());
        } else {
            println!("{line}");
        }
    }
    ensure!(a.wait().await?.success(), "A has failed");
    Ok(())
}

/// A, which deposits 10.
pub(crate) async fn holder(url: &str) -> Result<()> {
    let lock = connect(url, BALANCE).await?;
    let lock = lock.with_ttl(Duration::from_secs(5));
    let guard = acquire("A acquires, with a TTL of 5 s", &lock).await?;
    let mut account = Account::claim(url, &guard).await?;
    let balance = account.read().await?;
    show("A reads the balance", balance);
    show("A checks its guard, and is about to add 10", state(&guard));

    println!("{READY}");
    io::stdin().read_line(&mut String::new())?; // the pause happens here

    let stale = balance + 10;
    let action = format!("A resumes, and writes {stale} with its token");
    show(&action, account.write_fenced(stale).await?);
    let action = format!("A writes {stale} without a token, over B's deposit");
    show(&action, account.write_unfenced(stale).await?);
    show("A checks its guard again", state(&guard));
    Ok(())
}

/// B, which deposits 50.
async fn successor(url: &str) -> Result<()> {
    let lock = connect(url, BALANCE).await?;
    let guard = acquire("A is stopped with SIGSTOP; B waits for the lock", &lock).await?;
    let mut account = Account::claim(url, &guard).await?;
    let balance = account.read().await?;
    let outcome = account.write_fenced(balance + 50).await?;
    show("B adds 50 with its token", outcome);
    Ok(guard.release().await?)
}

/// The balance in Redis. Its writes return a description of their outcome.
struct Account {
    fenced: Claimed<MultiplexedConnection>,
    plain: MultiplexedConnection,
}

impl Account {
    /// From now on, the fence rejects every token below that of `guard`.
    async fn claim(url: &str, guard: &Guard) -> Result<Self> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let plain = redis::Client::open(url)?
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        let fenced = Redis::new(plain.clone()).claim(BALANCE, guard).await?;
        Ok(Self { fenced, plain })
    }

    async fn read(&mut self) -> Result<u32> {
        Ok(self.plain.get(BALANCE).await?)
    }

    async fn write_fenced(&mut self, balance: u32) -> Result<String> {
        let outcome = match self.fenced.write(balance.to_string().as_bytes()).await {
            Ok(()) => "written",
            Err(error) if error.is_stale() => "rejected",
            Err(error) => return Err(error.into()),
        };
        Ok(format!("{outcome}, the balance is {}", self.read().await?))
    }

    async fn write_unfenced(&mut self, balance: u32) -> Result<String> {
        let () = self.plain.set(BALANCE, balance).await?;
        Ok(format!("written, the balance is {}", self.read().await?))
    }
}
