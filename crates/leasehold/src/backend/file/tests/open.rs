//! What is opened, and what is refused without being changed.

use std::{
    fs,
    os::unix::fs::{MetadataExt, symlink},
    path::Path,
};

use rusqlite::Connection;

use super::*;
use crate::{clock::Clock, error::ErrorKind};

async fn refusal(config: Config) -> Failure {
    let failure = File::open(config).await.unwrap_err();
    assert_eq!(failure.sent(), Sent::No);
    assert!(failure.hint().is_some(), "{failure}");
    assert!(!failure.message().contains('\n'), "{failure}");
    failure
}

#[tokio::test]
async fn foreign_files_are_refused_and_not_changed() {
    let home = Home::new();
    let path = home.path();
    let other = Connection::open(home.0.path().join("other.db")).unwrap();
    other
        .execute_batch("CREATE TABLE t (x); INSERT INTO t VALUES (1)")
        .unwrap();
    drop(other);
    let database = fs::read(home.0.path().join("other.db")).unwrap();
    for content in [b"just some text\n".to_vec(), vec![0; 8192], database] {
        fs::write(&path, &content).unwrap();
        let failure = refusal(home.config()).await;
        assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
        assert!(failure.message().contains("locks.db"), "{failure}");
        assert_eq!(fs::read(&path).unwrap(), content);
        assert!(!home.0.path().join("locks.db-wal").exists());
    }
}

#[tokio::test]
async fn a_newer_store_is_refused() {
    let home = Home::new();
    drop(home.open().await);
    let connection = Connection::open(home.path()).unwrap();
    connection.pragma_update(None, "user_version", 99).unwrap();
    connection
        .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))
        .unwrap();
    drop(connection);
    let failure = refusal(home.config()).await;
    assert!(failure.message().contains("newer"), "{failure}");
    assert!(failure.hint().unwrap().contains("update"), "{failure}");
}

#[tokio::test]
async fn a_damaged_store_is_refused() {
    let home = Home::new();
    drop(home.open().await);
    let connection = Connection::open(home.path()).unwrap();
    connection
        .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))
        .unwrap();
    drop(connection);
    let whole = fs::read(home.path()).unwrap();
    let mut holed = whole.clone();
    holed[100..4096].fill(0xA5);
    for content in [
        &whole[..whole.len() / 2 / 4096 * 4096],
        &whole[..700],
        &holed,
    ] {
        fs::write(home.path(), content).unwrap();
        let failure = refusal(home.config()).await;
        assert!(!failure.is_transient(), "{failure}");
        assert!(failure.message().contains("locks.db"), "{failure}");
        assert_eq!(fs::read(home.path()).unwrap(), content);
    }
}

#[tokio::test]
async fn what_is_no_file_is_refused() {
    let home = Home::new();
    fs::create_dir(home.path()).unwrap();
    assert_eq!(refusal(home.config()).await.kind(), ErrorKind::Invalid);
    let missing = Config::new(home.0.path().join("missing/locks.db"));
    let failure = refusal(missing).await;
    assert!(failure.hint().unwrap().contains("mkdir"), "{failure}");
    // Linux has procfs there, and macOS devfs.
    let proc = refusal(Config::new("/dev/fd/locks.db")).await;
    assert!(proc.message().contains("file system"), "{proc}");
}

#[tokio::test]
async fn an_empty_file_and_what_a_crash_left_become_a_store() {
    let home = Home::new();
    fs::write(home.path(), "").unwrap();
    fs::write(home.0.path().join("locks.db.new"), "half a database").unwrap();
    let _ = home.open().await.take("x").await;
    assert!(!home.0.path().join("locks.db.new").exists());
}

#[tokio::test]
async fn links_to_one_file_are_one_store() {
    let home = Home::new();
    let a = home.open().await;
    let (request, _) = a.take("x").await;
    let link = home.0.path().join("link.db");
    symlink(home.path(), &link).unwrap();
    let b = Peer::open(Config::new(link)).await;
    assert_eq!(b.status("x").await.holders[0].value, request.owner.as_str());
}

#[tokio::test]
async fn a_gate_that_is_a_link_is_not_followed() {
    let home = Home::new();
    let victim = home.0.path().join("victim");
    fs::write(&victim, "precious").unwrap();
    symlink(&victim, home.0.path().join("locks.db.gate")).unwrap();
    let failure = refusal(home.config()).await;
    assert_eq!(failure.kind(), ErrorKind::Invalid, "{failure}");
    assert!(failure.message().contains("locks.db.gate"), "{failure}");
    assert_eq!(fs::read(&victim).unwrap(), b"precious");
}

#[tokio::test]
async fn a_prefix_that_a_notification_could_not_carry_is_refused() {
    let home = Home::new();
    for prefix in ["a\nb".to_owned(), "x".repeat(513)] {
        let failure = refusal(home.config().with_prefix(prefix)).await;
        assert_eq!(failure.kind(), ErrorKind::Invalid);
    }
}

