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

fn asked() -> What {
    What::Asked {
        name: "x".into(),
        manner: Manner::Exclusive,
        renewed: true,
    }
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
        let (place, at_once) = (0, false);
        failed((0..).zip([
            asked(),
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
        let mut steps = vec![
            (0, asked()),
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
        failed([
            (0, asked()),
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

#[test]
fn an_attempt_counts_after_a_confirming_renewal_has_timed_out() {
    let (token, ttl) = (1, 1000);
    let grant = |first| answered(Answer::Granted { token, ttl, first });
    let run = |answer, deadline| {
        failed([
            (0, asked()),
            (0, sent(acquire(0, None))),
            (1, grant(500)),
            (1, sent(Message::Renew { token, ttl })),
            (400, sent(acquire(1, None))),
            (401, answer),
            (401, What::Granted { token, deadline }),
        ])
    };
    assert_eq!(run(grant(ttl), 1300 * MS), []);
    assert_eq!(run(grant(ttl), 1400 * MS), [Check::Client]);
    assert_eq!(run(answered(Answer::Busy), 1300 * MS), [Check::Client]);
}

#[test]
fn a_call_without_a_wait_retries_a_timeout_only_under_a_new_owner_and_after_withdrawing() {
    let (manner, token, ttl, first, wait) = (Manner::Exclusive, 1, 1000, 500, None);
    let attempt = |owner: &str| What::Sent {
        message: Message::Acquire { manner, ttl, wait },
        owner: owner.into(),
    };
    let confirmation = [
        answered(Answer::Granted { token, ttl, first }),
        sent(Message::Renew { token, ttl }),
    ];
    for unanswered in [&[][..], &confirmation] {
        let start = [asked(), attempt("o")];
        let run = |retry: &[What]| failed((0..).zip([&start, unanswered, retry].concat()));
        assert_eq!(run(&[sent(Message::Release), attempt("new")]), []);
        assert_eq!(run(&[attempt("new")]), [Check::Client]);
        assert_eq!(run(&[attempt("o")]), [Check::Client]);
    }
}
