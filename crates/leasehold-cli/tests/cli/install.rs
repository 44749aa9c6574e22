//! `leasehold install`, as an init container uses it.

use std::{fs, process::Command};

use super::kit::{Store, bare, finish};

#[test]
fn the_copy_runs_and_can_be_replaced_while_it_does() {
    let store = Store::new();
    let directory = store.path().join("bin");
    fs::create_dir(&directory).unwrap();
    let said = finish(bare().arg("install").arg(&directory));
    assert_eq!((said.code(), said.stderr.as_str()), (0, ""));

    let copy = directory.join("leasehold");
    let url = format!("file:{}/copy.db", store.path().display());
    let mut job = Command::new(&copy);
    job.args(["--url", &url, "run", "job", "--"]).arg(&copy);
    let said = finish(job.arg("install").arg(&directory));
    assert_eq!(said.code(), 0, "{said:?}");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
}

#[test]
fn a_missing_directory_is_named() {
    let store = Store::new();
    let said = finish(bare().arg("install").arg(store.path().join("absent")));
    assert_eq!(said.code(), 2);
    assert!(said.stderr.contains("absent: No such file"), "{said:?}");
}
