//! `run --cron` and `leasehold schedule`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_testkit::{
    on_deployments,
    servers::{EtcdCluster, RedisServer, refusing_address},
};
use nix::sys::signal::Signal;

use super::{ask, record, wait_for};
use crate::{
    kit::{Running, Said, Store, bare, finish},
    terminal::Terminal,
};

/// A daily schedule in UTC, and its latest occurrence.
#[derive(Clone)]
pub(super) struct Daily {
    pub(super) expression: String,
    pub(super) occurrence: String,
}

impl Daily {
    pub(super) fn minutes_ago(minutes: u64) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let minute = now.as_secs() / 60 - minutes;
        let at = UNIX_EPOCH + Duration::from_secs(minute * 60);
        Self {
            expression: format!("{} {} * * *", minute % 60, minute / 60 % 24),
            occurrence: format!("{}\n", humantime::format_rfc3339_seconds(at)),
        }
    }

    pub(super) fn command(&self, store: &Store, options: &str) -> Command {
        let line = format!("run job --timezone UTC {options} --cron");
        store.command(line.split_whitespace().chain([&*self.expression]))
    }

    pub(super) fn start(&self, store: &Store, options: &str, command: &[&str]) -> Running {
        Running::start(self.command(store, options).arg("--").args(command))
    }

    /// Prints the occurrence if it runs, and exits with `status`.
    pub(super) fn call(&self, store: &Store, options: &str, status: u8) -> Running {
        let script = format!("echo $LEASEHOLD_OCCURRENCE; exit {status}");
        self.start(store, options, &["sh", "-c", &script])
    }

    pub(super) fn runs(&self, store: &Store, options: &str, status: u8) -> bool {
        let said = self.call(store, options, status).end();
        let has_run = said.stdout == self.occurrence;
        assert_eq!(
            said.code(),
            i32::from(status) * i32::from(has_run),
            "{said:?}"
        );
        has_run
    }
}

