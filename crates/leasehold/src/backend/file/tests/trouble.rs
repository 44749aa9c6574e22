//! Stopped processes, removed files, other programs in the way.

use std::{
    fs,
    pin::pin,
    task::{Context, Poll, Waker},
};

use rusqlite::Connection;

use super::*;
use crate::error::ErrorKind;

#[tokio::test]
async fn a_process_stopped_inside_the_gate_is_named_and_what_waited_never_happens() {
    let home = Home::new();
    let limit = Duration::from_millis(300);
    let a = Peer::open(home.config().with_limit(limit)).await;
    let gate_path = home.0.path().join("locks.db.gate");
    let gate = fs::File::options()
        .read(true)
        .write(true)
        .open(&gate_path)
        .unwrap();
    gate.lock().unwrap();
    fs::write(&gate_path, "      4321\n").unwrap();

    let request = a.request("x");
    let failure = a
        .file
        .acquire(CallContext::NORMAL, &request)
        .await
        .unwrap_err();
    assert_eq!(failure.kind(), ErrorKind::Unavailable);
    assert_eq!(failure.sent(), Sent::No);
    assert!(failure.message().contains("locks.db.gate"), "{failure}");
    assert!(failure.message().contains("4321"), "{failure}");
    let failure = File::open(home.config().with_connect_limit(limit))
        .await
        .unwrap_err();
    assert!(failure.message().contains("4321"), "{failure}");
    assert!(a.file.ping(CallContext::NORMAL).await.is_err());
    // Looking needs no gate.
    assert!(a.status("x").await.is_free());

    gate.unlock().unwrap();
    timeout(LONG, async {
        while a.file.ping(CallContext::NORMAL).await.is_err() {}
    })
    .await
    .unwrap();
    assert!(a.status("x").await.is_free());
    let _ = a.take("x").await;
}

#[tokio::test]
async fn another_program_that_writes_for_long_is_waited_for() {
    let home = Home::new();
    let a = home.open().await;
    let other = Connection::open(home.path()).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let request = a.request("x");
    let mut asked = pin!(async {
        tokio::join!(
            a.file.acquire(CallContext::NORMAL, &request),
            File::open(home.config())
        )
    });
    let a_while = Duration::from_millis(1500);
    assert!(timeout(a_while, &mut asked).await.is_err());
    other.execute_batch("ROLLBACK").unwrap();
    let (attempt, opened) = asked.await;
    std::assert_matches!(attempt.unwrap(), Attempt::Granted(_));
    opened.unwrap();
}

#[tokio::test]
async fn another_program_that_writes_for_too_long_is_named() {
    let home = Home::new();
    let limit = Duration::from_secs(2);
    let a = Peer::open(home.config().with_limit(limit)).await;
    let other = Connection::open(home.path()).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let request = a.request("x");
    let acquired = a.file.acquire(CallContext::NORMAL, &request).await;
    let opened = File::open(home.config().with_connect_limit(limit)).await;
    for failure in [acquired.unwrap_err(), opened.unwrap_err()] {
        assert_eq!(failure.kind(), ErrorKind::Unavailable);
        assert_eq!(failure.sent(), Sent::No);
        assert!(failure.message().contains("another program"), "{failure}");
    }
    other.execute_batch("ROLLBACK").unwrap();
    let _ = a.take("x").await;
}

#[tokio::test]
async fn a_removed_session_file_ends_the_session_and_says_so() {
    let home = Home::new();
    let (mut a, b) = (home.open().await, home.open().await);
    let (request, grant) = a.take("x").await;
    let sessions = home.0.path().join("locks.db.d");
    fs::remove_dir_all(&sessions).unwrap();
    let renewed = a
        .file
        .renew(CallContext::NORMAL, &[renewal(&request, grant)])
        .await
        .answers;
    assert!(matches!(renewed[..], [Ok(Renewed::Missing)]), "{renewed:?}");
    assert_eq!(a.event().await, Event::SessionLost);
    let failure = a
        .file
        .acquire(CallContext::NORMAL, &a.request("y"))
        .await
        .unwrap_err();
    assert!(failure.message().contains("session"), "{failure}");
    assert!(b.status("x").await.is_free());
    drop((a, b));
    let _ = home.open().await.take("x").await;
}

#[tokio::test]
async fn a_removed_database_stops_those_who_had_it_open() {
    let home = Home::new();
    let mut a = home.open().await;
    let (request, _) = a.take("x").await;
    for ending in ["", "-wal", "-shm"] {
        fs::remove_file(home.0.path().join(format!("locks.db{ending}"))).unwrap();
    }
    let b = open_after_loss(&home, &mut a).await;
    let _ = b.take("x").await;
    let failure = a
        .file
        .acquire(CallContext::NORMAL, &request)
        .await
        .unwrap_err();
    assert!(
        failure.message().contains("removed or replaced"),
        "{failure}"
    );
    let failure = a
        .file
        .inspect(CallContext::NORMAL, &request.name)
        .await
        .unwrap_err();
    assert!(!failure.is_transient(), "{failure}");
}

#[tokio::test]
async fn a_holder_is_told_before_a_replaced_database_can_be_opened() {
    let (home, backup) = (Home::new(), Home::new());
    let mut a = home.open().await;
    let (request, grant) = a.take("x").await;
    drop(backup.open().await);
    for name in ["locks.db", "locks.db-wal", "locks.db-shm"] {
        fs::rename(backup.0.path().join(name), home.0.path().join(name)).unwrap();
    }
    let config = home.config().with_connect_limit(Duration::from_secs(1));
    assert!(
        File::open(config).await.is_err(),
        "the event is still unread"
    );
    let _b = open_after_loss(&home, &mut a).await;
    let renewed = a
        .file
        .renew(CallContext::NORMAL, &[renewal(&request, grant)])
        .await
        .answers;
    assert!(matches!(renewed[..], [Ok(Renewed::Missing)]), "{renewed:?}");
}

