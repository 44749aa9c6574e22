//! Three servers that vote: all of them well, and one of them hung; as a program that runs, and as
//! one that has just been started.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use leasehold::Client;
use leasehold_testkit::servers::redis::RedisServer;

use crate::{
    SPAN,
    figures::{Metric, Run, Table},
    raw::Raw,
    redis,
    report::Report,
};

/// What acquiring is compared with: the same key on plain sockets, asked for on all at once.
const RAW: &str = "`SET NX` on raw sockets";

/// What starting is compared with.
const WELL: &str = "all nodes healthy";

const HUNG: &str = "one node hung";

/// Three initialised servers, and their URL.
pub(crate) async fn servers() -> Result<(Vec<RedisServer>, String)> {
    let servers: Vec<RedisServer> = (0..3).map(|_| redis::server()).collect();
    let addresses: Vec<String> = servers.iter().map(|it| it.address().to_string()).collect();
    let url = format!("redlock://{}", addresses.join(","));
    Client::builder().first_start(&url).await?;
    Ok((servers, url))
}

/// Three servers and a client of them.
struct Ensemble {
    servers: Vec<RedisServer>,
    url: String,
    client: Client,
}

impl Ensemble {
    async fn start() -> Result<Self> {
        let (servers, url) = servers().await?;
        let client = Client::connect(&url).await?;
        Ok(Self {
            servers,
            url,
            client,
        })
    }

    /// How long it takes to have a lock that is then given up.
    async fn acquire(&self) -> Result<Duration> {
        let begun = Instant::now();
        let guard = self.client.lock("b:redlock").acquire().await?;
        let took = begun.elapsed();
        guard.release().await?;
        Ok(took)
    }

    /// The same for a client that does not know the servers yet.
    async fn begin(&self) -> Result<Duration> {
        let begun = Instant::now();
        let client = Client::connect(&self.url).await?;
        let guard = client.lock("b:begin").acquire().await?;
        let took = begun.elapsed();
        guard.release().await?;
        Ok(took)
    }

    fn sockets(&self) -> Result<Vec<Raw>> {
        let connect = |it: &RedisServer| Raw::connect(&it.address().to_string());
        self.servers.iter().map(connect).collect()
    }
}

/// Has the key on all servers, and removes it.
fn raw(sockets: &mut [Raw]) -> Result<Duration> {
    let mut all = |words: &[&str], expected: &str| -> Result<Duration> {
        let begun = Instant::now();
        for socket in &mut *sockets {
            socket.send(words)?;
        }
        for socket in &mut *sockets {
            let reply = socket.reply()?;
            ensure!(reply == expected, "{words:?}: {reply}");
        }
        Ok(begun.elapsed())
    };
    let took = all(
        &["SET", "b:raw", "0123456789abcdef", "NX", "PX", "30000"],
        "OK",
    )?;
    all(&["DEL", "b:raw"], "1")?;
    Ok(took)
}

pub(crate) async fn latency(report: &mut Report) -> Result<()> {
    for table in tokio::spawn(rounds(report.rounds)).await?? {
        report.detail(table);
    }
    Ok(())
}

/// All rounds: each asks the subjects in turn, so that what else the machine does befalls all.
async fn rounds(rounds: usize) -> Result<[Table; 2]> {
    let mut acquiring = Table::new("Redlock, 3 nodes, acquire", Metric::P50);
    let mut starting = Table::new("Redlock, 3 nodes, connect and acquire", Metric::P50);
    let (well, hung) = (Ensemble::start().await?, Ensemble::start().await?);
    let mut sockets = well.sockets()?;
    hung.servers[1].pause();
    for _ in 0..rounds {
        let (mut bare, mut all, mut two) = (Vec::new(), Vec::new(), Vec::new());
        let begun = Instant::now();
        while begun.elapsed() < SPAN {
            bare.push(raw(&mut sockets)?);
            all.push(well.acquire().await?);
            two.push(hung.acquire().await?);
        }
        acquiring.add(RAW, Run::of(bare));
        acquiring.add(WELL, Run::of(all));
        acquiring.add(HUNG, Run::of(two));
        let (mut all, mut two) = (Vec::new(), Vec::new());
        let begun = Instant::now();
        while begun.elapsed() < SPAN {
            all.push(well.begin().await?);
            two.push(hung.begin().await?);
        }
        starting.add(WELL, Run::of(all));
        starting.add(HUNG, Run::of(two));
    }
    hung.servers[1].resume();
    Ok([acquiring, starting])
}
