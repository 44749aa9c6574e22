//! Several users at one machine. Root alone can play them all: for others these tests do nothing.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
    process::Command,
};

use leasehold_testkit::platform::{IS_POSIX, require_linux};
use leasehold_tests::holder::{Holder, file_url};
use tempfile::{TempDir, tempdir};

const PROGRAM: &str = env!("CARGO_BIN_EXE_holder");
const STRANGER: u32 = 65_534;
const ALICE: u32 = 50_001;
const BOB: u32 = 50_002;
const TEAM: u32 = 50_010;

/// A directory that everybody finds, with the program in it.
fn home() -> TempDir {
    leasehold_testkit::platform::require_root();
    require_linux();
    let home = tempdir().unwrap();
    set_mode(home.path(), 0o755);
    fs::copy(PROGRAM, home.path().join("holder")).unwrap();
    home
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// What `program` does as `user`, who is in a group of its own and in the `TEAM`.
fn run_as(user: u32, mask: &str, program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    let groups = if user == STRANGER { user } else { TEAM };
    command.args(["--reuid", &user.to_string(), "--regid", &user.to_string()]);
    command.args(["--groups", &groups.to_string()]);
    command.args(["sh", "-c", &format!("umask {mask}; exec \"$0\" \"$@\"")]);
    command.arg(program);
    command
}

/// The store's directory entries, the sessions' too.
fn files(store: &Path) -> Vec<PathBuf> {
    let list = |path: &Path| fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
    list(store).chain(list(&store.join("locks.db.d"))).collect()
}

#[test]
fn who_cannot_write_the_store_cannot_even_lock_its_files() {
    let home = home();
    let store = home.path().join("store");
    fs::create_dir(&store).unwrap();
    let holder = Holder::start(PROGRAM, &[&file_url(&store), "hold", "x", "60000"]);
    holder.expect("held");
    let files = files(&store);
    assert!(files.len() >= 6, "{files:?}");
    for file in files {
        let mut command = run_as(STRANGER, "022", Path::new("test"));
        let can_open = command.arg("-r").arg(&file).status().unwrap().success();
        assert!(!can_open, "{file:?}");
    }
}

#[test]
fn users_of_the_directory_s_group_share_a_store_whatever_their_masks_are() {
    let home = home();
    let program = home.path().join("holder");
    for (number, (mode, mask)) in [(0o2775, "002"), (0o2770, "022"), (0o775, "077")]
        .into_iter()
        .enumerate()
    {
        let store = home.path().join(format!("store{number}"));
        fs::create_dir(&store).unwrap();
        chown(&store, None, Some(TEAM)).unwrap();
        set_mode(&store, mode);
        let url = file_url(&store);
        let start = |user, arguments: &[&str]| {
            Holder::spawn(run_as(user, mask, &program).arg(&url).args(arguments))
        };
        let mut alice = start(ALICE, &["hold", "x", "60000"]);
        alice.expect("held");
        assert_eq!(start(BOB, &["try", "x"]).line(), "busy");
        for file in files(&store) {
            let found = fs::symlink_metadata(&file).unwrap();
            if IS_POSIX && found.file_type().is_socket() {
                let mask = u32::from_str_radix(mask, 8).unwrap();
                assert_eq!(found.mode() & 0o777, 0o777 & !mask, "{file:?}");
                continue;
            }
            let expected = if found.is_dir() { 0o770 } else { 0o660 };
            assert_eq!(found.mode() & 0o777, expected, "{file:?}");
            assert_eq!(found.gid(), TEAM, "{file:?}");
        }
        // The death of one is noticed by the other, and root gets in nobody's way.
        let bob = start(BOB, &["hold", "x", "60000"]);
        Holder::start(PROGRAM, &[&url, "try", "y"]).expect("granted");
        alice.kill();
        bob.expect("held");
    }
}

#[test]
fn root_gives_its_files_to_the_directory_s_owner() {
    let home = home();
    let store = home.path().join("store");
    fs::create_dir(&store).unwrap();
    chown(&store, Some(ALICE), Some(ALICE)).unwrap();
    let url = file_url(&store);
    Holder::start(PROGRAM, &[&url, "try", "x"]).expect("granted");
    let program = home.path().join("holder");
    let mut alice = run_as(ALICE, "022", &program);
    Holder::spawn(alice.args([&url, "try", "x"])).expect("granted");
}

#[test]
fn an_open_store_is_closed_to_others_by_its_owner() {
    let home = home();
    let store = home.path().join("store");
    fs::create_dir(&store).unwrap();
    let open = || Holder::start(PROGRAM, &[&file_url(&store), "try", "x"]).expect("granted");
    open();
    let names = ["", "-wal", "-shm", ".gate", ".d"].map(|it| store.join(format!("locks.db{it}")));
    for path in &names {
        set_mode(path, if path.is_dir() { 0o755 } else { 0o644 });
    }
    open();
    for path in &names {
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o077, 0, "{path:?}");
    }
}

#[test]
fn what_root_creates_in_a_user_s_home_belongs_to_the_user() {
    let home = home();
    let alice = home.path().join("alice");
    fs::create_dir(&alice).unwrap();
    chown(&alice, Some(ALICE), Some(ALICE)).unwrap();
    for user in [0, ALICE] {
        let mut command = run_as(user, "022", &home.path().join("holder"));
        command.env("HOME", &alice).env_remove("XDG_STATE_HOME");
        Holder::spawn(command.args(["file:", "try", "x"])).expect("granted");
    }
    let _ =
        leasehold::fence::file::claim(alice.join("data"), leasehold::FencingToken::MAX).unwrap();
    for path in [
        ".local",
        ".local/state",
        ".local/state/leasehold/locks.db",
        ".data.fence",
    ] {
        let found = fs::metadata(alice.join(path)).unwrap();
        assert_eq!((found.uid(), found.gid()), (ALICE, ALICE), "{path}");
    }
}
