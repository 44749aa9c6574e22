//! Cron schedules against independent implementations: Debian's cron daemon, and systemd's calendar.

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{deployments::Kind, platform, servers::require};

use super::ask;
use crate::kit::{Running, Store, bare, finish};

/// Starts a daemon that sees only `crontab`, as a machine with a name and a boot id of its own.
fn start_daemon(store: &Store, host: &str) -> Running {
    let boot = "set -e; r=/proc/sys/kernel/random; cat $r/uuid > $0.id; mount --bind $0.id $r/boot_id
        for it in /run /etc/cron.d /var/spool/cron/crontabs; do mount -t tmpfs -o mode=755 none $it; done
        mount --bind crontab /etc/crontab; hostname $0; exec \"$@\"";
    let mut command = platform::unshare("--mount --uts");
    command.args(["sh", "-c", boot, host]);
    Running::start(
        command
            .arg(require("cron"))
            .arg("-f")
            .current_dir(store.path()),
    )
}

#[test]
#[ignore = "soak"]
fn three_cron_daemons_run_each_minute_once_on_every_store() {
    platform::require_root();
    // The file store serves one machine.
    let kinds = Kind::with("jobs").filter(|it| it.has("network"));
    let stores = Vec::from_iter(kinds.map(Store::on));
    let line = |store: &Store| {
        let (leasehold, folder) = (env!("CARGO_BIN_EXE_leasehold"), store.path().display());
        // Connecting to a bucket writes one object, and SeaweedFS delays concurrent writes by 2 s.
        let is_bucket = store.url().starts_with("s3:");
        let timeout = if is_bucket { "15s" } else { "5s" };
        format!(
            "* * * * * root cd {folder}; {leasehold} -q --url '{}' run job --cron '* * * * *' \
             --timezone Europe/Berlin --connect-timeout {timeout} \
             -- sh -c 'echo $LEASEHOLD_OCCURRENCE >> runs' 2>> errors; echo $? >> statuses\n",
            store.url()
        )
    };
    fs::write(
        stores[0].path().join("crontab"),
        String::from_iter(stores.iter().map(line)),
    )
    .unwrap();
    let daemons = ["web-1", "web-2", "web-3"].map(|host| start_daemon(&stores[0], host));
    let read =
        |store: &Store, file| fs::read_to_string(store.path().join(file)).unwrap_or_default();
    let begun = Instant::now();
    while stores
        .iter()
        .any(|it| read(it, "statuses").lines().count() < 9)
    {
        assert!(begun.elapsed().as_secs() < 300, "{}", daemons[0].stderr());
        thread::sleep(Duration::from_millis(200));
    }
    drop(daemons);
    for store in &stores {
        assert_eq!(read(store, "errors"), "");
        assert!(read(store, "statuses").lines().all(|it| it == "0"));
        let runs = read(store, "runs");
        let times: Vec<_> = runs
            .lines()
            .map(|it| humantime::parse_rfc3339(it).unwrap())
            .collect();
        let is_next = |pair: &[_]| pair[0] + Duration::from_secs(60) == pair[1];
        assert!(times.len() >= 3 && times.windows(2).all(is_next), "{runs}");
        let said = ask(store, "jobs --check job");
        assert_eq!(said.code(), 0, "{said:?}");
        eprintln!("{runs}{}", said.stdout);
    }
}

/// The occurrences of 2026 in UTC, as `2026-01-01T06:00:00Z`.
fn ours(expression: &str, zone: &str, count: usize) -> BTreeSet<String> {
    // A debug build takes seconds for the longest list, which a busy machine stretches to a minute.
    const PAGE: usize = 2000;
    let mut all = BTreeSet::<String>::new();
    for listed in (0..count).step_by(PAGE) {
        let after = all.last().map_or("2026-01-01", String::as_str);
        let size = PAGE.min(count - listed);
        let options = format!("--timezone {zone} --after {after} --json -n {size}");
        let said = finish(
            bare()
                .args(["schedule", expression])
                .args(options.split(' ')),
        );
        let page = said.json()["occurrences"].take();
        let page = page.as_array().unwrap().iter();
        all.extend(page.map(|it| it["at"].as_str().unwrap().to_owned()));
    }
    all.retain(|it| it.starts_with("2026"));
    all
}

fn systemds(calendar: &str, zone: &str, count: usize) -> BTreeSet<String> {
    let mut command = Command::new(require("systemd-analyze"));
    command
        .args(["calendar", "--base-time=2026-01-01 00:00:00 UTC"])
        .env("TZ", zone);
    let said = finish(command.arg(format!("--iterations={count}")).arg(calendar));
    let times = said
        .stdout
        .lines()
        .filter_map(|it| it.split_once("(in UTC): "));
    let all = times.map(|it| format!("{}T{}Z", &it.1[4..14], &it.1[15..23]));
    all.filter(|it| it.starts_with("2026")).collect()
}

/// Cron runs a fixed time that the clock skips, and repeats a wildcard's hour. Systemd does neither.
#[test]
#[ignore = "needs systemd-analyze"]
fn a_year_of_occurrences_agrees_with_systemd_except_when_the_clocks_change() {
    let mut differences = Vec::new();
    for zone in ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"] {
        for (expression, calendar, count) in [
            ("0 6 * * 1-5", "Mon..Fri 06:00", 270),
            ("0 9,17 * * *", "09,17:00", 740),
            ("*/5 8-18 * * *", "08..18:00/5", 48_400),
            ("0 9-17 * * 1-5", "Mon..Fri 09..17:00", 2400),
            // With `00/6`, systemd 252 loops at the gap in Santiago.
            ("0 */6 * * *", "00,06,12,18:00", 1470),
            ("0 0 1 * *", "*-*-01 00:00", 13),
            ("0 0 */2 * *", "*-*-01/2 00:00", 190),
            ("@hourly", "hourly", 8800),
            ("30 2 * * *", "02:30", 370),
        ] {
            let (ours, theirs) = (
                ours(expression, zone, count),
                systemds(calendar, zone, count),
            );
            assert!(ours.len() > count * 9 / 10, "{expression}");
            let describe = |at| {
                let who = if ours.contains(at) { "cron" } else { "systemd" };
                format!("{zone} {expression}: {at} only in {who}")
            };
            differences.extend(ours.symmetric_difference(&theirs).map(describe));
        }
    }
    let expected = [
        "Europe/Berlin @hourly: 2026-10-25T01:00:00Z only in cron",
        "Europe/Berlin 30 2 * * *: 2026-03-29T01:00:00Z only in cron",
        "America/Santiago @hourly: 2026-04-05T03:00:00Z only in cron",
    ];
    assert_eq!(differences, expected);
}
