//! `leasehold jobs --history`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold_testkit::{on_deployments, platform::unshare};
use serde_json::{Value, json};

use super::{ask, plant, start};
use crate::kit::{Store, finish};

const HOUR: Duration = Duration::from_secs(3600);

/// Gives the hourly job `job` a success three hours ago, two misses, and a failure in this minute.
/// Returns that minute.
pub(super) fn miss_and_fail(store: &Store) -> SystemTime {
    let minute = UNIX_EPOCH.elapsed().unwrap().as_secs() / 60;
    let (cron, due) = (
        format!("{} * * * *", minute % 60),
        Duration::from_mins(minute),
    );
    let start = (due - HOUR * 3).as_millis();
    let plan = format!("token=1,start={start},elapsed=2500,period=3600000,cron={cron} UTC");
    let label = format!("job1,succeeded,{plan}");
    plant(store, "leasehold-job.job", &label, HOUR);
    let run = [
        "run",
        "job",
        "--cron",
        &cron,
        "--timezone=UTC",
        "-c",
        "exit 3",
    ];
    let said = store.ask(run);
    assert!(
        said.code() == 3 && said.stderr.ends_with("--retry-failed\n"),
        "{said:?}"
    );
    UNIX_EPOCH + due
}

#[test]
fn the_history_shows_runs_and_misses_as_a_table_and_as_json() {
    let store = &Store::new();
    let due = miss_and_fail(store);
    let hours_ago = |hours| humantime::format_rfc3339_seconds(due - HOUR * hours).to_string();
    let [now, last, first, old] = [0, 1, 2, 3].map(hours_ago);
    let said = ask(store, "jobs --history --check job");
    assert_eq!(said.code(), 1);
    let (_, table) = said.stdout.split_once("\n\nhistory of job:\n").unwrap();
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let [head, failure, miss, success] = &Vec::from_iter(table.lines().map(words))[..] else {
        panic!("{said:?}");
    };
    assert_eq!(head, "DUE STARTED DURATION HOST OUTCOME");
    assert!(
        failure.starts_with(&now) && failure.ends_with(" failed (status 3)"),
        "{failure}"
    );
    assert_eq!(*miss, format!("{first} - - - missed 2, the last at {last}"));
    assert!(
        success.starts_with(&format!("{old} {old} 2.5 s ")),
        "{success}"
    );

    let job = &ask(store, "jobs --history --json").json()["jobs"][0];
    let millis = |time: &str| time.replace('Z', ".000Z");
    let expected = [
        json!({ "due_at": millis(&now), "run": job["last_run"], "miss": null, "acknowledged": null }),
        json!({ "due_at": millis(&first), "run": null, "miss": job["last_miss"], "acknowledged": null }),
        json!({ "due_at": millis(&old), "run": job["last_success"], "miss": null, "acknowledged": null }),
    ];
    assert_eq!(job["history"], json!(expected));
    assert_eq!(super::record(store).get("history"), None);
}

#[test]
fn a_job_with_a_period_has_no_due_times() {
    let store = &Store::new();
    start(store, "", "true").end();
    start(store, "--now", "exit 3").end();
    let said = ask(store, "jobs --history -v");
    let lines = Vec::from_iter(said.stdout.lines().skip(4));
    assert!(
        lines[0].starts_with("  STARTED") && lines[0].contains("FENCING TOKEN"),
        "{said:?}"
    );
    assert!(
        lines[1].contains("(by hand)") && lines[2].ends_with("succeeded"),
        "{said:?}"
    );
    for other in ["--forget", "--resume", "--pause --for 1h"] {
        assert_eq!(ask(store, &format!("jobs job --history {other}")).code(), 2);
    }
}

on_deployments! {
    #[ignore = "needs namespaces"]
    twenty_runs_of_a_long_schedule_and_host_name: jobs => |kind| fill(&Store::on(kind));
}

fn fill(store: &Store) {
    // Linux allows 64 bytes, and a store writes each of these as three.
    let host = "é".repeat(32);
    let minute = UNIX_EPOCH.elapsed().unwrap().as_secs() / 60;
    // With its zone it has 74 bytes, which leaves a label little room for anything else.
    let cron = format!(
        "{} * * * *",
        vec![format!("{:02}", minute % 60); 21].join(",")
    );
    let run = |is_manual: bool| {
        let mut command = unshare("--uts");
        let script = "echo \"$0\" > /proc/sys/kernel/hostname && exec \"$@\"";
        command.args(["sh", "-c", script, &host, env!("CARGO_BIN_EXE_leasehold")]);
        command.args(["run", "job", "--timezone=UTC", "--cron", &cron]);
        command.args(is_manual.then_some("--now"));
        command.args(["--", "printenv", "LEASEHOLD_FENCING_TOKEN"]);
        finish(command.env("LEASEHOLD_URL", store.url())).json()
    };
    let read = || ask(store, "jobs --history --json").json()["jobs"][0].take();
    let mut tokens = Vec::from_iter((0..20).map(|it| run(it > 0)));
    let job = read();
    let due = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_mins(minute));
    assert_eq!(job["history"][19]["due_at"], due.to_string());
    assert_eq!(job["history"][19]["run"]["host"], host);
    assert_eq!(job["cron"], format!("{cron} UTC"));

    tokens.push(run(true));
    let job = read();
    let listed = job["history"].as_array().unwrap().iter();
    assert!(
        listed
            .map(|it| &it["run"]["fencing_token"])
            .eq(tokens[1..].iter().rev()),
        "{job}"
    );
    let entries = store.status("leasehold-job.job")["holders"].take();
    let days_left = |it: &Value| it["remaining_ms"].as_u64().unwrap() / 86_400_000;
    let days = Vec::from_iter(entries.as_array().unwrap().iter().map(days_left));
    assert!(
        days.len() == 20 && days.iter().all(|it| *it >= 365),
        "{days:?}"
    );
}
