//! `jobs --pause --crontab` and `jobs --resume --crontab`.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use leasehold_testkit::{
    on_deployments,
    proxy::Proxy,
    servers::{RedisServer, previous_cli, require},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{FILE, ask, command, daily, due_now, job, seconds, write};
use crate::kit::{Running, Store, finish, in_one_of_five_tries, wait_until};

const PAGE: &str = include_str!("../../../../../docs/scheduled-jobs.md");
const CURRENT: &str = env!("CARGO_BIN_EXE_leasehold");

fn names(objects: &Value) -> Value {
    let objects = objects.as_array().unwrap();
    objects.iter().map(|it| it["name"].clone()).collect()
}

/// The status of `jobs OPTIONS --crontab`, and the names that it has changed and left unchanged.
fn change(store: &Store, options: &str) -> Value {
    let said = ask(store, &format!("jobs {options} --json --crontab"));
    let report = said.json();
    json!([said.code(), names(&report["changed"]), report["unchanged"]])
}

/// The status of the check, and the names that are paused, pending and missing.
fn check(store: &Store) -> Value {
    let said = ask(store, "jobs --check --json --crontab");
    let report = said.json();
    json!([
        said.code(),
        names(&report["paused"]),
        report["pending"],
        report["missing"]
    ])
}

/// Makes the file so old that each of its jobs should have run.
fn age_file(store: &Store) {
    let file = File::open(store.path().join(FILE)).unwrap();
    let changed = SystemTime::now() - Duration::from_secs(3 * 24 * 3600);
    file.set_modified(changed).unwrap();
}

#[test]
fn a_pause_of_a_crontab_reaches_the_lines_without_a_record() {
    let (store, due) = (&Store::new(), &due_now());
    let lines = [
        job("old", "@yearly", "true"),
        job("new", due, "echo ran"),
        job("quiet --no-record --allow-overlap", due, "echo ran"),
    ];
    write(store, &lines.concat());
    age_file(store);
    assert_eq!(ask(store, "crontab run --now old").code(), 0);
    assert_eq!(check(store), json!([1, [], [], ["new"]]));

    let said = ask(store, "jobs --pause --for 1h --crontab");
    assert_eq!((said.code(), &*said.stderr), (0, ""), "{said:?}");
    assert_eq!(said.stdout.matches(": paused until").count(), 3);
    assert_eq!(said.stdout.matches("may still be running").count(), 1);
    let said = ask(store, "crontab run --once");
    assert_eq!((said.code(), &*said.stdout, &*said.stderr), (0, "", ""));
    let all = json!(["old", "new", "quiet"]);
    assert_eq!(check(store), json!([0, all, [], []]));
    for said in [
        ask(store, "jobs --crontab"),
        store.ask(["jobs", "--check"]),
        store.ask(["jobs", "--check", "new", "quiet"]),
    ] {
        let count = said.stdout.matches("  paused: until ").count();
        assert_eq!((said.code(), count), (0, 2), "{said:?}");
    }

    // The new line has until the deadline of its first occurrence after the pause.
    assert_eq!(change(store, "--resume"), json!([0, all, []]));
    assert_eq!(check(store), json!([0, [], ["new"], []]));
    assert!(
        ask(store, "jobs --crontab")
            .stdout
            .contains("new: its first run is not due yet")
    );
    assert_eq!(ask(store, "crontab run --once").stdout, "");
}

#[test]
fn names_select_lines_and_whatever_is_left_out_changes_the_status() {
    let store = &Store::new();
    let lines = job("a", "@daily", "true") + &job("b", "@daily", "true");
    write(store, &lines);
    assert_eq!(
        store
            .ask("run other --cron @daily --timezone UTC --now -- true".split(' '))
            .code(),
        0
    );
    for (options, expected) in [
        ("--pause a --for 1h", json!([0, ["a"], []])),
        ("--resume a b", json!([1, ["a"], ["b"]])),
        ("--pause other b --for 1h", json!([2, ["b"], ["other"]])),
        ("--resume other", json!([2, [], ["other"]])),
        ("--resume", json!([0, ["b"], ["a"]])),
        ("--resume", json!([1, [], ["a", "b"]])),
    ] {
        assert_eq!(change(store, options), expected, "{options}");
    }
    for options in ["a", "--pause --for 1h --name-prefix a", "--resume --check"] {
        let said = ask(store, &format!("jobs {options} --crontab"));
        assert_eq!((said.code(), &*said.stdout), (2, ""), "{said:?}");
    }
    write(store, &(lines + "@daily unnamed"));
    for options in ["--pause --for 1h", "--resume"] {
        assert_eq!(change(store, options), json!([2, ["a", "b"], []]));
    }
    write(store, "");
    assert_eq!(change(store, "--pause --for 1h"), json!([2, [], []]));
}

