//! A process that takes locks, for tests that kill it, stop it or let many of it loose.
//!
//! ```text
//! holder URL hold NAME TTL-MS              acquire, say "held TOKEN"; then for each line of stdin
//!                                          "check" or "release", answer; at its end, exit
//! holder URL try NAME                      "granted TOKEN", "busy" or "error KIND|MESSAGE|HINT"
//! holder URL hammer SECONDS CYCLES NAMES
//!                                          say "ready"; at a line of stdin, acquire and release
//!                                          names for so long and so often at least; "cycles N"
//! holder URL leave PREFIX                  acquire and detach one name after another, and release
//!                                          every second one; "held NAME TOKEN", "freed NAME"
//! holder URL exit                          hold a lock with each API, a leaked guard "live" and a
//!                                          detached lease; say "held"; at a line of stdin, return
//! holder URL linger                        hold a lock with each API, and return; blocking work then
//!                                          drops "later", says "working", and ends at a line of stdin
//! holder URL abandon NAME PLACE            start a recorded job in "main", in a "task", or in a task
//!                                          that awaits "blocking" work; at a line of stdin, return
//! holder URL guide                         run the first program of the Rust guide
//! holder URL unwind                        panic in blocking work under a lock of each API
//! holder memory: serve                     start a Redis server; "serving PROCESS FOLDER"
//! ```

#![allow(clippy::print_stdout)] // answering on stdout is this program's work

use std::{
    env,
    io::{self, BufRead, Write},
    time::Duration,
};

use leasehold::{Client, Error, Guard, blocking};
use leasehold_testkit::{UnlessBusy, servers::RedisServer};
use leasehold_tests::work::Api;

#[tokio::main(worker_threads = 2)]
async fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [url, command, rest @ ..] = arguments.as_slice() else {
        panic!("no URL and command");
    };
    let done = match Client::connect(url).await {
        Err(error) => Err(error),
        Ok(client) => match (*command, rest) {
            ("hold", [name, ttl]) => hold(&client, name, number(ttl)).await,
            ("try", [name]) => attempt(&client, name).await,
            ("hammer", [seconds, least, names]) => {
                let least = (number(seconds), number(least));
                hammer(&client, least, number(names)).await
            }
            ("leave", [prefix]) => leave(&client, prefix).await,
            ("exit", []) => exit(&client).await,
            ("linger", []) => linger(&client).await,
            ("abandon", [name, place]) => abandon(&client, name, place).await,
            ("guide", []) => leasehold_tests::guide::run(url),
            ("unwind", []) => unwind(url),
            ("serve", []) => serve(),
            _ => panic!("unknown command {command}"),
        },
    };
    if let Err(error) = done {
        let hint = error.hint().unwrap_or_default();
        say(&format!("error {:?}|{error}|{hint}", error.kind()));
    }
}

/// Ends with its input, and the server with it.
fn serve() -> Result<(), Error> {
    let server = RedisServer::start();
    let info = server.cli(&["INFO", "server"]);
    let process = info
        .lines()
        .find_map(|line| line.strip_prefix("process_id:"));
    let folder = server.cli(&["CONFIG", "GET", "dir"]);
    let (process, folder) = (process.unwrap_or("?"), folder.lines().last().unwrap_or("?"));
    say(&format!("serving {process} {folder}"));
    let _ = io::stdin().lock().lines().next();
    Ok(())
}

async fn hold(client: &Client, name: &str, ttl: u64) -> Result<(), Error> {
    let ttl = Duration::from_millis(ttl);
    let guard = client.lock(name).with_ttl(ttl).acquire().await?;
    say(&format!("held {}", guard.fencing_token()));
    let (sender, mut lines) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines().map_while(Result::ok) {
            let _ = sender.send(line);
        }
    });
    let mut guard: Option<Guard> = Some(guard);
    while let Some(line) = lines.recv().await {
        let answer = match (line.as_str(), guard.as_ref()) {
            ("check", Some(guard)) => guard.check(),
            ("release", Some(_)) => match guard.take() {
                Some(guard) => guard.release().await,
                None => Ok(()),
            },
            _ => panic!("unknown line {line}"),
        };
        match answer {
            Ok(()) => say("ok"),
            Err(error) => say(&format!("{:?}", error.kind())),
        }
    }
    Ok(())
}