#[tokio::test]
async fn a_long_path_carries_notifications_too() {
    let home = Home::new();
    let deep = home.0.path().join("d".repeat(120)).join("e".repeat(120));
    fs::create_dir_all(&deep).unwrap();
    let config = Config::new(deep.join("locks.db"));
    let (a, mut b) = (Peer::open(config.clone()).await, Peer::open(config).await);
    let (held, _) = a.take("x").await;
    let (waiting, _) = b.queue("x").await;
    a.release(&held).await;
    std::assert_matches!(b.event().await, Event::Granted { owner, .. } if owner == waiting.owner);
}

#[tokio::test]
async fn the_state_directory_is_made_for_its_user_alone() {
    let home = Home::new();
    let mut config = Config::new(home.0.path().join("state/leasehold/locks.db"));
    config.own_directory = true;
    drop(Peer::open(config).await);
    let directory = home.0.path().join("state/leasehold");
    assert_eq!(fs::metadata(directory).unwrap().mode() & 0o777, 0o700);
}

/// The store as another run of the machine has it, or a container with a boot id of its own: the
/// virtual clock begins anew with each.
fn booted(home: &Home, id: &str, clock: &Clock) -> Config {
    let mut config = home.config().with_clock(clock.clone());
    config.boot = Some(id.into());
    config
}

#[tokio::test]
async fn a_restart_of_the_machine_frees_every_lease_and_tokens_go_on() {
    let home = Home::new();
    let clock = Clock::virtual_time();
    clock.leap(AN_HOUR);
    let a = Peer::open(booted(&home, "one", &clock)).await;
    let (request, before) = a.take("x").await;
    a.file
        .detach(CallContext::NORMAL, &renewal(&request, before))
        .await
        .unwrap();
    let failure = refusal(booted(&home, "two", &clock)).await;
    assert!(failure.message().contains("boot id"), "{failure}");
    assert_eq!(a.status("x").await.holders.len(), 1);
    drop(a);

    let b = Peer::open(booted(&home, "two", &Clock::virtual_time())).await;
    assert!(b.status("x").await.is_free());
    let (_, after) = b.take("x").await;
    assert!(after.token.get() > before.token.get() + (1 << 32) - 1);
}

#[tokio::test]
async fn a_minimum_hold_survives_a_restart_by_the_wall_clock() {
    // The new run's uptime, the hours from one boot to the next by the wall clock, and what is left
    // of a hold of ten hours that began one hour after the first boot.
    for (uptime, between, left) in [(0, 3, 8), (2, 3, 6), (0, 12, 0), (2, 12, 0), (0, -999, 10)] {
        let home = Home::new();
        let clock = Clock::virtual_time();
        clock.leap(AN_HOUR);
        let a = Peer::open(booted(&home, "one", &clock)).await;
        for name in ["running", "released"] {
            let mut request = Request::new(
                Name::new(name).unwrap(),
                a.owner(),
                Mode::Exclusive,
                Ttl::DEFAULT,
            );
            request.min_hold = Some(AN_HOUR * 10);
            a.file.acquire(CallContext::NORMAL, &request).await.unwrap();
            if name == "released" {
                let release = a.file.release(
                    CallContext::NORMAL,
                    &request.name,
                    &request.owner,
                    request.min_hold,
                );
                release.await.unwrap();
            }
        }
        drop(a);
        let sql = "UPDATE meta SET booted_utc_ms = booted_utc_ms - ? * 3600000";
        let database = Connection::open(home.path()).unwrap();
        database.execute(sql, [between]).unwrap();

        let clock = Clock::virtual_time();
        clock.leap(AN_HOUR * uptime);
        let b = Peer::open(booted(&home, "two", &clock)).await;
        for name in ["running", "released"] {
            let holder = b.status(name).await.holders.pop();
            let seconds = holder.map_or(0, |it| it.remaining.unwrap().as_secs());
            assert!(
                seconds.abs_diff(left * 3600) < 60,
                "{uptime} {between}: {seconds}"
            );
        }
    }
}

/// Without a hardware clock, each boot begins at the same time of day.
#[tokio::test]
async fn a_minimum_hold_runs_down_over_restarts_although_the_wall_clock_is_behind() {
    let home = Home::new();
    // For how many hours each run of the machine writes to the store, and what is left at its start.
    for (boot, (hours, left)) in [(4, 0), (0, 6), (3, 6), (0, 3)].into_iter().enumerate() {
        let clock = Clock::virtual_time();
        let peer = Peer::open(booted(&home, &boot.to_string(), &clock)).await;
        let holder = peer.status("job").await.holders.pop();
        let seconds = holder.map_or(0, |it| it.remaining.unwrap().as_secs());
        assert!(seconds.abs_diff(left * 3600) < 600, "{boot}: {seconds}");
        if boot == 0 {
            let name = Name::new("job").unwrap();
            let mut request = Request::new(name, peer.owner(), Mode::Exclusive, Ttl::DEFAULT);
            request.min_hold = Some(AN_HOUR * 10);
            peer.file
                .acquire(CallContext::NORMAL, &request)
                .await
                .unwrap();
        }
        if hours > 0 {
            clock.leap(AN_HOUR * hours);
            peer.take("other").await;
        }
        drop(peer);
        let sql = "UPDATE meta SET booted_utc_ms = booted_utc_ms + 60000";
        let database = Connection::open(home.path()).unwrap();
        database.execute(sql, []).unwrap();
    }
}