#[test]
fn a_line_whose_last_run_had_a_period_is_paused_with_a_warning() {
    let store = &Store::new();
    assert_eq!(
        store.ask("run a --once-per 1h -- true".split(' ')).code(),
        0
    );
    write(store, &job("a", "@hourly", "true"));
    assert_eq!(check(store), json!([0, [], [], []]));
    let said = ask(store, "jobs --pause --for 1h --crontab");
    assert!(
        said.code() == 0 && said.stderr.contains("--once-per ignore a pause"),
        "{said:?}"
    );
    assert!(store.status("a")["pause"].is_object());
    assert_eq!(check(store), json!([0, ["a"], [], []]));
    // A pause ends on a whole second, which must come after the run.
    sleep_until(seconds() + 1);
    assert_eq!(change(store, "--resume")[0], 0);
    assert_eq!(check(store), json!([0, [], ["a"], []]));
}

#[test]
fn a_pause_warns_if_the_store_has_no_record_of_the_whole_crontab() {
    let store = &Store::new();
    let pause = |options: &str| {
        let said = ask(store, &format!("jobs --pause --for 1h {options}--crontab"));
        assert_eq!(said.code(), 0, "{said:?}");
        said.stderr
    };
    let quiet = job("quiet --no-record", "@daily", "true");
    write(store, &quiet);
    assert_eq!(pause(""), "");
    write(
        store,
        &(quiet + &job("old", "@daily", "true") + &job("new", "@daily", "true")),
    );
    let mut run = command(store, "crontab run --now old");
    assert_eq!(finish(run.env("LEASEHOLD_PREFIX", "prod/")).code(), 0);
    for (options, prefix) in [
        ("", "(no --prefix or LEASEHOLD_PREFIX)"),
        ("--json ", "(no --prefix or LEASEHOLD_PREFIX)"),
        ("quiet old new ", "(no --prefix or LEASEHOLD_PREFIX)"),
        ("--prefix test/ ", "(prefix \"test/\")"),
    ] {
        let warning = format!(
            "no job of the crontab has a record in {} {prefix}",
            store.url()
        );
        let said = pause(options);
        assert!(said.contains(&warning), "{said}");
    }
    assert_eq!(pause("--prefix prod/ "), "");
    assert_eq!(pause("new "), "");
}

#[test]
fn a_resume_by_prefix_reaches_the_lines_without_a_record_of_their_schedule() {
    let store = &Store::new();
    let lines = ["shop.old", "shop.new", "shop.converted", "other"];
    write(store, &lines.map(|it| job(it, "@daily", "true")).concat());
    assert_eq!(ask(store, "crontab run --now shop.old").code(), 0);
    for name in ["shop.converted", "shop.periodic"] {
        assert_eq!(
            store
                .ask(["run", name, "--once-per=1h", "-c", "true"])
                .code(),
            0
        );
    }
    assert_eq!(change(store, "--pause --for 60d")[0], 0);
    let said = store.ask("jobs --resume --name-prefix shop. --json".split(' '));
    let resumed = json!(["shop.converted", "shop.new", "shop.old"]);
    assert_eq!((said.code(), names(&said.json()["changed"])), (0, resumed));
    assert_eq!(check(store)[1], json!(["other"]));
}

#[test]
#[ignore = "slow"]
fn a_long_pause_is_stored_for_every_line_before_its_runs_are_counted() {
    in_one_of_five_tries("storing takes less time than counting", |_| {
        let store = &Store::new();
        write(
            store,
            &(job("a", "* * * * *", "true") + &job("b", "@daily", "true")),
        );
        let began = Instant::now();
        let pause = Running::start(&mut command(
            store,
            "jobs --pause --for 150d --json --crontab",
        ));
        wait_until("the last line is paused", || {
            store.status("b")["pause"].is_object()
        });
        let stored = began.elapsed();
        let line = pause.end().json()["changed"][0].take();
        let is_in_time = stored < began.elapsed() / 2;
        let time = |key: &str| humantime::parse_rfc3339(line[key].as_str().unwrap()).unwrap();
        let span = time("last_skipped").duration_since(time("first_skipped"));
        let count = span.unwrap().as_secs() / 60 + 1;
        // The pause also skips the current minute, if a call could still start that.
        assert!(
            line["skipped"] == count && (216_000..=216_001).contains(&count),
            "{line}"
        );
        is_in_time
    });
}

