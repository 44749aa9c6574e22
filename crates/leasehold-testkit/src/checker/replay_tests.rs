//! [`replay`] accepts what the state machines do, and nothing else.

use super::{Check, replay};
use crate::history::{Answer, Manner, Message, Record, Wait, What};

const MS: u64 = 1_000_000;

fn failed(steps: impl IntoIterator<Item = (u64, What)>) -> Vec<Check> {
    let record = |(at_ms, what)| Record {
        at: at_ms * MS,
        process: "p0".into(),
        op: 0,
        what,
    };
    let records = Vec::from_iter(steps.into_iter().map(record));
    replay(&records).iter().map(|it| it.check).collect()
}

fn acquire(seq: u32, ticket: Option<u64>) -> Message {
    let (manner, ttl, patience) = (Manner::Exclusive, 1000, 1000);
    let wait = Some(Wait {
        seq,
        ticket,
        patience,
    });
    Message::Acquire { manner, ttl, wait }
}

fn sent(message: Message) -> What {
    let owner = "o".into();
    What::Sent { message, owner }
}

fn answered(answer: Answer) -> What {
    let owner = "o".into();
    What::Answered { answer, owner }
}

#[test]
fn a_client_that_leaves_its_state_machines_is_noticed() {
    let run = |ticket, answer, deadline| {
        let (name, manner, renewed) = ("x".into(), Manner::Exclusive, true);
        let (place, at_once) = (0, false);
        failed((0..).zip([
            What::Asked {
                name,
                manner,
                renewed,
            },
            sent(acquire(0, None)),
            answered(Answer::Queued {
                ticket: 7,
                place,
                at_once,
            }),
            sent(acquire(1, ticket)),
            answered(answer),
            What::Granted { token: 1, deadline },
        ]))
    };
    let (token, ttl, first) = (1, 1000, 1000);
    let granted = Answer::Granted { token, ttl, first };
    assert_eq!(run(Some(7), granted, 900 * MS), []);
    assert_eq!(run(Some(7), granted, 1100 * MS), [Check::Client]);
    assert_eq!(run(Some(7), Answer::Busy, 900 * MS), [Check::Client]);
    assert_eq!(run(None, granted, 900 * MS), [Check::Client]);
}

#[test]
fn a_renewal_confirms_a_push_that_was_handled_late() {
    let (token, ttl) = (1, 1000);
    let run = |granted_at, deadline| {
        let (name, manner, renewed) = ("x".into(), Manner::Exclusive, true);
        let mut steps = vec![
            (
                0,
                What::Asked {
                    name,
                    manner,
                    renewed,
                },
            ),
            (0, sent(acquire(0, None))),
            (
                400,
                What::Pushed {
                    token,
                    seq: 0,
                    owner: "o".into(),
                },
            ),
            (700, answered(Answer::Failed { passing: true })),
            (700, sent(Message::Renew { token, ttl })),
            (1200, answered(Answer::Renewed { ttl })),
            (
                granted_at,
                What::Granted {
                    token,
                    deadline: 900 * MS,
                },
            ),
            (1300, What::Held { deadline }),
        ];
        steps.sort_by_key(|it| it.0);
        failed(steps)
    };
    assert_eq!(run(1250, 1600 * MS), []);
    assert_eq!(run(1250, 1700 * MS), [Check::Client]);
    // A guard that has expired stays lost.
    assert_eq!(run(450, 1600 * MS), [Check::Client]);
}

#[test]
fn a_repeated_renewal_counts_after_its_original_has_failed() {
    let (token, ttl, first) = (1, 1000, 1000);
    let run = |answer, deadline| {
        let (name, manner, renewed) = ("x".into(), Manner::Exclusive, true);
        failed([
            (
                0,
                What::Asked {
                    name,
                    manner,
                    renewed,
                },
            ),
            (0, sent(acquire(0, None))),
            (1, answered(Answer::Granted { token, ttl, first })),
            (
                1,
                What::Granted {
                    token,
                    deadline: 900 * MS,
                },
            ),
            (300, sent(Message::Renew { token, ttl })),
            (550, sent(Message::Renew { token, ttl })),
            (600, answered(Answer::Failed { passing: true })),
            (650, answered(answer)),
            (700, What::Held { deadline }),
        ])
    };
    assert_eq!(run(Answer::Renewed { ttl }, 1500 * MS), []);
    assert_eq!(run(Answer::Renewed { ttl }, 1600 * MS), [Check::Client]);
    let failure = Answer::Failed { passing: true };
    assert_eq!(run(failure, 1500 * MS), [Check::Client]);
}
