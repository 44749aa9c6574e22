//! What the releases have promised about crontabs. A released file keeps its meaning, and `import`
//! keeps its names: a crontab that is generated at each deploy would otherwise run twice.

use std::{fs, process::Command};

use leasehold_testkit::servers::previous_cli;
use serde_json::{Value, json};

use super::{FILE, ask, due_now, import, job, write};
use crate::kit::{Said, Store, finish};

const IMPORTED: &str = include_str!("released/d2362da7.cron");
const IN_NAMESPACE: [&str; 2] = [
    include_str!("released/a3e4ec07.cron"),
    include_str!("released/ee205dfc.cron"),
];

/// The crontab from which `import` made `imported`.
fn original(imported: &str) -> String {
    let is_added = |it: &&str| it.starts_with("# leasehold:") || it.starts_with("CRON_TZ=");
    String::from_iter(imported.split_inclusive('\n').filter(|it| !is_added(it)))
}

/// What `import` prints for `text`, without the `HOME` that it adds.
fn imported_again(text: &str, options: &str) -> String {
    let store = &Store::new();
    let home = format!("HOME={}\n", store.path().display());
    import(store, text, options).stdout.replacen(&home, "", 1)
}

/// `imported` without what `import` adds to a new line, besides its name and its locks.
fn without_additions(imported: &str) -> String {
    let additions = [" --skip-if-busy", "set -o pipefail; "];
    additions
        .iter()
        .fold(imported.to_owned(), |text, it| text.replace(it, ""))
}

/// `file` with the corrections that `check` asks for. The shell rejects the `%` under cron too.
fn corrected(file: &str) -> String {
    let file = file.replace("$(hostname)", "$ROLE").replace("+%F", "+\\%F");
    format!("HOME=/\n{}", file.replace(" &\n", "\n"))
}

#[test]
fn import_proposes_the_released_names_and_adds_only_a_home_to_a_released_file() {
    let names = imported_again(&original(IMPORTED), "").replace(" --allow-overlap\n", "\n");
    assert_eq!(without_additions(&names), IMPORTED);
    assert_eq!(imported_again(IMPORTED, ""), IMPORTED);
}

#[test]
fn import_proposes_the_released_names_in_a_namespace_and_check_passes_them() {
    let store = &Store::new();
    for imported in IN_NAMESPACE {
        let names = imported_again(&original(imported), " --namespace shop");
        assert_eq!(without_additions(&names), imported);
        assert_eq!(imported_again(imported, " --namespace shop"), imported);
        fs::write(store.path().join(FILE), corrected(imported)).unwrap();
        let said = ask(store, "crontab check");
        assert_eq!(said.code(), 0, "{said:?}");
    }
}

#[test]
fn check_passes_a_released_file_and_keeps_its_json() {
    let store = &Store::new();
    fs::write(store.path().join(FILE), corrected(IMPORTED)).unwrap();
    let said = ask(store, "crontab check --json");
    let report = said.json();
    assert_eq!(
        (said.code(), &report["errors"]),
        (0, &json!([])),
        "{said:?}"
    );
    let jobs = report["jobs"].as_array().unwrap();
    assert_eq!(jobs.len(), 33);
    let first = ["line", "name", "cron"].map(|it| jobs[0][it].clone());
    let expected = json!([7, "artisan-schedule-run", "* * * * * UTC"]);
    assert_eq!(Value::from(first), expected);
    assert!(jobs[0]["next"].as_str().unwrap().ends_with(":00Z"));
}

#[test]
fn a_released_file_runs_with_each_of_its_options_and_settings() {
    let (store, due) = (&Store::new(), due_now());
    let options = [
        "",
        "--ttl 7s --grace 2s",
        "--grace 10s",
        "--max-hold 1h --on-lost warn --leave-daemons",
        "--deadline 5m --overdue-after 2h --wait 1m",
        "--retry-failed --label 'a b'",
        "--skip-if-busy --also first",
        "--skip-if-busy --wait 1m --also=second --also third",
        "--no-record --timezone=UTC",
    ];
    let lines = options.iter().enumerate().map(|(index, options)| {
        format!("#LEASEHOLD: 'job {index}' {options}\n{due} echo $LEASEHOLD_NAME $A $(cat)%input\n")
    });
    let settings = "LEASEHOLD_PREFIX=p/\nLEASEHOLD_TOKEN_BASE=7\nLEASEHOLD_TTL=5m\nMAILTO=ops\n";
    write(
        store,
        &format!("{settings}A = 'b c'\n{}", lines.collect::<String>()),
    );
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stderr), (0, ""));
    let mut output = Vec::from_iter(said.stdout.lines());
    output.sort_unstable();
    let expected = (0..options.len()).map(|it| format!("job {it} b c input"));
    assert_eq!(output, Vec::from_iter(expected));
    let said = ask(store, "jobs --check --json --crontab");
    let jobs = said.json()["jobs"].as_array().unwrap().clone();
    assert_eq!((said.code(), jobs.len()), (1, options.len() - 1));
    assert!(said.stderr.contains("MAILTO"), "{said:?}");
    assert!(jobs.iter().all(|it| it["summary"] == "succeeded"));
}

