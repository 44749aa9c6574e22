//! The samples of the manual's page.

use std::{fs, os::unix::fs::PermissionsExt};

use super::{FILE, ask, job, write};
use crate::kit::{Store, bare, finish};

mod deploys;
mod repairs;

const PAGE: &str = include_str!("../../../../../docs/scheduled-jobs.md");

/// The text of `page` from this heading to the next one.
fn section(page: &str, heading: &str) -> String {
    let path = format!("{}/../../{page}", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).unwrap();
    let (_, rest) = text.split_once(&format!("# {heading}\n")).unwrap();
    rest.split("\n##").next().unwrap().to_owned()
}

/// The commands of a section that begin with `start`, from its sentences and its `console` blocks.
fn commands(section: &str, start: &str) -> Vec<String> {
    let lines = section.split('`').flat_map(str::lines);
    let calls = lines.map(|it| it.split_once("$ ").map_or(it, |(_, call)| call));
    let calls = calls.filter(|it| it.starts_with(start));
    calls.map(String::from).collect()
}

#[test]
fn the_sample_crontab_is_valid_and_each_documented_call_is_accepted() {
    let store = &Store::new();
    let sample = PAGE.split("```").find_map(|it| it.strip_prefix("text\n"));
    let sample = sample
        .unwrap()
        .replace("redis://locks.internal", &store.url());
    // `check` looks for the programs.
    let sample = sample.replace("\nPATH=", "\nPATH=.:");
    let sample = sample.replace("HOME=/srv/app", "HOME=.");
    fs::write(store.path().join("pg_dump"), "").unwrap();
    fs::write(store.path().join(FILE), &sample).unwrap();
    let said = ask(store, "crontab check");
    assert_eq!(
        (said.code(), said.stdout.lines().count(), &*said.stderr),
        (0, 5, "")
    );
    assert_eq!(ask(store, "crontab import").stdout, sample);
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);

    // Without its file, a valid call gets as far as reading it.
    let unit = include_str!("../../../../../packaging/leasehold-crontab@.service");
    let manifest = include_str!("../../../../../examples/kubernetes/crontab.yaml");
    let lines = [PAGE, unit, manifest]
        .into_iter()
        .flat_map(str::lines)
        .map(|it| it.replace([',', ']'], ""));
    let calls = lines.filter_map(|it| Some(it.split_once("leasehold crontab run ")?.1.to_owned()));
    let calls = Vec::from_iter(calls);
    assert_eq!(calls.len(), 5, "{calls:?}");
    for call in calls {
        let options = call.split(' ').take_while(|it| !it.ends_with(".cron"));
        let said = finish(
            store
                .command(["crontab", "run"])
                .args(options)
                .arg("missing.cron"),
        );
        assert!(said.stderr.contains("cannot read missing.cron"), "{said:?}");
    }
}

#[test]
fn the_json_reference_has_every_field_of_a_job_and_of_check() {
    let store = &Store::new();
    write(
        store,
        &(job("a", "@daily", "true | grep a") + "@daily unnamed"),
    );
    ask(store, "crontab run --now a");
    let (check, jobs) = (
        ask(store, "crontab check --json").json(),
        ask(store, "jobs --json --crontab").json(),
    );
    let pause = ask(store, "jobs --pause --for 1h --json --crontab").json();
    let reference = include_str!("../../../../../docs/json-and-metrics.md");
    for (row, objects) in [
        (
            "`crontab check`",
            vec![
                &check,
                &check["jobs"][0],
                &check["errors"][0],
                &check["advice"][0],
            ],
        ),
        ("`jobs`", vec![&jobs]),
        (
            "`jobs --pause`, `jobs --resume`",
            vec![&pause, &pause["changed"][0]],
        ),
        ("a job", vec![&jobs["jobs"][0]]),
        ("a run", vec![&jobs["jobs"][0]["last_run"]]),
    ] {
        let row = reference
            .lines()
            .find(|it| it.starts_with(&format!("| {row} |")))
            .unwrap();
        let fields = objects.iter().flat_map(|it| it.as_object().unwrap().keys());
        for field in fields.filter(|it| *it != "version") {
            assert!(
                row.split([' ', '`']).any(|it| it == field),
                "{field}: {row}"
            );
        }
    }
}

#[test]
fn the_sample_command_for_failures_sends_the_name_the_status_and_the_output() {
    let store = &Store::new();
    let curl = store.path().join("curl");
    fs::write(&curl, "#!/bin/sh\necho \"$3\"; /bin/cat").unwrap();
    fs::set_permissions(curl, fs::Permissions::from_mode(0o755)).unwrap();
    let sample = PAGE
        .lines()
        .find(|it| it.starts_with("LEASEHOLD_ON_FAILURE="));
    let line = job("a", "@daily", "echo reason >&2; exit 3");
    write(store, &format!("{}\nPATH=.\n{line}", sample.unwrap()));
    let said = ask(store, "crontab run --now a");
    assert_eq!(said.stdout, "Title: a failed with 3\nreason\n", "{said:?}");
}

#[test]
fn the_sample_backups_fail_when_the_dump_fails() {
    let store = &Store::new();
    let dump = store.path().join("pg_dump");
    fs::write(&dump, "#!/bin/sh\nexit 3").unwrap();
    fs::set_permissions(dump, fs::Permissions::from_mode(0o755)).unwrap();
    for text in [PAGE, &store.ask(["crontab", "--help"]).stdout] {
        let line = text.lines().find(|it| it.contains("*  pg_dump")).unwrap();
        let line = line.replace("/shared", ".");
        write(
            store,
            &format!("PATH=.:/usr/bin:/bin\n# leasehold: a\n{line}"),
        );
        assert_eq!(ask(store, "crontab run --now a").code(), 3, "{line}");
    }
}

#[test]
fn the_sample_pause_reaches_the_store_that_only_the_file_names() {
    let store = &Store::new();
    write(store, &job("shop.backup", "@daily", "true"));
    let mut calls = PAGE
        .lines()
        .filter_map(|it| it.strip_prefix("$ leasehold "));
    let pause = calls.find(|it| it.contains("--pause ")).unwrap();
    assert_eq!(
        finish(bare().current_dir(store.path()).args(pause.split(' '))).code(),
        0
    );
    assert!(store.status("shop.backup")["pause"].is_object());
}

#[test]
fn check_prints_the_outages_of_the_table_of_ttls() {
    let store = &Store::new();
    let page = include_str!("../../../../../docs/operations.md");
    let seconds = |cell: &str| cell.trim().strip_suffix(" s")?.parse::<u64>().ok();
    let rows: Vec<[u64; 4]> = page
        .lines()
        .map(|line| Vec::from_iter(line.split('|').filter_map(seconds)))
        .filter_map(|cells| cells.try_into().ok())
        .collect();
    assert_eq!(rows.len(), 5);
    for [ttl, _, outage, _] in rows {
        write(store, &job(&format!("a --ttl {ttl}s"), "@daily", "true"));
        let report = ask(store, "crontab check --json").json();
        assert_eq!(report["jobs"][0]["survives_outage_ms"], outage * 1000);
    }
}
