//! The directory in which a line's command starts.

use std::{fs, os::unix::process::CommandExt, path::Path, process::Command};

use super::{FILE, ask, command, due_now, job, write};
use crate::kit::{Said, Store, finish};

/// `leasehold ARGUMENTS app.cron` in the store's directory, by a user whose home is elsewhere.
fn ask_as(home: &Path, store: &Store, arguments: &str) -> Said {
    finish(command(store, arguments).env("HOME", home))
}

fn replace(store: &Store, lines: &str) {
    let text = format!("LEASEHOLD_URL={}\n{lines}", store.url());
    fs::write(store.path().join(FILE), text).unwrap();
}

#[test]
fn an_imported_line_starts_in_the_home_directory() {
    let (store, home) = (&Store::new(), tempfile::tempdir().unwrap());
    let dumps = [store.path(), home.path()].map(|it| it.join("old.dump"));
    replace(store, &format!("{} rm old.dump\n", due_now()));
    let import = "crontab import --timezone UTC --namespace shop";
    fs::write(
        store.path().join(FILE),
        ask_as(home.path(), store, import).stdout,
    )
    .unwrap();
    for run in ["crontab run --once", "crontab run --now shop.rm"] {
        dumps.iter().for_each(|it| fs::write(it, "").unwrap());
        let said = ask_as(home.path(), store, run);
        let left = dumps.each_ref().map(|it| it.exists());
        assert_eq!((said.code(), left), (0, [true, false]), "{said:?}");
    }
}

#[test]
fn under_cron_a_file_gives_its_own_store_and_home() {
    let store = &Store::new();
    write(store, &job("a", &due_now(), "ls app.cron"));
    let script = "\"$0\" crontab run --once \"$1\" && \"$0\" jobs --check --crontab \"$1\"; exit";
    let mut cron = Command::new("sh");
    cron.arg0("cron").env_clear().env("PATH", "/usr/bin:/bin");
    cron.args(["-c", script, env!("CARGO_BIN_EXE_leasehold")]);
    let said = finish(cron.arg(store.path().join(FILE)));
    assert!(
        said.code() == 0 && said.stdout.starts_with("app.cron\n"),
        "{said:?}"
    );
}

#[test]
fn import_adds_a_home_only_for_jobs_without_one() {
    let store = &Store::new();
    for (lines, count) in [("HOME=/\n@daily a", 0), ("@daily a\nHOME=/\n@daily b", 1)] {
        let said = super::import(store, lines, "");
        let added = format!("HOME={}\n", store.path().display());
        assert_eq!(said.stdout.matches(&added).count(), count, "{said:?}");
    }
}

#[test]
fn a_file_without_a_home_runs_in_the_runners_directory_but_fails_check_and_a_manual_run() {
    let (store, home) = (&Store::new(), tempfile::tempdir().unwrap());
    replace(store, &job("a --timezone UTC", &due_now(), "ls app.cron"));
    assert_eq!(
        ask_as(home.path(), store, "crontab run --once").stdout,
        "app.cron\n"
    );
    let line = format!("add the line HOME={} ", home.path().display());
    for (arguments, status) in [("crontab check", 1), ("crontab run --now a", 2)] {
        let said = ask_as(home.path(), store, arguments);
        assert!(
            said.code() == status && said.stderr.contains(&line),
            "{said:?}"
        );
    }
    let at_home = ask_as(store.path(), store, "crontab run --now a");
    assert_eq!((at_home.code(), &*at_home.stdout), (0, "app.cron\n"));
}

#[test]
fn a_home_that_is_no_directory_fails_the_job_and_leaves_it_to_another_host() {
    let (store, due) = (&Store::new(), due_now());
    let home = store.path().join("missing");
    let lines = format!("LEASEHOLD_ON_FAILURE=echo alert\nHOME={}\n", home.display());
    write(store, &(lines + &job("a", &due, "echo ran")));
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout), (1, "alert\n"), "{said:?}");
    assert!(said.stderr.contains("missing is no directory"), "{said:?}");
    assert_eq!(ask(store, "jobs --check --crontab").code(), 1);
    fs::create_dir(home).unwrap();
    assert_eq!(ask(store, "crontab run --once").stdout, "ran\n");
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
}