#[test]
fn a_released_file_allows_overlaps_and_reports_failures() {
    let store = &Store::new();
    let hook = "LEASEHOLD_ON_FAILURE=echo $LEASEHOLD_NAME $LEASEHOLD_STATUS $(cat)";
    let line = job("a --allow-overlap", "@daily", "echo reason >&2; exit 3");
    write(store, &format!("{hook}\n{line}"));
    let said = ask(store, "crontab run --now a");
    assert_eq!((said.code(), &*said.stdout), (3, "a 3 reason\n"));
}

/// `leasehold ARGUMENTS app.cron` on a host that has the previous release.
fn ask_previous(store: &Store, arguments: &str) -> Said {
    let mut command = Command::new(previous_cli());
    let command = command
        .current_dir(store.path())
        .env_remove("LEASEHOLD_URL");
    finish(command.args(arguments.split(' ')).arg(FILE))
}

#[test]
#[ignore = "release"]
fn released_and_current_hosts_share_a_file_in_both_orders() {
    let (store, due) = (&Store::new(), &due_now());
    let ask_on = |host, arguments| match host {
        0 => ask(store, arguments),
        _ => ask_previous(store, arguments),
    };
    for (first, name) in ["a", "b"].into_iter().enumerate() {
        write(store, &job(&format!("{name} --also disk"), due, "echo ran"));
        for (host, output) in [(first, "ran\n"), (1 - first, "")] {
            let said = ask_on(host, "crontab run --once");
            assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, output, ""));
            assert_eq!(ask_on(host, "jobs --check --crontab").code(), 0);
        }
    }
    // Another command under the same name fails the check only once that has lasted for an hour.
    write(store, &job("a", due, "echo other"));
    assert!(
        ask(store, "crontab run --once")
            .stderr
            .contains("another command")
    );
    assert_eq!(ask_previous(store, "jobs --check --crontab").code(), 0);
}

#[test]
#[ignore = "release"]
fn released_hosts_ignore_a_lines_age_and_run_what_import_writes() {
    let (store, due) = (&Store::new(), &due_now());
    let line = format!("# accept:hostname\n{due} (echo ran; exit 3) | tee log\n");
    write(store, &import(store, &line, "").stdout);
    assert_eq!(ask(store, "jobs --check --crontab").code(), 0);
    let mut list = Command::new(previous_cli());
    let listed = finish(list.args(["list", "--json", "--url", &store.url()]));
    assert_eq!(listed.json()["locks"], json!([]));
    assert_eq!(ask_previous(store, "jobs --check --crontab").code(), 0);
    let said = ask_previous(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout), (1, "ran\n"), "{said:?}");
}

#[test]
#[ignore = "release"]
fn the_previous_release_sees_an_overlapping_run_and_its_failure_and_does_not_repeat_it() {
    let (store, due) = (&Store::new(), &due_now());
    let released = |command| {
        write(store, &job("a", due, command));
        assert_eq!(ask_previous(store, "crontab run --once").stdout, "");
        let said = ask_previous(store, "jobs --check --json --crontab");
        json!([said.code(), said.json()["jobs"][0]["summary"]])
    };
    for (mode, command, expected) in [
        ("--once", "echo ran", json!([0, "succeeded"])),
        (
            "--now a",
            "echo ran; exit 3",
            json!([1, "failed (status 3)"]),
        ),
        (
            "--now a",
            "echo ran",
            json!([1, "succeeded, previously failed (status 3)"]),
        ),
    ] {
        write(store, &job("a --allow-overlap", due, command));
        assert_eq!(ask(store, &format!("crontab run {mode}")).stdout, "ran\n");
        assert_eq!(released(command), expected);
    }
}

#[test]
#[ignore = "release"]
fn the_overlapping_runs_of_both_releases_count_as_succeeded() {
    let store = &Store::new();
    write(store, &job("a --allow-overlap", "@yearly", "true"));
    for run in [ask_previous, ask, ask_previous] {
        assert_eq!(run(store, "crontab run --now a").code(), 0);
        let said = ask(store, "jobs --check --json --crontab");
        assert_eq!(
            (said.code(), &said.json()["jobs"][0]["summary"]),
            (0, &json!("succeeded"))
        );
    }
}