#[test]
#[ignore = "slow"]
fn a_pause_that_an_outage_interrupts_reports_what_it_has_changed() {
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    let proxy = runtime.block_on(Proxy::start(server.address()));
    let store = &Store::at(&format!("redis://{}", proxy.address()));
    // It goes on after one batch of jobs without a reply, and gives up after two in a row.
    let batches = |names: &[&str]| {
        let batch = |name| (0..16).map(move |it| format!("{name}.{it}"));
        Vec::from_iter(names.iter().flat_map(batch))
    };
    let lines = batches(&["lost-1", "a", "lost-2", "lost-3", "b"]);
    write(
        store,
        &String::from_iter(lines.iter().map(|it| job(it, "@daily", "true"))),
    );
    proxy.swallow_replies_to("leasehold-run.lost");
    let calls = ["", "--json "].map(|option| {
        let line = format!("jobs --pause --for 1h {option}--crontab");
        Running::start(&mut command(store, &line))
    });
    let [text, json] = calls.map(Running::end);
    assert!(text.stdout.starts_with("a.0: paused until "), "{text:?}");
    let unchanged = batches(&["lost-1", "lost-2", "lost-3", "b"]);
    let rest = format!("these jobs may be unchanged: {}", unchanged.join(", "));
    assert!(text.stderr.contains(&rest), "{text:?}");
    assert_eq!((text.code(), json.code()), (2, 2));
    assert_eq!(names(&json.json()["changed"]), json!(batches(&["a"])));
    assert_eq!(json.json()["unchanged"], json!(unchanged));
}

#[test]
fn the_documented_pause_prints_what_the_page_shows() {
    let store = &Store::new();
    write(store, &job("report", &daily(seconds() / 60 + 20), "true"));
    let (_, sample) = PAGE.split_once("$ leasehold jobs --pause ").unwrap();
    let (options, shown) = sample
        .split_once("```")
        .unwrap()
        .0
        .split_once('\n')
        .unwrap();
    let mut pause = store.command(["jobs", "--pause"]);
    let said = finish(pause.args(options.split(' ')).current_dir(store.path()));
    // Only the times and the store differ.
    let words = |text: &str| {
        let is_kept = |it: &&str| it.trim_end_matches(':').chars().all(char::is_lowercase);
        Vec::from_iter(text.split_whitespace().filter(is_kept).map(String::from))
    };
    assert!(words(&said.stdout).starts_with(&words(shown)), "{said:?}");
}

#[test]
fn a_pause_that_cannot_be_read_is_an_outage() {
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    let proxy = runtime.block_on(Proxy::start(server.address()));
    let store = &Store::at(&format!("redis://{}", proxy.address()));
    write(store, &job("quiet --no-record", "@daily", "true"));
    assert_eq!(change(store, "--pause --for 3d")[0], 0);
    proxy.swallow_replies_to("leasehold-run");
    let said = ask(store, "jobs --check --json --crontab");
    assert_eq!(said.code(), 2, "{said:?}");
}

#[test]
#[ignore = "needs jq"]
fn the_documented_deploy_leaves_the_pause_of_somebody_else() {
    let script = include_str!("../../../../../examples/pause-and-deploy.sh");
    let script = script.replace(
        "./deploy.sh",
        "leasehold jobs --crontab app.cron --json > during; exit $STATUS",
    );
    let folders = [Path::new(CURRENT), &require("jq")].map(|it| it.parent().unwrap().to_owned());
    let path = format!(
        "{}:{}:/usr/bin:/bin",
        folders[0].display(),
        folders[1].display()
    );
    let cases: [(&[&str], i32); 3] = [(&["a", "b", "c d"], 0), (&["a"], 0), (&["a", "b"], 7)];
    for (lines, status) in cases {
        let store = &Store::new();
        write(
            store,
            &String::from_iter(
                lines
                    .iter()
                    .map(|it| job(&format!("'{it}'"), "@daily", "true")),
            ),
        );
        assert_eq!(change(store, "--pause a --for 3d")[0], 0);
        let before = store.status("a")["pause"].take();
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env_clear().env("PATH", &path);
        shell.env("STATUS", status.to_string());
        shell.env("LEASEHOLD_URL", store.url());
        let said = finish(shell.current_dir(store.path()));
        assert_eq!(said.code(), status, "{said:?}");
        let during = fs::read(store.path().join("during")).unwrap();
        let during: Value = serde_json::from_slice(&during).unwrap();
        assert_eq!(names(&during["paused"]), json!(lines));
        assert_eq!(check(store)[1], json!(["a"]));
        assert_eq!(store.status("a")["pause"], before);
        // A pause is no record, so it must not hide an empty store from a monitor.
        assert_eq!(store.ask(["jobs", "--check"]).code(), 1);
    }
}

