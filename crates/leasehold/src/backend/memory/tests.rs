#![allow(clippy::unwrap_used)]

use leasehold_core::{FencingToken, Label, Mode, Ttl, Wait};

use super::*;
use crate::{
    backend::{ClientId, Event, Sent},
    error::ErrorKind,
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn client(number: u64) -> ClientId {
    ClientId::new(number)
}

fn owner(number: u64) -> Owner {
    let client = client(number % 10);
    Owner::new(number.into(), &client, "host", 1, &Label::default())
}

fn attempt(text: &str, number: u64) -> Request {
    Request::new(name(text), owner(number), Mode::Exclusive, Ttl::DEFAULT)
}

fn waiting(text: &str, number: u64, seq: u32) -> Request {
    let mut request = attempt(text, number);
    request.wait = Some(Wait::new(seq, None, Duration::from_secs(3)));
    request
}

async fn take(memory: &Memory, text: &str, number: u64) -> FencingToken {
    match memory
        .acquire(CallContext::NORMAL, &attempt(text, number))
        .await
        .unwrap()
    {
        Attempt::Granted(grant) => grant.token,
        other => panic!("{other:?}"),
    }
}

async fn release(memory: &Memory, text: &str, number: u64) -> Released {
    let (name, owner) = (name(text), owner(number));
    memory
        .release(CallContext::NORMAL, &name, &owner, None)
        .await
        .unwrap()
}

#[tokio::test]
async fn tokens_rise_across_the_stores_of_a_process() {
    let stores = [
        Memory::new(),
        Memory::new(),
        Memory::with_clock(Clock::system()),
    ];
    let mut last = take(&stores[0], "first", 1).await;
    for (number, index) in [1, 0, 2, 0, 1].into_iter().enumerate() {
        let token = take(&stores[index], &number.to_string(), 1).await;
        assert!(token > last, "store {index}");
        last = token;
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_on_its_own_clock_repeats_its_tokens() {
    let first = take(&Memory::with_clock(Clock::virtual_time()), "a", 1).await;
    take(&Memory::new(), "a", 1).await;
    let again = take(&Memory::with_clock(Clock::virtual_time()), "a", 1).await;
    assert_eq!(first, again);
}

#[tokio::test]
async fn a_release_hands_on_by_an_event_and_leaves_nothing() {
    let memory = Memory::new();
    let mut events = memory.attach(ClientHandle::new(client(2))).events;
    let first = take(&memory, "a", 1).await;
    let answer = memory
        .acquire(CallContext::NORMAL, &waiting("a", 2, 0))
        .await
        .unwrap();
    std::assert_matches!(answer, Attempt::Queued(_));
    memory
        .acquire(CallContext::NORMAL, &waiting("a", 2, 1))
        .await
        .unwrap();
    assert_eq!(release(&memory, "a", 1).await, Released::Released);
    let event = events.recv().await.unwrap();
    let Event::Granted {
        name: granted,
        owner: to,
        token,
        seq,
    } = event
    else {
        panic!("{event:?}");
    };
    assert_eq!((granted, to, seq), (name("a"), owner(2), 1));
    assert!(token > first);
    assert_eq!(release(&memory, "a", 2).await, Released::Released);
    assert!(
        memory
            .scan(CallContext::NORMAL, "", None)
            .await
            .unwrap()
            .entries
            .is_empty()
    );
    assert!(events.try_recv().is_err());
}

#[tokio::test]
async fn a_client_that_is_gone_is_not_handed_the_lock() {
    let memory = Memory::new();
    take(&memory, "a", 1).await;
    drop(memory.attach(ClientHandle::new(client(2))).events);
    memory
        .acquire(CallContext::NORMAL, &waiting("a", 2, 0))
        .await
        .unwrap();
    release(&memory, "a", 1).await;
    assert!(
        memory
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .unwrap()
            .is_free()
    );
    let answer = memory
        .acquire(CallContext::NORMAL, &attempt("a", 3))
        .await
        .unwrap();
    assert!(matches!(answer, Attempt::Busy(_)), "reserved: {answer:?}");
    memory.advance(Duration::from_secs(3));
    take(&memory, "a", 3).await;
}

#[tokio::test]
async fn leases_run_out_when_time_is_advanced() {
    let memory = Memory::new();
    let first = take(&memory, "a", 1).await;
    memory.advance(Ttl::DEFAULT.get());
    assert!(
        memory
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .unwrap()
            .is_free()
    );
    assert!(
        memory
            .scan(CallContext::NORMAL, "", None)
            .await
            .unwrap()
            .entries
            .is_empty()
    );
    assert!(take(&memory, "a", 2).await > first);
}

#[tokio::test]
async fn a_lost_entry_is_gone_without_a_word() {
    let memory = Memory::new();
    let mut events = memory.attach(ClientHandle::new(client(1))).events;
    let token = take(&memory, "a", 1).await;
    memory.lose("a");
    assert!(events.try_recv().is_err());
    let renewal = Renewal::new(name("a"), owner(1), Mode::Exclusive, token, Ttl::DEFAULT);
    let answers = memory.renew(CallContext::NORMAL, &[renewal]).await.answers;
    assert_eq!(*answers[0].as_ref().unwrap(), Renewed::Missing);
    assert!(take(&memory, "a", 2).await > token, "the counter is kept");
}

#[tokio::test]
async fn revoking_tells_every_holder_and_serves_the_queue() {
    let memory = Memory::new();
    let mut events = [1, 2, 3].map(|it| memory.attach(ClientHandle::new(client(it))).events);
    for number in [1, 2] {
        let mut request = attempt("a", number);
        request.mode = Mode::Read;
        memory.acquire(CallContext::NORMAL, &request).await.unwrap();
    }
    memory
        .acquire(CallContext::NORMAL, &waiting("a", 3, 0))
        .await
        .unwrap();
    memory.revoke("a");
    for number in [1, 2] {
        let events = &mut events[usize::try_from(number).unwrap() - 1];
        let told: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
        let owner = owner(number);
        assert!(told.contains(&Event::Revoked { owner }), "{told:?}");
    }
    let told: Vec<_> = std::iter::from_fn(|| events[2].try_recv().ok()).collect();
    assert!(
        matches!(told.last(), Some(Event::Granted { .. })),
        "{told:?}"
    );
    memory.revoke("nothing");
}

#[tokio::test]
async fn an_unavailable_store_does_nothing_and_says_when_it_is_back() {
    let memory = Memory::new();
    let mut events = memory.attach(ClientHandle::new(client(1))).events;
    let token = take(&memory, "a", 1).await;
    memory.unavailable(true);
    let failure = memory
        .acquire(CallContext::NORMAL, &attempt("b", 1))
        .await
        .unwrap_err();
    assert_eq!(failure.kind(), ErrorKind::Unavailable);
    assert_eq!(failure.sent(), Sent::No);
    let renewal = Renewal::new(name("a"), owner(1), Mode::Exclusive, token, Ttl::DEFAULT);
    let answers = memory
        .renew(CallContext::NORMAL, &[renewal.clone(), renewal])
        .await
        .answers;
    assert!(answers.len() == 2 && answers.iter().all(Result::is_err));
    assert!(
        memory
            .release(CallContext::NORMAL, &name("a"), &owner(1), None)
            .await
            .is_err()
    );
    assert!(memory.ping(CallContext::NORMAL).await.is_err());
    assert!(
        memory
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .is_err()
    );
    assert!(memory.scan(CallContext::NORMAL, "", None).await.is_err());
    memory.unavailable(false);
    assert_eq!(events.try_recv(), Ok(Event::Reconnected));
    assert!(
        !memory
            .inspect(CallContext::NORMAL, &name("a"))
            .await
            .unwrap()
            .is_free()
    );
    assert!(
        memory
            .inspect(CallContext::NORMAL, &name("b"))
            .await
            .unwrap()
            .is_free()
    );
    memory.unavailable(false);
    assert!(events.try_recv().is_err());
}

#[tokio::test]
async fn a_listing_has_every_name_once_and_takes_the_prefix_literally() {
    let memory = Memory::new();
    let names: Vec<_> = (0..600).map(|it| format!("a%_*/{it}")).collect();
    for text in &names {
        take(&memory, text, 1).await;
    }
    take(&memory, "a%_/x", 1).await;
    take(&memory, "axx*/1", 1).await;
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = memory
            .scan(CallContext::NORMAL, "a%_*/", after.as_ref())
            .await
            .unwrap();
        found.extend(page.entries.into_iter().map(|it| it.name));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let mut expected = names;
    expected.sort();
    assert_eq!(found, expected);
    let before = Cursor::new("a".to_owned());
    assert!(
        memory
            .scan(CallContext::NORMAL, "b", Some(&before))
            .await
            .unwrap()
            .entries
            .is_empty()
    );
}

#[tokio::test]
async fn names_that_ended_without_a_release_are_swept() {
    let memory = Memory::new();
    for number in 0..1024 {
        take(&memory, &format!("{number}"), 1).await;
    }
    memory.advance(Ttl::DEFAULT.get());
    take(&memory, "a", 1).await;
    assert_eq!(memory.lock().names(), 1);
}

#[tokio::test]
async fn events_for_one_that_does_not_read_are_dropped() {
    let memory = Memory::new();
    let mut events = memory.attach(ClientHandle::new(client(1))).events;
    for _ in 0..=super::super::EVENT_BUFFER {
        take(&memory, "a", 1).await;
        memory.revoke("a");
    }
    let kept = std::iter::from_fn(|| events.try_recv().ok());
    assert_eq!(kept.count(), super::super::EVENT_BUFFER);
}