async fn exit(client: &Client) -> Result<(), Error> {
    for api in Api::on(&client.capabilities()) {
        api.spawn(client).await;
    }
    std::mem::forget(client.lock("live").acquire().await?);
    if client.capabilities().detach {
        client
            .lock("detached")
            .acquire()
            .await?
            .into_lease()
            .await?;
    }
    say("held");
    let _ = io::stdin().lock().lines().next();
    Ok(())
}

async fn linger(client: &Client) -> Result<(), Error> {
    let mut tasks = Vec::new();
    for api in Api::on(&client.capabilities()) {
        tasks.push(api.spawn(client).await);
    }
    let later = client.lock("later").acquire().await?;
    let (started, has_started) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let _ = started.send(());
        for (task, ended) in tasks {
            assert!(blocking::block_on(task).is_err() && ended.is_cancelled());
        }
        std::thread::spawn(move || drop(later));
        say("working");
        let _ = io::stdin().lock().lines().next();
    });
    let _ = has_started.await;
    Ok(())
}

async fn abandon(client: &Client, name: &str, place: &str) -> Result<(), Error> {
    let job = client.lock(name).once_per(Duration::from_secs(3600));
    let mut run = job.with_record(true).call().await?.into_run();
    if let Some(run) = run.take_if(|_| place != "main") {
        let ended = run.guard().ended_signal();
        let is_blocking = place == "blocking";
        tokio::spawn(async move {
            let _run = run;
            if is_blocking {
                let work = move || blocking::block_on(ended.cancelled());
                let _ = tokio::task::spawn_blocking(work).await;
            }
            std::future::pending::<()>().await;
        });
    }
    let _ = io::stdin().lock().lines().next();
    Ok(())
}

fn unwind(url: &str) -> Result<(), Error> {
    fn nest(client: &blocking::Client, apis: &[Api]) -> Result<(), Error> {
        let [first, rest @ ..] = apis else {
            say("held");
            std::panic::resume_unwind(Box::new("on purpose"));
        };
        first.run_blocking(client, |_| nest(client, rest))
    }
    let client = blocking::Client::connect(url)?;
    nest(&client, &Api::on(&client.capabilities()))
}

async fn attempt(client: &Client, name: &str) -> Result<(), Error> {
    match client.lock(name).try_acquire().await.unless_busy()? {
        Some(guard) => {
            say(&format!("granted {}", guard.fencing_token()));
            guard.release().await
        }
        None => {
            say("busy");
            Ok(())
        }
    }
}

async fn hammer(client: &Client, (seconds, least): (u64, u64), names: u64) -> Result<(), Error> {
    say("ready");
    let mut line = String::new();
    io::stdin()
        .read_line(&mut line)
        .expect("a line to start at");
    let clock = client.clock();
    let end = clock.now().after(Duration::from_secs(seconds));
    let mut cycles = 0_u64;
    while clock.now() < end || cycles < least {
        let name = format!("n{}", cycles % names);
        let guard = client.lock(&name).acquire().await?;
        tokio::task::yield_now().await;
        guard.release().await?;
        cycles += 1;
    }
    say(&format!("cycles {cycles}"));
    Ok(())
}

async fn leave(client: &Client, prefix: &str) -> Result<(), Error> {
    for count in 0_u64.. {
        let name = format!("{prefix}{count}");
        let limit = Duration::from_secs(5);
        let guard = client.lock(&name).with_wait(limit).acquire().await?;
        let token = guard.fencing_token();
        if count % 2 == 0 {
            guard.into_lease().await?;
            say(&format!("held {name} {token}"));
        } else {
            guard.release().await?;
            say(&format!("freed {name} {token}"));
        }
    }
    Ok(())
}

fn number(text: &str) -> u64 {
    text.parse().expect("a number")
}

fn say(line: &str) {
    println!("{line}");
    io::stdout().flush().expect("somebody listens");
}