/// The first to come may go again before it has put the store in order.
#[tokio::test]
async fn a_restart_is_noticed_by_the_second_to_come_too() {
    let home = Home::new();
    let clock = Clock::virtual_time();
    clock.leap(AN_HOUR);
    let a = Peer::open(booted(&home, "one", &clock)).await;
    let (request, grant) = a.take("x").await;
    a.file
        .detach(CallContext::NORMAL, &renewal(&request, grant))
        .await
        .unwrap();
    drop(a);

    let other = Connection::open(home.path()).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let clock = Clock::virtual_time();
    let limit = Duration::from_millis(100);
    let first = booted(&home, "two", &clock).with_connect_limit(limit);
    assert!(File::open(first).await.is_err());
    other.execute_batch("ROLLBACK").unwrap();
    clock.leap(Duration::from_secs(1));
    let b = Peer::open(booted(&home, "two", &clock)).await;
    assert!(b.status("x").await.is_free());
}

/// A process that was shown another boot id would take a detached lease for one of before.
#[tokio::test]
async fn another_boot_id_alone_ends_no_lease() {
    let home = Home::new();
    let clock = Clock::virtual_time();
    let a = Peer::open(booted(&home, "one", &clock)).await;
    let (request, grant) = a.take("x").await;
    a.file
        .detach(CallContext::NORMAL, &renewal(&request, grant))
        .await
        .unwrap();
    drop(a);

    let failure = refusal(booted(&home, "two", &clock)).await;
    assert!(failure.message().contains("another 3600s"), "{failure}");
    assert!(failure.hint().unwrap().contains("boot_id"), "{failure}");
    // Nobody is shut out for longer than the lease lasts, should it have been a restart after all.
    clock.leap(AN_HOUR);
    let b = Peer::open(booted(&home, "two", &clock)).await;
    let _ = b.take("x").await;
}

/// The wall clock may have been set: what it shows ends no lease either.
#[tokio::test]
async fn a_stepped_wall_clock_and_another_boot_id_end_no_lease() {
    let home = Home::new();
    let clock = Clock::virtual_time();
    let a = Peer::open(booted(&home, "one", &clock)).await;
    let (request, grant) = a.take("x").await;
    a.file
        .detach(CallContext::NORMAL, &renewal(&request, grant))
        .await
        .unwrap();
    let _bound = a.take("y").await;
    drop(a);
    Connection::open(home.path())
        .unwrap()
        .execute_batch("UPDATE meta SET booted_utc_ms = booted_utc_ms + 3600000")
        .unwrap();

    let b = Peer::open(booted(&home, "two", &clock)).await;
    assert_eq!(b.status("x").await.holders[0].token, Some(grant.token));
    let _ = b.take("y").await;
}

#[tokio::test]
async fn any_sqlite_client_can_read_it() {
    let home = Home::new();
    let a = home.open().await;
    let (request, grant) = a.take("orders/42").await;
    let _waiting = a.queue("orders/42").await;
    let reader = Connection::open(home.path()).unwrap();
    let (name, owner, token): (String, String, u32) = reader
        .query_row(
            "SELECT name, owner, fencing_token / 1000000 FROM locks WHERE expires > granted",
            [],
            |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)),
        )
        .unwrap();
    assert_eq!(name, "orders/42");
    assert_eq!(owner, request.owner.as_str());
    assert_eq!(u64::from(token), grant.token.get() / 1_000_000);
    let place: u32 = reader
        .query_row("SELECT place FROM queue", [], |row| row.get(0))
        .unwrap();
    assert_eq!(place, 1);
}

#[tokio::test]
async fn leftovers_of_the_dead_are_swept_at_the_next_opening() {
    let home = Home::new();
    let a = home.open().await;
    for number in 0..20 {
        let _ = a.take(&format!("n{number}")).await;
    }
    let copy = a.attachment.session().unwrap();
    drop(a);
    drop(copy);
    let sessions = home.0.path().join("locks.db.d");
    assert_eq!(fs::read_dir(&sessions).unwrap().count(), 1);
    drop(home.open().await);
    assert_eq!(fs::read_dir(&sessions).unwrap().count(), 0);
    let rows = rows(&home.path());
    assert_eq!(rows, 0);
}

fn rows(path: &Path) -> u32 {
    let reader = Connection::open(path).unwrap();
    reader
        .query_row("SELECT count(*) FROM holders", [], |row| row.get(0))
        .unwrap()
}
