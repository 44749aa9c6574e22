//! Each script by itself: what is there before, the call, the reply, what is there after.
//!
//! In all texts `A`, `B`, `C` stand for owners, `LOCK`, `FENCE`, `QUEUE`, `WAITERS`, `HELD`,
//! `NOTES` for the keys of one lock, `OTHER` for the first key of another, `VOTES` for what a node
//! that votes knows besides, and `~` for how fencing tokens begin: the fence is set far ahead of
//! the clock, so they are known. Times are checked for their range only.
//!
//! What a client can observe is left to the conformance suite.

use leasehold::backend::redis::{Keys, Prefix, scripts};
use leasehold_testkit::servers::RedisServer;

use super::peer::name;
use answers::matches;

mod answers;
mod changes;
mod free;
mod hand_off;
mod turns;
mod votes;

const A: &str = "00000000000000000000000001;000000000000a;host/1;;";
const B: &str = "00000000000000000000000002;000000000000b;host/2;;";
const C: &str = "00000000000000000000000003;000000000000c;host/3;;";

const VOTES: &str = "lock:~votes";

/// Before, the call, the reply, and questions with their answers after.
type Case = (
    &'static str,
    &'static [&'static str],
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str)],
);

/// What acquire.lua takes behind owner and mode: limit, weight, ttl, hold, wait, channel, patience,
/// ticket, seq.
const CASES: &[Case] = &[
    (
        "a free lock is taken, and nothing else is written",
        &[],
        "acquire A x 0 1 60000 0 0 - 0 0 0",
        "~1",
        &[
            ("GET LOCK", "A~1"),
            ("GET FENCE", "~1"),
            ("DBSIZE", "2"),
            ("PTTL LOCK", "50000..60000"),
        ],
    ),
    (
        "a lock of one's own is answered again, and lengthened",
        &["SET LOCK A~0 PX 5000"],
        "acquire A x 0 1 60000 0 0 - 0 0 0",
        "~0",
        &[
            ("GET LOCK", "A~0"),
            ("GET FENCE", "~0"),
            ("PTTL LOCK", "50000..60000"),
        ],
    ),
    (
        "a lock of one's own is never shortened",
        &["SET LOCK A~0 PX 90000"],
        "acquire A x 0 1 60000 0 0 - 0 0 0",
        "~0",
        &[("PTTL LOCK", "80000..90000")],
    ),
    (
        "a held lock is not, and a try leaves no trace",
        &["SET LOCK A~0 PX 60000"],
        "acquire B x 0 1 60000 0 0 - 0 0 0",
        "held 50000..60000 -1 0 * A~0 50000..60000  exclusive",
        &[("GET LOCK", "A~0"), ("DBSIZE", "2")],
    ),
    (
        "a waiter is queued under the next ticket, with its number and channel",
        &[
            "SET LOCK A~0 PX 60000",
            "ZADD QUEUE 8100000000000000 C",
            "HSET WAITERS C x|0|1|60000|0|9000000000000|4|9000000000000|-",
        ],
        "acquire B x 0 1 60000 0 1 chan 30000 0 7",
        "held 50000..60000 1 8100000000000001 * A~0 50000..60000  exclusive",
        &[
            ("ZSCORE QUEUE B", "8100000000000001"),
            ("PTTL QUEUE", "20000..30001"),
            ("EXISTS LOCK", "1"),
        ],
    ),
    (
        "nobody barges past a live waiter that cannot be told",
        &[
            "ZADD QUEUE 5 C",
            "HSET WAITERS C x|0|1|60000|0|9000000000000|4|9000000000000|",
        ],
        "acquire B x 0 1 60000 0 0 - 0 0 0",
        "held 1..100 -1 0 *  -2  free",
        &[("EXISTS LOCK", "0"), ("ZCARD QUEUE", "1")],
    ),
    (
        "a waiter that nobody has heard from for its patience is passed over",
        &["ZADD QUEUE 5 C", "HSET WAITERS C x|0|1|60000|0|1|4|1|chan"],
        "acquire B x 0 1 60000 0 0 - 0 0 0",
        "~1",
        &[("GET LOCK", "B~1"), ("EXISTS QUEUE WAITERS", "0")],
    ),
    (
        "the first waiter that comes for a free lock gets it by the reply",
        &[
            "ZADD QUEUE 5 B 6 C",
            "HSET WAITERS B x|0|1|60000|0|9000000000000|4|9000000000000|chan",
            "HSET WAITERS C x|0|1|60000|0|9000000000000|4|9000000000000|chan",
        ],
        "acquire B x 0 1 60000 0 1 chan 30000 5 5",
        "~1",
        &[
            ("GET LOCK", "B~1"),
            ("ZRANGE QUEUE 0 -1", "C"),
            ("HKEYS WAITERS", "C"),
        ],
    ),
    (
        "the first of readers opens a phase, and forgets an old one",
        &["ZADD HELD 9000000000000 C1"],
        "acquire A s 0 1 60000 0 0 - 0 0 0",
        "~1",
        &[
            ("GET LOCK", "~shared:0;~1"),
            ("ZRANGE HELD 0 -1", "A1"),
            ("PTTL HELD", "50000..60000"),
        ],
    ),
    (
        "another reader joins under the same fencing token",
        &[
            "SET LOCK ~shared:0;~0 PX 5000",
            "ZADD HELD 9000000000000 A1",
        ],
        "acquire B s 0 1 60000 0 0 - 0 0 0",
        "~0",
        &[("GET FENCE", "~0"), ("ZCARD HELD", "2")],
    ),
    (
        "permits whose time is over are free",
        &["SET LOCK ~shared:1;~0 PX 60000", "ZADD HELD 5 A1"],
        "acquire B s 1 1 60000 0 0 - 0 0 0",
        "~1",
        &[("GET LOCK", "~shared:1;~1"), ("ZRANGE HELD 0 -1", "B1")],
    ),
    (
        "a second release of it changes nothing",
        &["SET LOCK ~kept;A~0 PX 60000"],
        "release A 3000",
        "0",
        &[("GET LOCK", "~kept;A~0"), ("PTTL LOCK", "50000..60000")],
    ),
    (
        "a waiter without a receiver is dropped, and the lock is free",
        &[
            "SET LOCK A~0 PX 60000",
            "ZADD QUEUE 5 B",
            "HSET WAITERS B x|0|1|60000|0|9000000000000|4|9000000000000|chan",
        ],
        "release A 0",
        "1",
        &[("EXISTS LOCK QUEUE WAITERS", "0")],
    ),
    (
        "the longest reader that leaves takes the rest of the time along",
        &[
            "SET LOCK ~shared:0;~0 PX 90000",
            "ZADD HELD 7000000000000 A1 9000000000000 B1",
        ],
        "release B 0",
        "1",
        &[
            ("ZRANGE HELD 0 -1", "A1"),
            // 7e12 is the end of A1, 9e12 was that of B1: Redis 6.2 only tells what is left.
            ("PTTL LOCK", "1..6000000000000"),
            ("PTTL HELD", "1..6000000000000"),
        ],
    ),
    (
        "the last reader that leaves frees the lock",
        &[
            "SET LOCK ~shared:0;~0 PX 90000",
            "ZADD HELD 7000000000000 A1",
        ],
        "release A 0",
        "1",
        &[("EXISTS LOCK HELD", "0")],
    ),
    (
        "permits under a minimum hold count on",
        &[
            "SET LOCK ~shared:3;~0 PX 90000",
            "ZADD HELD 7000000000000 A2",
        ],
        "release A 60000",
        "2",
        &[
            ("ZRANGE HELD 0 -1", "~kept;A2"),
            ("PTTL LOCK", "50000..60000"),
        ],
    ),
    (
        "a reader renews itself, and the lock with it",
        &[
            "SET LOCK ~shared:0;~0 PX 5000",
            "ZADD HELD 4000000000000 A1 4000000000000 B1",
        ],
        "renew_shared ~shared:0;~0 A 1 7000000000000",
        "r",
        &[
            ("ZSCORE HELD B1", "4000000000000"),
            ("PTTL LOCK", "6900000000000.."),
        ],
    ),
    (
        "a reader of another phase is not renewed",
        &[
            "SET LOCK ~shared:0;~1 PX 5000",
            "ZADD HELD 4000000000000 A1",
        ],
        "renew_shared ~shared:0;~0 A 1 60000",
        "n",
        &[("PTTL LOCK", "1..5000")],
    ),
    (
        "inspection tells everything, and writes nothing",
        &[
            "SET LOCK ~shared:0;~0 PX 60000",
            "ZADD HELD 5 A1",
            "ZADD QUEUE 5 B",
            "HSET WAITERS B text",
        ],
        "inspect",
        "string ~shared:0;~0 50000..60000 * A1 5 B 5 text (nil) 1",
        &[("ZCARD HELD", "1"), ("EXISTS LOCK", "1")],
    ),
];

