//! Other code in a holder's process that reads the store's files.

#![allow(clippy::unwrap_used)]

use std::{fs, process::Command};

use leasehold_testkit::{platform::require_linux, servers::require};

use crate::common::{connect, cycle};

const READ: &str = "import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
assert len(db.execute('SELECT * FROM locks').fetchall()) == 1
db.close()";

/// Closing a file drops the process's POSIX locks on it, as a second copy of SQLite does. The next
/// reader then believes that it is alone, and deletes the WAL.
#[tokio::test]
async fn reading_the_files_inside_a_holder_is_harmless() {
    require_linux();
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("locks.db");
    let url = format!("file:{}", path.display());
    let (earlier, client) = (connect(&url).await, connect(&url).await);
    let guard = client.lock("a").acquire().await.unwrap();
    drop(earlier);
    let index = || fs::read(home.path().join("locks.db-shm")).unwrap();
    fs::read(&path).unwrap();
    // Bytes 8 to 11 count transactions, from 0 when the index is rebuilt.
    let before = index()[8..12].to_vec();
    let mut python = Command::new(require("python3"));
    assert!(
        python
            .args(["-c", READ])
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    assert!(
        home.path().join("locks.db-wal").exists(),
        "the WAL was deleted"
    );
    assert!(
        before != [0; 4] && index()[8..12] != [0; 4],
        "the index was rebuilt"
    );
    cycle(&connect(&url).await.lock("b")).await;
    guard.release().await.unwrap();
}