#[tokio::test]
async fn a_missing_log_is_named_with_the_process_that_still_uses_it() {
    for name in ["locks.db-wal", "locks.db-shm"] {
        let home = Home::new();
        let mut a = home.open().await;
        let _ = a.take("x").await;
        fs::remove_file(home.0.path().join(name)).unwrap();
        let config = home.config().with_connect_limit(Duration::from_secs(2));
        let failure = File::open(config).await.unwrap_err();
        let process = format!("process {}", std::process::id());
        assert!(failure.is_transient(), "{failure}");
        assert!(failure.message().contains(name), "{failure}");
        assert!(failure.message().contains(&process), "{failure}");
        assert_eq!(a.event().await, Event::SessionLost);
    }
}

#[tokio::test]
async fn a_panic_on_the_writer_thread_fails_only_its_callers() {
    let home = Home::new();
    let a = home.open().await;
    // The first call always runs on the thread.
    let call = a
        .file
        .call::<()>(1, super::super::Dropped::GivesUp, |_| panic!("on purpose"));
    let failure = call.await.unwrap_err();
    assert!(!failure.is_transient(), "{failure}");
    for _ in 0..200 {
        a.file.ping(CallContext::NORMAL).await.unwrap();
    }
}

#[test]
fn a_lost_race_for_the_wal_index_is_transient() {
    let code = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_PROTOCOL);
    let error = rusqlite::Error::SqliteFailure(code, None);
    let failure = super::super::failure::sql("locks.db".as_ref(), error);
    assert!(failure.is_transient(), "{failure}");
}

#[tokio::test]
async fn a_broken_row_fails_its_name_alone() {
    let home = Home::new();
    let a = home.open().await;
    let _ = a.take("x").await;
    let other = Connection::open(home.path()).unwrap();
    other
        .execute_batch("UPDATE holders SET owner = 'nonsense'")
        .unwrap();
    let failure = a
        .file
        .acquire(CallContext::NORMAL, &a.request("x"))
        .await
        .unwrap_err();
    assert_eq!(failure.kind(), ErrorKind::Protocol);
    let _ = a.take("y").await;
}

#[tokio::test]
async fn an_opening_that_nobody_waits_for_leaves_nothing() {
    let home = Home::new();
    drop(home.open().await);
    let gate = fs::File::open(home.0.path().join("locks.db.gate")).unwrap();
    gate.lock().unwrap();
    let opening = File::open(home.config());
    assert!(timeout(Duration::from_millis(50), opening).await.is_err());
    gate.unlock().unwrap();
    let again = home.open().await;
    let sessions = home.0.path().join("locks.db.d");
    let settled = async {
        while fs::read_dir(&sessions).unwrap().count() != 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, settled).await.unwrap();
    drop(again);
}

#[tokio::test]
async fn the_log_is_made_short_again_and_again() {
    let home = Home::new();
    let a = home.open().await;
    let log = home.0.path().join("locks.db-wal");
    for _ in 0..3000 {
        let (request, _) = a.take("x").await;
        a.release(&request).await;
    }
    let length = fs::metadata(log).unwrap().len();
    assert!(length < schema::LOG_ROOM, "{length}");
}

/// Who wakes a thread for each call takes five times as long.
#[tokio::test]
async fn a_call_that_nothing_stands_in_the_way_of_needs_no_other_thread() {
    let home = Home::new();
    let a = home.open().await;
    let mut context = Context::from_waker(Waker::noop());
    // The first turn is the thread's, which may still be at it a little later.
    let _ = a.take("first").await;
    let mut is_done_at_once = || {
        let request = a.request("x");
        let attempt = pin!(a.file.acquire(CallContext::NORMAL, &request)).poll(&mut context);
        matches!(attempt, Poll::Ready(Ok(Attempt::Granted(_))))
    };
    let at_once = async {
        while !is_done_at_once() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(LONG, at_once).await.unwrap();
}

/// Opens the store while `old` reads that its session is lost.
async fn open_after_loss(home: &Home, old: &mut Peer) -> Peer {
    assert_eq!(old.event().await, Event::SessionLost);
    let mut opening = pin!(home.open());
    loop {
        tokio::select! { biased;
            new = &mut opening => return new,
            event = old.event() => assert_eq!(event, Event::SessionLost),
        }
    }
}

#[test]
fn an_empty_session_record_does_not_hide_a_replaced_database() {
    use super::super::{integrity::admit, place::Place};

    let home = Home::new();
    let place = Place::find(&home.config()).unwrap();
    fs::create_dir_all(&place.sessions).unwrap();
    for ending in ["", "-wal", "-shm"] {
        fs::write(place.beside(ending), "").unwrap();
    }
    let paths = ["a.lock", "b.lock"].map(|name| place.sessions.join(name));
    let files = paths.each_ref().map(|it| fs::File::create(it).unwrap());
    for file in &files {
        file.lock().unwrap();
    }
    // Either may be listed first.
    for path in paths {
        fs::write(&path, "7 0 0 0").unwrap();
        assert!(admit(&place).is_err());
        fs::write(&path, "").unwrap();
    }
    admit(&place).unwrap();
}