#[test]
fn every_script_does_what_its_header_says() {
    let server = RedisServer::start();
    let _ear = hand_off::listener(&server);
    let all = CASES
        .iter()
        .chain(changes::CASES)
        .chain(free::CASES)
        .chain(hand_off::CASES)
        .chain(turns::CASES)
        .chain(votes::CASES);
    check(&server, all);
}

fn check<'a>(server: &RedisServer, cases: impl IntoIterator<Item = &'a Case>) {
    let keys = Keys::new(&Prefix::default(), &name("n"));
    for (title, before, call, reply, after) in cases {
        server.cli(&["FLUSHALL"]);
        run(server, &keys, "SET FENCE ~0");
        for command in *before {
            run(server, &keys, command);
        }
        let answer = call_script(server, &keys, call);
        assert!(
            matches(&answer, &filled(&keys, reply)),
            "{title}: answers {answer:?}"
        );
        for (question, expected) in *after {
            let answer = run(server, &keys, question);
            let fits = matches(&answer, &filled(&keys, expected));
            assert!(
                fits,
                "{title}: {question} answers {answer:?}, not {expected:?}"
            );
        }
    }
}

/// The keys of another lock, in another slot.
fn other() -> Keys {
    Keys::new(&Prefix::default(), &name("other"))
}