/// Each step is a new schedule with a later occurrence, which stands for the passing of time.
fn each_occurrence_runs_once(store: &Store) {
    let [first, second, third, fourth] = [40, 30, 20, 0].map(Daily::minutes_ago);
    let race = [(); 3].map(|()| first.call(store, "", 0)).map(Running::end);
    assert!(race.iter().all(|it| it.code() == 0), "{race:?}");
    assert_eq!(race.map(|it| it.stdout).concat(), first.occurrence);
    assert_eq!(ask(store, "release --force job --yes").code(), 0);
    assert!(!first.runs(store, "", 0));

    assert!(second.runs(store, "", 3) && !second.runs(store, "--retry-failed", 0));
    assert_eq!(ask(store, "jobs --check job").code(), 1);
    assert!(second.runs(store, "--now", 0) && !second.runs(store, "", 0));
    assert_eq!(ask(store, "jobs --check job").code(), 0);

    assert!(third.runs(store, "--retry-failed", 3) && third.runs(store, "--retry-failed", 0));
    assert_eq!(ask(store, "release --force job --yes").code(), 0);
    assert!(!third.runs(store, "--retry-failed", 0));

    assert!(fourth.runs(store, "", 0) && !first.runs(store, "", 0));
    let job = record(store);
    assert_eq!(job["cron"], format!("{} UTC", fourth.expression));
    assert_eq!(
        job["due_at"].as_str().unwrap()[10..19],
        fourth.occurrence[10..19]
    );
    assert_eq!(
        ask(store, "list --json").json()["locks"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

on_deployments! {
    #[ignore = "soak"]
    each_occurrence_runs_once: jobs => |kind| each_occurrence_runs_once(&Store::on(kind));
    short: file redis;
    slow: postgres etcd;
}

/// A restart gives every lease its full length again, as an election does.
#[test]
#[ignore = "slow"]
fn an_etcd_restart_neither_repeats_an_occurrence_nor_blocks_the_next() {
    let mut cluster = EtcdCluster::start(1);
    let store = &Store::at(&cluster.url());
    let [first, second] = [20, 0].map(Daily::minutes_ago);
    assert!(first.runs(store, "", 0));
    cluster.kill(0);
    cluster.start_again(0);
    assert!(!first.runs(store, "--connect-timeout 60s", 0));
    assert!(second.runs(store, "", 0));
}

#[test]
fn a_live_run_blocks_the_next_occurrence_and_a_killed_one_is_not_repeated() {
    let (store, [first, second]) = (&Store::new(), [20, 0].map(Daily::minutes_ago));
    let run = first.start(
        store,
        "--retry-failed --ttl 12s",
        &["sh", "-c", &store.script()],
    );
    store.wait_begun();
    let blocked = second.call(store, "", 0).end();
    assert_eq!((blocked.code(), blocked.stdout.as_str()), (124, ""));
    assert!(blocked.stderr.contains("can still run it"), "{blocked:?}");
    store.let_end();
    assert_eq!(run.end().code(), 0);
    let killed = second.start(store, "", &["sleep", "300"]);
    wait_for(store, "running");
    killed.signal(Signal::SIGKILL);
    killed.end();
    wait_for(store, "crashed");
    assert!(!second.runs(store, "--retry-failed", 0));
}

#[test]
fn a_maximum_hold_ends_a_hung_run_so_that_the_next_occurrence_runs() {
    let (store, [first, second]) = (&Store::new(), [20, 0].map(Daily::minutes_ago));
    let hung = first.start(store, "--max-hold 1s", &["sleep", "300"]).end();
    assert_eq!(hung.code(), 123, "{hung:?}");
    assert_eq!(record(store)["last_run"]["outcome"], "terminated");
    assert!(!first.runs(store, "", 0) && second.runs(store, "--max-hold 1m", 0));
}

#[test]
fn a_call_after_the_deadline_needs_no_store_and_explains_itself_on_a_terminal() {
    let (store, daily) = (
        &Store::at(&format!("redis://{}", refusing_address())),
        Daily::minutes_ago(61),
    );
    let said = daily.call(store, "", 0).end();
    assert_eq!(
        (said.code(), said.stdout + &said.stderr),
        (0, String::new())
    );
    let mut terminal = Terminal::new(store);
    let line = format!(
        "$LEASEHOLD run job --cron '{}' --timezone UTC -- true",
        daily.expression
    );
    terminal.press(&format!("{line}; echo exit $?\n"));
    terminal.wait_for("exit 0");
    assert!(terminal.text().contains("past the deadline of 1 h"));
    assert!(daily.runs(&Store::new(), "--deadline 2h", 0));
}

#[test]
fn a_command_that_cannot_start_is_recorded_and_leaves_its_occurrence_unused() {
    let (store, daily) = (&Store::new(), Daily::minutes_ago(0));
    // The first is found out before the lock is taken, and the second under it.
    let broken = store.path().join("broken");
    fs::write(&broken, "#!/no/such/interpreter\n").unwrap();
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o755)).unwrap();
    for command in ["/no/such/script", broken.to_str().unwrap()] {
        let status = daily.start(store, "", &[command]).end().code();
        assert_eq!(record(store)["last_run"]["status"], status);
    }
    let said = daily.call(store, "", 0).end();
    assert_eq!(said.stdout + &said.stderr, daily.occurrence);
    assert_eq!(
        daily.start(store, "", &["/no/such/script"]).end().code(),
        127
    );
    assert_eq!(record(store)["summary"], "succeeded");
}

#[test]
fn a_client_that_may_not_write_markers_runs_nothing_and_is_told_their_name() {
    let server = RedisServer::start();
    let user = "ACL SETUSER cron on >pw +@all &* ~lock:job ~lock:{* ~lock:~*";
    assert_eq!(server.cli(&user.split(' ').collect::<Vec<_>>()), "OK");
    let (daily, url) = (Daily::minutes_ago(0), server.url());
    let said = daily
        .call(&Store::at(&url.replace("://", "://cron:pw@")), "", 0)
        .end();
    assert_eq!((said.code(), said.stdout.as_str()), (125, ""));
    assert!(said.stderr.contains("leasehold-run.job: allow"), "{said:?}");
    assert!(daily.runs(&Store::at(&url), "", 0));
}

fn schedule(expression: &str, options: &str) -> Said {
    let mut command = bare();
    // As in a container without zone files.
    command.env("TZDIR", env!("CARGO_MANIFEST_DIR"));
    finish(
        command
            .args(["schedule", expression])
            .args(options.split(' ')),
    )
}

#[test]
fn the_documented_schedule_is_printed_without_zone_files() {
    let page = include_str!("../../../../../docs/job-rules.md");
    let sample = page.split_once("$ leasehold schedule '").unwrap().1;
    let (expression, sample) = sample.split_once("' ").unwrap();
    let (options, sample) = sample.split_once('\n').unwrap();
    let said = schedule(expression, options);
    assert_eq!(
        said.stdout + &said.stderr,
        sample.split_once("```").unwrap().0
    );
    let leap_day = schedule("0 0 29 2 *", "--timezone UTC --json --after 2026-01-01");
    assert_eq!(
        leap_day.json()["occurrences"][1]["at"],
        "2032-02-29T00:00:00Z"
    );
    assert!(leap_day.stderr.contains("366 days or more"), "{leap_day:?}");
    let quartz = schedule("0 12 ? * 2-6", "--timezone UTC");
    assert!(
        quartz.code() == 0 && quartz.stderr.contains("Quartz"),
        "{quartz:?}"
    );
}

#[test]
fn a_wrong_schedule_is_refused_with_its_fix() {
    for (options, fix) in [
        ("--cron @daily", "--timezone Europe/Berlin"),
        ("--cron @daily --timezone Berlin", "IANA"),
        ("--cron 0_0_6_*_*_* --timezone UTC", "remove the seconds"),
        ("--cron 0_0_31_4_* --timezone UTC", "never fires"),
        ("--cron @daily --timezone UTC --deadline 0s", "from 1s"),
        ("--cron @daily --timezone UTC --unaligned", "--unaligned"),
        ("--cron @daily --timezone UTC --once-per 1d", "--once-per"),
        ("--cron @daily --timezone UTC --no-wait", "--no-wait"),
        ("--once-per 1d --wait 1s", "--wait"),
        ("--once-per 1d --also other", "--also"),
        ("--once-per 1d --skip-if-busy", "--skip-if-busy"),
        ("--cron 0_22-6_*_*_* --timezone UTC", "the hour field"),
        ("--once-per 1d --timezone UTC", "--timezone"),
        ("--once-per 1d --deadline 1h", "--deadline"),
        ("--once-per 1mo", "use --cron"),
        ("--once-per 1year", "use --cron"),
        ("--once-per @daily", "use --cron"),
        ("--overdue-after 1h", "--cron"),
    ] {
        let line = format!("run job {options} -- echo ran");
        let said = Store::new().ask(line.split(' ').map(|it| it.replace('_', " ")));
        assert_eq!((said.code(), said.stdout.as_str()), (125, ""), "{options}");
        assert!(said.stderr.contains(fix), "{options}: {said:?}");
    }
}

#[test]
fn now_neither_waits_nor_skips_whatever_the_jobs_options_say() {
    let daily = Daily::minutes_ago(30);
    for options in ["--now --wait 1h", "--now --skip-if-busy"] {
        assert!(daily.runs(&Store::new(), options, 0));
        let store = &Store::new();
        assert_eq!(ask(store, "acquire job --ttl 1h").code(), 0);
        assert_eq!(daily.call(store, options, 0).end().code(), 124);
    }
}
