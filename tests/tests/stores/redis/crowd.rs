//! Sixty-four waiters in eight processes on one lock.

use std::{
    thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{
    pushes::LossyPushes,
    servers::{Data, RedisServer},
    sim::dice::Dice,
};
use leasehold_tests::holder::Holder;
use tokio::runtime::Runtime;

use crate::faults::modes::nothing_left;

const PROGRAM: &str = env!("CARGO_BIN_EXE_crowd");
const PROCESSES: usize = 8;
const TASKS: usize = 8;
/// Far more than anything takes that ends at all.
const LONG: Duration = Duration::from_secs(60);

/// One time that the lock was held, on the clock that all processes of a machine share.
#[derive(Debug)]
struct Hold {
    token: u64,
    asked: u64,
    begin: u64,
    end: u64,
}

fn start(url: &str, cycles: usize, ttl: Duration) -> Vec<Holder> {
    let (tasks, cycles) = (TASKS.to_string(), cycles.to_string());
    let ttl = ttl.as_millis().to_string();
    let words = [url, "busy", &tasks, &cycles, &ttl];
    let crowd: Vec<Holder> = (0..PROCESSES)
        .map(|_| Holder::start(PROGRAM, &words))
        .collect();
    for process in &crowd {
        assert_eq!(process.line(), "ready");
    }
    crowd
}

/// What the processes said until they were done, or killed; and the errors among it.
fn collect(crowd: &[Holder], killed: &[usize]) -> (Vec<Hold>, Vec<String>) {
    let (mut holds, mut errors) = (Vec::new(), Vec::new());
    for (index, process) in crowd.iter().enumerate() {
        let lines = process.remaining_lines();
        let done = lines.last().is_some_and(|line| line == "done");
        assert!(done || killed.contains(&index), "{:?}", lines.last());
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["held", token, asked, begin, end] => holds.push(Hold {
                    token: token.parse().unwrap(),
                    asked: asked.parse().unwrap(),
                    begin: begin.parse().unwrap(),
                    end: end.parse().unwrap(),
                }),
                ["error", kind] => errors.push(kind.to_owned()),
                ["done"] => {}
                // A killed process may be cut off in the middle of a line.
                _ => assert!(killed.contains(&index), "{line}"),
            }
        }
    }
    holds.sort_by_key(|hold| hold.begin);
    for pair in holds.windows(2) {
        assert!(
            pair[0].end <= pair[1].begin,
            "two held it at once: {pair:?}"
        );
        assert!(
            pair[0].token < pair[1].token,
            "fencing tokens rise: {pair:?}"
        );
    }
    (holds, errors)
}

/// How many commands clients sent; those that scripts gave are not among these.
fn client_calls(server: &RedisServer) -> u64 {
    let sent = [
        "evalsha",
        "eval",
        "subscribe",
        "info",
        "role",
        "script|load",
        "client|id",
        "hello",
    ];
    super::cost::calls_of(server, &sent)
}

#[test]
fn everybody_gets_its_turn_and_a_hand_off_costs_two_calls() {
    let server = RedisServer::start();
    let mut crowd = start(&server.url(), 32, Duration::from_secs(30));
    let begun = Instant::now();
    for process in &mut crowd {
        process.tell("go");
    }
    let (holds, errors) = collect(&crowd, &[]);
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(holds.len(), PROCESSES * TASKS * 32);
    let waited = begun.elapsed().as_secs();
    nothing_left(&server);
    let calls = client_calls(&server);
    let grants = holds.len() as u64;
    eprintln!("{calls} calls for {grants} grants");
    // On a machine so slow that a turn takes seconds, each waiter shows every three that it lives.
    let alive = waited / 2 * (PROCESSES * TASKS) as u64;
    assert!(
        calls * 10 <= grants * 21 + alive * 10,
        "{calls} calls for {grants} grants"
    );
}

/// Whoever misses that it was served finds out by asking, soon, and in its turn.
#[test]
fn b11_everybody_gets_its_turn_though_pushes_are_lost() {
    let deep = std::env::var_os("LEASEHOLD_DEEP").is_some();
    let (cycles, protocols) = if deep { (32, 2..=3) } else { (3, 3..=3) };
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    for protocol in protocols {
        let proxy = LossyPushes::start(server.address(), Dice::new(protocol), 100);
        let proxy = runtime.block_on(proxy);
        let url = format!("redis://{}?resp={protocol}", proxy.address());
        let mut crowd = start(&url, cycles, Duration::from_secs(3));
        for process in &mut crowd {
            process.tell("go");
        }
        let (holds, errors) = collect(&crowd, &[]);
        eprintln!("{} pushes lost, errors told: {errors:?}", proxy.lost());
        assert_eq!(holds.len(), PROCESSES * TASKS * cycles);
        assert!(proxy.lost() > 0);
        // First come, first served: nobody is passed by more than all others, give or take some.
        for (place, hold) in holds.iter().enumerate() {
            let before = holds[..place].iter().filter(|it| it.begin > hold.asked);
            let passed = before.count();
            assert!(passed <= 2 * PROCESSES * TASKS, "{passed} before {hold:?}");
        }
        nothing_left(&server);
    }
}

#[test]
fn b12_nobody_is_left_behind_by_kills_restarts_and_cut_connections() {
    let mut server = RedisServer::start_with(&["--appendfsync", "always"]);
    let mut crowd = start(&server.url(), 12, Duration::from_secs(2));
    for process in &mut crowd {
        process.tell("go");
    }
    let pause = || thread::sleep(Duration::from_millis(300));
    pause();
    crowd[0].kill();
    pause();
    server.cli(&["SCRIPT", "FLUSH"]);
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    pause();
    server.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    crowd[1].kill();
    server.restart(Data::Kept);
    pause();
    server.pause();
    pause();
    server.resume();
    let (holds, errors) = collect(&crowd, &[0, 1]);
    assert!(holds.len() >= (PROCESSES - 2) * TASKS * 12);
    eprintln!("{} grants, errors told: {errors:?}", holds.len());
    nothing_left(&server);
}

/// The next in line holds soon after the lease of a killed holder ends. A busy machine only makes
/// it later: the best of a few counts.
#[test]
fn b12_a_killed_holder_is_followed_when_its_ttl_ends() {
    const PROGRAM: &str = env!("CARGO_BIN_EXE_holder");
    const ENOUGH: Duration = Duration::from_millis(500);
    let server = RedisServer::start();
    let url = server.url();
    let mut late = Vec::new();
    while late.last().is_none_or(|late| *late >= ENOUGH) {
        assert!(late.len() < 8, "{late:?} after the end of the lease");
        let mut first = Holder::start(PROGRAM, &[&url, "hold", "a", "2000"]);
        first.expect("held");
        let second = Holder::start(PROGRAM, &[&url, "hold", "a", "2000"]);
        let waits = || server.cli(&["KEYS", "*~queue:*"]);
        let begun = Instant::now();
        while waits().is_empty() {
            assert!(begun.elapsed() < LONG);
        }
        first.kill();
        let left: u64 = server.cli(&["PTTL", "lock:a"]).parse().unwrap_or(0);
        let killed = Instant::now();
        second.expect("held");
        late.push(killed.elapsed().saturating_sub(Duration::from_millis(left)));
    }
}