fn filled(keys: &Keys, text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let word = match word {
            "LOCK" => return keys.lock().to_owned(),
            "FENCE" => return keys.fence().to_owned(),
            "QUEUE" => return keys.queue().to_owned(),
            "WAITERS" => return keys.waiters().to_owned(),
            "HELD" => return keys.held().to_owned(),
            "NOTES" => return keys.notes().to_owned(),
            "OTHER" => return other().lock().to_owned(),
            "OTHER_NOTES" => return other().notes().to_owned(),
            "VOTES" => return VOTES.into(),
            "-" => return String::new(),
            word => word,
        };
        let (form, rest) = ["~shared", "~kept;"]
            .iter()
            .find_map(|form| Some((*form, word.strip_prefix(form)?)))
            .unwrap_or(("", word));
        let owner = [("A", A), ("B", B), ("C", C)]
            .into_iter()
            .find_map(|(letter, owner)| {
                let rest = rest.strip_prefix(letter)?;
                let tail = rest.is_empty() || rest.starts_with('~') || rest.len() == 1;
                tail.then(|| format!("{owner}{rest}"))
            });
        let rest = owner.unwrap_or_else(|| rest.to_owned());
        format!("{form}{}", rest.replace('~', "800000000000000"))
    });
    words.collect::<Vec<_>>().join(" ")
}

/// The reply on one line.
fn run(server: &RedisServer, keys: &Keys, command: &str) -> String {
    let command = filled(keys, command);
    let words: Vec<&str> = command.split(' ').collect();
    server.cli(&words).replace('\n', " ")
}

fn call_script(server: &RedisServer, keys: &Keys, call: &str) -> String {
    let twice = call.starts_with("twice ");
    let mut words = call.trim_start_matches("twice ").split(' ');
    let script = words.next().unwrap();
    let text = scripts()
        .into_iter()
        .find(|it| it.name() == script)
        .unwrap()
        .text();
    let second = if twice { keys.clone() } else { other() };
    let of_each = |kinds: [fn(&Keys) -> &str; 3], count: usize| {
        let locks = &[keys, &second][..count];
        let all = kinds
            .iter()
            .flat_map(|key| locks.iter().map(|lock| key(lock)));
        all.collect::<Vec<&str>>()
    };
    let count = words.clone().count();
    let given: Vec<&str> = match script {
        "take_free" => of_each([Keys::lock, Keys::queue, Keys::fence], count.div_ceil(2)),
        "drop_free" => of_each([Keys::lock, Keys::notes, Keys::queue], count),
        "renew" | "drop" => vec![keys.lock()],
        "renew_shared" => vec![keys.lock(), keys.held()],
        "acquire_all" => [&keys.all()[..5], &second.all()[..5]].concat(),
        "mark" => vec![VOTES],
        "vote" | "leave" if count > 4 => vec![
            keys.lock(),
            VOTES,
            keys.queue(),
            keys.waiters(),
            keys.held(),
        ],
        "vote" | "raise" | "leave" => vec![keys.lock(), VOTES],
        "extend" => vec![keys.lock(), second.lock(), VOTES],
        _ => keys.all().to_vec(),
    };
    let count = given.len().to_string();
    let words: Vec<String> = words.map(|word| filled(keys, word)).collect();
    let mut command = vec!["EVAL", text, &count];
    command.extend(given);
    command.extend(words.iter().map(String::as_str));
    server.cli(&command).replace('\n', " ")
}
