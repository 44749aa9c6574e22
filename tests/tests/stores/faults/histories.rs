//! Kept histories of runs on real servers. Each is a run of the state machines that ship, and is
//! none any more when it is told otherwise.

use leasehold_testkit::{
    checker::{self, Check},
    history::{self, Answer, Manner, Message, Record, Served, Wait, What},
};

fn kept() -> Vec<Record> {
    history::from_lines(&std::fs::read_to_string("histories/redis.jsonl").unwrap()).unwrap()
}

#[test]
fn a_kept_history_is_a_run_of_the_state_machines() {
    let found = checker::replay(&kept());
    assert!(found.is_empty(), "{found:#?}");
}

/// The first record of which `change` makes something else.
fn told_otherwise(change: impl Fn(&mut What) -> bool) -> Vec<Check> {
    let mut records = kept();
    assert!(records.iter_mut().any(|record| change(&mut record.what)));
    let found = checker::replay(&records);
    found.iter().map(|violation| violation.check).collect()
}

#[test]
fn a_client_that_leaves_its_state_machines_is_noticed() {
    let longer = told_otherwise(|what| match what {
        What::Granted { deadline, .. } => {
            *deadline += 1_000_000_000;
            true
        }
        _ => false,
    });
    assert_eq!(longer, [Check::Client], "valid for longer than it is");
    let unasked = told_otherwise(|what| match what {
        What::Answered {
            answer: answer @ Answer::Granted { .. },
            ..
        } => {
            *answer = Answer::Busy;
            true
        }
        _ => false,
    });
    assert_eq!(unasked, [Check::Client], "holds what it was not granted");
    let elsewhere = told_otherwise(|what| match what {
        What::Sent {
            message: Message::Acquire {
                wait: Some(wait), ..
            },
            ..
        } if wait.ticket.is_some() => {
            wait.ticket = None;
            true
        }
        _ => false,
    });
    assert_eq!(elsewhere, [Check::Client], "gives up its place");
}

#[test]
fn a_server_that_leaves_the_specification_is_noticed() {
    let served = |change: fn(&mut Served) -> bool| {
        told_otherwise(|what| match what {
            What::Served(served) => change(served),
            _ => false,
        })
    };
    let passed_over = served(|it| match &mut it.told[..] {
        [(_, seq), ..] => {
            *seq += 1;
            true
        }
        [] => false,
    });
    assert_eq!(passed_over, [Check::Store], "tells of another attempt");
    let kept_back = served(|it| {
        let is_one = !it.seated.is_empty();
        it.seated.clear();
        it.told.clear();
        is_one
    });
    assert_eq!(kept_back, [Check::Store], "a free lock is not given");
    let repeated = served(|it| {
        let is_handed_over = !it.told.is_empty();
        if is_handed_over {
            it.token = Some(1);
        }
        is_handed_over
    });
    assert_eq!(repeated, [Check::Store], "a fencing token falls");
}

/// Client `number` asks for a lock with a TTL of 100 ms, and would stay queued for a second.
fn acquire(number: u64, at_ms: u64, is_granted: bool) -> Record {
    let owner = format!("{number:026};{number:013};host/1;;");
    let wait = Wait {
        seq: 0,
        ticket: None,
        patience: 1000,
    };
    let served = Served {
        name: "x".into(),
        message: Message::Acquire {
            manner: Manner::Exclusive,
            ttl: 100,
            wait: Some(wait),
        },
        micros: at_ms * 1000,
        hears: true,
        ticket: Some(number),
        token: is_granted.then_some(number),
        seated: is_granted.then(|| owner.clone()).into_iter().collect(),
        owner,
        ..Served::default()
    };
    Record {
        at: at_ms * 1_000_000,
        process: "-".into(),
        op: number,
        what: What::Served(served),
    }
}

#[test]
fn a_long_queue_expires_as_a_whole_and_not_early() {
    let violations = |granted_at_ms| {
        let mut records: Vec<_> = (1..100).map(|it| acquire(it, it, it == 1)).collect();
        records.push(acquire(100, granted_at_ms, true));
        checker::replay(&records).len()
    };
    assert_eq!([violations(1090), violations(1110)], [1, 0]);
}

/// `record`, after the note that the server took `millis` for it.
fn stalled(record: Record, millis: u64) -> Vec<Record> {
    let stall = Record {
        at: record.at,
        process: Served::SERVER.into(),
        op: 0,
        what: What::Slept {
            by: millis * 1_000_000,
        },
    };
    vec![stall, record]
}

/// The number of violations after a grant that stalled for `millis`. Its lease ends at 1100 ms.
fn violations_after_grant(millis: u64, later: Vec<Record>) -> usize {
    checker::replay(&[stalled(acquire(1, 1000, true), millis), later].concat()).len()
}

#[test]
fn a_stalled_grant_may_last_that_much_longer_but_never_shorter() {
    let refused = |stall, at| violations_after_grant(stall, vec![acquire(2, at, false)]);
    let found = [refused(0, 1106), refused(8, 1109), refused(8, 1113)];
    assert_eq!(found, [1, 0, 1]);
    assert_eq!(violations_after_grant(50, vec![acquire(2, 1095, true)]), 1);
}

#[test]
fn a_stalled_request_may_see_a_lease_end_meanwhile() {
    let found = |at, is_granted| violations_after_grant(0, stalled(acquire(2, at, is_granted), 8));
    let found = [found(1092, true), found(1088, true), found(1106, false)];
    assert_eq!(found, [0, 1, 1]);
}

#[test]
fn a_stall_excuses_nothing_after_its_deadlines() {
    let later = vec![acquire(2, 2000, true), acquire(3, 2106, false)];
    assert_eq!(violations_after_grant(8, later), 1);
}

#[test]
fn the_tolerance_does_not_accumulate() {
    for (stall, last) in [(0, 1104), (8, 1112)] {
        let refusals = (1100..=last).map(|at| acquire(at, at, false)).collect();
        assert_eq!(violations_after_grant(stall, refusals), 1, "{stall}");
    }
}
