//! Queues that are longer than the part which a call reads.

use super::{
    super::{Dropped, loaded::Caller},
    *,
};
use crate::backend::CallContext;

const WAITERS: usize = 200;

async fn fill(peer: &Peer, mode: Mode) -> Vec<Request> {
    let mut waiters = Vec::new();
    for _ in 0..WAITERS {
        let mut request = peer.request("a");
        (request.mode, request.wait) = (mode, Some(Wait::new(0, None, AN_HOUR)));
        peer.file
            .acquire(CallContext::NORMAL, &request)
            .await
            .unwrap();
        waiters.push(request);
    }
    waiters
}

async fn assert_queue(peer: &Peer, expected: &[Request]) {
    let status = peer.status("a").await;
    let found = Vec::from_iter(status.waiters.iter().map(|it| it.value.as_str()));
    assert_eq!(
        found,
        Vec::from_iter(expected.iter().map(|it| it.owner.as_str()))
    );
}

#[tokio::test]
async fn a_call_does_not_read_the_middle_of_a_long_queue() {
    let home = Home::new();
    let peer = home.open().await;
    let (holder, _) = peer.take("a").await;
    let waiters = fill(&peer, Mode::Exclusive).await;
    let unreadable = "UPDATE waiters SET ttl_ms = -1 WHERE owner = ?";
    let database = rusqlite::Connection::open(home.path()).unwrap();
    let changed = database.execute(unreadable, [waiters[WAITERS / 2].owner.as_str()]);
    assert_eq!(changed.unwrap(), 1);
    assert_eq!(peer.queue("a").await.1.place as usize, WAITERS);
    assert_eq!(peer.release(&holder).await, Released::Released);
}

#[tokio::test]
async fn a_waiter_far_from_the_head_keeps_its_place_and_can_leave() {
    let home = Home::new();
    let peer = home.open().await;
    peer.take("a").await;
    let mut waiters = fill(&peer, Mode::Exclusive).await;
    let mut ticket = None;
    for _ in 0..2 {
        waiters[150].wait = Some(Wait::new(1, ticket, AN_HOUR));
        let Attempt::Queued(queued) = peer
            .file
            .acquire(CallContext::NORMAL, &waiters[150])
            .await
            .unwrap()
        else {
            panic!("it waits");
        };
        assert!(ticket.is_some() || queued.place == 150, "{queued:?}");
        ticket = Some(queued.ticket);
        assert_queue(&peer, &waiters).await;
    }
    peer.release(&waiters.remove(150)).await;
    assert_queue(&peer, &waiters).await;
}

#[tokio::test]
async fn a_batch_serves_a_long_queue_in_order() {
    let home = Home::new();
    let peer = home.open().await;
    let (holder, _) = peer.take("a").await;
    let mut waiters = fill(&peer, Mode::Exclusive).await;
    let (leaver, last) = (waiters.remove(100), peer.queue("a").await.0);
    let calls = [&leaver, &last, &holder].into_iter().chain(&waiters[..150]);
    let calls = Vec::from_iter(calls.map(|it| it.owner.clone()));
    let key = peer.file.key(&holder.name);
    let answers = peer.file.call(1, Dropped::GoesOn, move |batch| {
        let release = |owner| {
            let caller = Some(Caller {
                owner,
                ticket: None,
            });
            batch.change_for(&key, caller, |entry, turn| entry.release(owner, None, turn))
        };
        calls.iter().map(release).collect::<Result<Vec<_>, _>>()
    });
    assert_eq!(answers.await.unwrap()[2..], [Released::Released; 151]);
    assert_queue(&peer, &waiters[151..]).await;
}

#[tokio::test]
async fn a_release_that_admits_many_readers_tells_the_next_to_ask_again() {
    let home = Home::new();
    let mut peer = home.open().await;
    let (holder, _) = peer.take("a").await;
    let waiters = fill(&peer, Mode::Read).await;
    peer.release(&holder).await;
    let admitted = peer.status("a").await.holders.len();
    assert_queue(&peer, &waiters[admitted..]).await;
    let next = &waiters[admitted].owner;
    while !matches!(peer.event().await, Event::Again { owner, .. } if owner == *next) {}
}
