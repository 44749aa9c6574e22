//! A round that keeps losing takes in the calls that arrive meanwhile.

#![allow(clippy::disallowed_methods)] // a stopwatch in virtual time

use std::{cell::Cell, sync::atomic::Ordering::Relaxed};

use leasehold_core::register::Command;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    super::queue::{Caller, Job, Names, Pause, Worker},
    sql::{ROUND_TRIP, Sql},
    *,
};
use crate::backend::{CallContext, Released, Renewal};

const SECOND: Duration = Duration::from_secs(1);

fn reader(number: u128) -> Request {
    let mut reader = request(number);
    reader.mode = Mode::Read;
    reader
}

#[tokio::test(start_paused = true)]
async fn one_write_serves_up_to_63_calls_that_arrive_while_a_round_loses() {
    const LOSSES: u32 = 2;
    for (calls, writes) in [(63, 1), (64, 2)] {
        let sql = Sql::default();
        let store = Arc::new(sql.store(1));
        store
            .acquire(CallContext::NORMAL, &reader(0))
            .await
            .unwrap();
        sql.0.cells.0.lock().unwrap().writes = 0;
        sql.0.losses.store(LOSSES, Relaxed);
        let mut tasks = JoinSet::new();
        for number in 1..=calls {
            let store = Arc::clone(&store);
            tasks.spawn(async move {
                store
                    .acquire(CallContext::NORMAL, &reader(number))
                    .await
                    .unwrap()
            });
            sleep(Duration::from_millis(1)).await;
        }
        let answers = tasks.join_all().await;
        assert!(answers.iter().all(|it| matches!(it, Attempt::Granted(_))));
        assert_eq!(sql.0.cells.0.lock().unwrap().writes, LOSSES + writes);
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_of_a_round_has_its_own_time_limit() {
    let sql = Sql::default();
    let store = sql.store(1);
    let Attempt::Granted(grant) = store
        .acquire(CallContext::NORMAL, &reader(0))
        .await
        .unwrap()
    else {
        panic!("the lock is free")
    };
    let renewal = Renewal::new(name(), owner(0), Mode::Read, grant.token, Ttl::DEFAULT);
    sql.0.losses.store(u32::MAX, Relaxed);
    let began = Instant::now();
    let first = async {
        let failure = store
            .acquire(CallContext::NORMAL, &reader(1))
            .await
            .unwrap_err();
        assert_eq!(
            (failure.sent(), began.elapsed().as_secs()),
            (Sent::Maybe, 10)
        );
        sleep(3 * SECOND).await;
        sql.0.losses.store(0, Relaxed);
    };
    let renews = async {
        sleep(SECOND).await;
        let failure = store
            .renew(CallContext::NORMAL, &[renewal])
            .await
            .answers
            .remove(0)
            .unwrap_err();
        assert_eq!(
            (failure.sent(), began.elapsed().as_secs()),
            (Sent::Maybe, 3)
        );
    };
    let late = async {
        sleep(9 * SECOND).await;
        store
            .acquire(CallContext::NORMAL, &reader(2))
            .await
            .unwrap()
    };
    let ((), (), answer) = tokio::join!(first, renews, late);
    assert!(matches!(answer, Attempt::Granted(_)), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn b05_a_withdrawal_that_joins_a_retry_stops_the_copy_of_the_lost_write() {
    let sql = Sql::default();
    let store = sql.store(1);
    store
        .acquire(CallContext::NORMAL, &request(1))
        .await
        .unwrap();
    let mut waits = request(2);
    waits.wait = Some(Wait::new(0, None, 9 * SECOND));
    sql.0.copies.store(2, Relaxed);
    // It ends during the second write, which is the last before a pause.
    timeout(
        ROUND_TRIP * 5 / 2,
        store.acquire(CallContext::NORMAL, &waits),
    )
    .await
    .unwrap_err();
    store
        .release(CallContext::NORMAL, &name(), &waits.owner, None)
        .await
        .unwrap();
    let copy = sql.0.cells.0.lock().unwrap().kept.remove(0);
    assert_eq!(sql.0.cells.0.lock().unwrap().make(copy), Written::Changed);
    assert!(
        store
            .inspect(CallContext::NORMAL, &name())
            .await
            .unwrap()
            .waiters
            .is_empty()
    );
}

/// Queues a call that nobody cancels, and returns the task that it needs.
fn push(names: &Names<u64>, command: Command, is_multi: bool) -> Option<Worker> {
    let ((reply, answer), (begun, _), (_, over)) =
        (oneshot::channel(), oneshot::channel(), oneshot::channel());
    std::mem::forget(answer);
    let caller = match is_multi {
        true => Caller::Multi(Pause { begun, over }),
        false => Caller::Single(reply),
    };
    let (needed, now) = (Cell::new(None), leasehold_core::Instant::ORIGIN);
    names.push([(name(), command, caller)], now, |_, it| {
        needed.set(Some(it))
    });
    needed.take()
}

/// Starts a round with one acquire, and resumes it after these `calls` have arrived. Returns how
/// many commands it has then.
fn resume_after(names: &Names<u64>, calls: Vec<(Command, bool)>) -> usize {
    let now = leasehold_core::Instant::ORIGIN;
    push(names, Command::Acquire(reader(1)), false);
    let Some(Job::Round(mut round, mut callers)) = names.next_job(&name(), now) else {
        panic!("the acquire is pending")
    };
    for (command, is_multi) in calls {
        push(names, command, is_multi);
    }
    names.postpone_repeats(&name(), leasehold_core::Instant::MAX);
    names.resume(&name(), &mut round, &mut callers, now);
    round.commands.len()
}

#[test]
fn a_retry_takes_in_no_call_behind_a_multi_lock() {
    let names = Names::default();
    let call = |number| (Command::Acquire(reader(number)), number == 3);
    assert_eq!(resume_after(&names, [2, 3, 4].map(call).into()), 2);
    let next = names.next_job(&name(), leasehold_core::Instant::ORIGIN);
    assert!(matches!(next, Some(Job::Pause(_))));
}

#[test]
fn a_repeat_passes_a_round_that_has_taken_in_its_renewal() {
    let (names, token) = (Names::default(), crate::FencingToken::MAX);
    let renew = Command::Renew(Renewal::new(
        name(),
        owner(0),
        Mode::Read,
        token,
        Ttl::DEFAULT,
    ));
    assert_eq!(resume_after(&names, vec![(renew.clone(), false)]), 2);
    assert!(matches!(push(&names, renew, false), Some(Worker::Repeats)));
}

#[tokio::test(start_paused = true)]
async fn a_repeat_sends_nothing_beside_a_round_that_gets_replies() {
    let mut requests = Vec::new();
    for repeats in [0, 3] {
        let sql = Sql::default();
        let store = Arc::new(sql.store(1));
        for number in 0..2 {
            store
                .acquire(CallContext::NORMAL, &reader(number))
                .await
                .unwrap();
        }
        sql.take_requests();
        sql.0.losses.store(40, Relaxed);
        let mut releases = JoinSet::new();
        let began = Instant::now();
        for _ in 0..=repeats {
            let store = Arc::clone(&store);
            releases.spawn(async move {
                store
                    .release(CallContext::NORMAL, &name(), &owner(0), None)
                    .await
            });
            sleep(SECOND / 2).await;
        }
        tokio::time::sleep_until(began + 2 * SECOND).await;
        requests.push(sql.take_requests());
        let answers = releases.join_all().await.into_iter().map(Result::unwrap);
        assert_eq!(answers.filter(|it| *it == Released::Released).count(), 1);
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_passes_a_retry_that_gets_no_reply() {
    let sql = Sql::default();
    let (store, name, holder) = (sql.store(1), name(), owner(0));
    for number in 0..2 {
        store
            .acquire(CallContext::NORMAL, &reader(number))
            .await
            .unwrap();
    }
    sql.0.losses.store(u32::MAX, Relaxed);
    let repeat = async {
        sleep(SECOND / 2).await;
        sql.0.is_silent.store(true, Relaxed);
        sleep(SECOND / 2).await;
        sql.0.is_silent.store(false, Relaxed);
        sql.0.losses.store(0, Relaxed);
        timeout(
            SECOND,
            store.release(CallContext::NORMAL, &name, &holder, None),
        )
        .await
    };
    tokio::select! { biased;
        _ = store.release(CallContext::NORMAL, &name, &holder, None) => panic!("its request was lost"),
        repeat = repeat => assert_eq!(repeat.unwrap().unwrap(), Released::Released),
    }
}