fn sleep_until(second: u64) {
    let time = UNIX_EPOCH + Duration::from_secs(second);
    thread::sleep(time.duration_since(SystemTime::now()).unwrap_or_default());
}

/// Two runners go through a pause of two whole minutes, which ends by itself. One is `other_cli`.
fn run_through_a_pause(store: &Store, other_cli: &Path) {
    let options = [
        "old",
        "new",
        "overlaps --allow-overlap",
        "quiet --no-record",
    ];
    let log = "echo $LEASEHOLD_NAME $LEASEHOLD_OCCURRENCE >> runs";
    write(store, &options.map(|it| job(it, "* * * * *", log)).concat());
    age_file(store);
    assert_eq!(ask(store, "crontab run --now old").code(), 0);
    fs::write(store.path().join("runs"), "").unwrap();
    let runs = || fs::read_to_string(store.path().join("runs")).unwrap();

    let first_run = (seconds() / 60 + 3) * 60;
    let pause = format!("--pause --for {}s", first_run - 45 - seconds());
    let all = json!(["old", "new", "overlaps", "quiet"]);
    assert_eq!(change(store, &pause), json!([0, all, []]));
    let runners = [Path::new(CURRENT), other_cli].map(|cli| {
        let mut runner = Command::new(cli);
        runner
            .args(["crontab", "run", FILE])
            .env_remove("LEASEHOLD_URL");
        Running::start(runner.current_dir(store.path()))
    });
    for minute in [first_run - 120, first_run - 60] {
        assert_eq!(check(store), json!([0, all, [], []]));
        sleep_until(minute);
        let time = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(minute)).to_string();
        let is_skip = |it: &&str| it.contains(&format!("{} +00:00 is skipped", &time[11..19]));
        wait_until("both runners have skipped every line", || {
            (runners.iter()).all(|it| it.stderr().lines().filter(is_skip).count() == options.len())
        });
    }
    sleep_until(first_run - 20);
    assert_eq!(check(store), json!([0, [], ["new", "overlaps"], []]));
    assert_eq!(runs(), "");

    wait_until("every line has run", || {
        runs().lines().count() >= options.len()
    });
    runners.iter().for_each(|it| it.signal(Signal::SIGTERM));
    assert_eq!(runners.map(|it| it.end().code()), [0, 0]);
    let time = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(first_run));
    let mut runs = Vec::from_iter(runs().lines().map(String::from));
    runs.sort();
    assert_eq!(
        runs,
        ["new", "old", "overlaps", "quiet"].map(|it| format!("{it} {time}"))
    );
    assert_eq!(check(store), json!([0, [], [], []]));
}

on_deployments! {
    #[ignore = "soak"]
    two_runners_obey_a_pause_of_their_whole_crontab: jobs =>
        |kind| run_through_a_pause(&Store::on(kind), Path::new(CURRENT));
    slow: redis;
}

on_deployments! {
    #[ignore = "release"]
    released_and_new_runners_obey_a_pause_of_their_whole_crontab: jobs => |kind| {
        let (store, released) = (&Store::on(kind), previous_cli());
        run_through_a_pause(store, &released);
        // It also reads the copy that a long pause makes of a run.
        let read = |cli: &Path| {
            let mut jobs = Command::new(cli);
            let said = finish(jobs.args(["jobs", "new", "--json", "--url", &store.url()]));
            let mut run = said.json()["jobs"][0]["last_run"].take();
            // The previous release lacks this field.
            run.as_object_mut().unwrap().remove("unconfirmed");
            run
        };
        let before = read(Path::new(CURRENT));
        assert_eq!(change(store, "--pause --for 30d")[0], 0);
        assert!(store.status("leasehold-job.new").to_string().contains(",hold="));
        assert!(before.is_object() && read(&released) == before, "{before}");
    };
}
