//! `--once-per`, its options and `--at-least` on every store that has a minimum hold.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{deployments::Kind, on_deployments};
use nix::sys::signal::Signal;

use crate::kit::{Marker, Running, Said, Store, wait_until};

/// Starts `leasehold ARGUMENTS` as a pod would: on a machine with a boot id of its own.
fn start(store: &Store, arguments: &str) -> Running {
    if store.url().starts_with("file:") {
        return store.start(arguments.split(' '));
    }
    let script = "r=/proc/sys/kernel/random; cat $r/uuid > $$.id; \
                  mount --bind $$.id $r/boot_id && exec \"$0\" \"$@\"";
    let mut command = leasehold_testkit::platform::unshare("--mount");
    command.args(["sh", "-c", script]);
    command
        .arg(env!("CARGO_BIN_EXE_leasehold"))
        .args(arguments.split(' '));
    Running::start(
        command
            .env("LEASEHOLD_URL", store.url())
            .current_dir(store.path()),
    )
}

/// A stall of the server can outlast a TTL of 3 s. The call then fails, but must leave its period to
/// the next one, so the scenarios retry it once.
fn retry_if_granted_too_late<T>(
    first: Result<T, Said>,
    retry: impl FnOnce() -> Result<T, Said>,
) -> Result<T, Said> {
    match first {
        Err(said) if said.code() == 122 && said.stderr.contains("granted too late") => retry(),
        other => other,
    }
}

/// Runs `leasehold ARGUMENTS` on `hosts` machines at once.
fn outcomes(store: &Store, arguments: &str, hosts: usize) -> Vec<Said> {
    let all: Vec<_> = (0..hosts).map(|_| start(store, arguments)).collect();
    let end = |run: Running| match run.end() {
        said if said.code() == 0 => Ok(said),
        said => Err(said),
    };
    let outcome = |run: Running| {
        let ended = retry_if_granted_too_late(end(run), || end(start(store, arguments)));
        ended.unwrap_or_else(|said| said)
    };
    all.into_iter().map(outcome).collect()
}

/// Starts `job` on `hosts` machines at once; how many ran it.
fn runs(store: &Store, job: &str, hosts: usize) -> usize {
    let all = outcomes(store, &format!("{job} -- echo"), hosts).into_iter();
    let all = all.inspect(|said| assert_eq!(said.code(), 0, "{said:?}"));
    all.map(|said| said.stdout.len()).sum()
}

/// Kills a run of `job` that has worked for `time`. Returns the time of its call.
fn crash(store: &Store, job: &str, time: Duration) -> Instant {
    let marker = Marker::new();
    let launch = || {
        let called = Instant::now();
        let mut run = start(store, &format!("{job} -- sleep {}", marker.text()));
        wait_until("it starts", || marker.alive() == 1 || run.has_ended());
        if run.has_ended() {
            Err(run.end())
        } else {
            Ok((run, called))
        }
    };
    let launched = retry_if_granted_too_late(launch(), launch);
    let (run, called) = launched.unwrap_or_else(|said| panic!("{job}: {said:?}"));
    thread::sleep(time);
    run.signal(Signal::SIGKILL);
    marker.wait_alive(0);
    called
}

fn hours_left(store: &Store, name: &str) -> u64 {
    let left = &store.status(name)["holders"][0]["remaining_ms"];
    left.as_u64().unwrap_or(0).div_ceil(3_600_000)
}

fn a_crash_costs_no_later_period(store: &Store, name: &str, work: Duration) {
    const PERIOD: Duration = Duration::from_secs(20);
    let job = format!("run {name} --ttl 3s --once-per 20s");
    let first = crash(store, &job, work);
    for period in 1..3 {
        thread::sleep((PERIOD * period).saturating_sub(first.elapsed()));
        assert_eq!(runs(store, &job, 3), 1, "{name} in period {period}");
    }
}

fn a_monthly_job_uses_up_its_period_even_if_it_fails(store: &Store) {
    let job = "run monthly --once-per 30d";
    assert_eq!(start(store, &format!("{job} -- false")).end().code(), 1);
    crash(store, "run crashed --once-per 30d", Duration::ZERO);
    for name in ["monthly", "crashed"] {
        assert!((360..400).contains(&hours_left(store, name)), "{name}");
        assert_eq!(runs(store, &format!("run {name} --once-per 30d"), 1), 0);
    }
}

fn a_failed_or_crashed_run_can_be_retried(store: &Store) {
    let job = "run retried --ttl 3s --once-per 7d --retry-failed";
    let failed = &outcomes(store, &format!("{job} -- false"), 1)[0];
    assert_eq!(failed.code(), 1, "{failed:?}");
    crash(store, job, Duration::ZERO);
    assert_eq!(runs(store, job, 3), 1);
    assert_eq!(runs(store, job, 1), 0);
    assert!((84..94).contains(&hours_left(store, "retried")));
}

fn an_unaligned_job_holds_for_a_full_period(store: &Store) {
    let job = "run interval --once-per 10h --unaligned";
    assert_eq!(runs(store, job, 3), 1);
    assert!((10..=11).contains(&hours_left(store, "interval")));
}

/// Three hosts tick a third of a period apart; the first run crashes.
fn staggered_timers_start_a_period_apart(store: &Store) {
    const PERIOD: Duration = Duration::from_secs(12);
    let job = "run staggered --ttl 3s --once-per 12s --unaligned";
    let first = crash(store, job, Duration::ZERO);
    // The last run started at some time between its call and its end.
    let (mut last, mut starts, mut tick) = (first..Instant::now(), 1, 0);
    while starts < 3 {
        tick += 1;
        thread::sleep((PERIOD / 3 * tick).saturating_sub(first.elapsed()));
        let called = Instant::now();
        if runs(store, job, 1) == 1 {
            let gap = last.start.elapsed();
            assert!(gap >= PERIOD * 5 / 6, "it ran again within {gap:?}");
            last = called..Instant::now();
            starts += 1;
        } else {
            let gap = called.duration_since(last.end);
            assert!(gap < PERIOD * 3 / 2, "it was still skipped after {gap:?}");
        }
    }
}

fn a_waiter_s_minimum_hold_starts_with_its_guard(store: &Store) {
    let lease = store.ask(["acquire", "handed", "--ttl", "10m"]).stdout;
    let marker = Marker::new();
    let waiter = start(
        store,
        &format!("run handed --at-least 10h -- sleep {}", marker.text()),
    );
    wait_until("it waits", || store.waiters("handed") == 1);
    store.pause(&waiter);
    assert_eq!(store.ask(["release", lease.trim()]).code(), 0);
    assert!(hours_left(store, "handed") <= 1);
    waiter.signal(Signal::SIGCONT);
    marker.wait_alive(1);
    waiter.signal(Signal::SIGKILL);
    waiter.end();
    assert!(hours_left(store, "handed") >= 10);
}

fn all_scenarios(kind: Kind) {
    let store = &Store::on(kind);
    assert_eq!(runs(store, "run first", 1), 1);
    thread::scope(|scope| {
        scope.spawn(|| a_crash_costs_no_later_period(store, "early", Duration::ZERO));
        scope.spawn(|| a_crash_costs_no_later_period(store, "late", Duration::from_secs(15)));
        scope.spawn(|| a_monthly_job_uses_up_its_period_even_if_it_fails(store));
        scope.spawn(|| a_failed_or_crashed_run_can_be_retried(store));
        scope.spawn(|| an_unaligned_job_holds_for_a_full_period(store));
        scope.spawn(|| staggered_timers_start_a_period_apart(store));
        scope.spawn(|| a_waiter_s_minimum_hold_starts_with_its_guard(store));
    });
}

#[test]
fn periodic_jobs_in_a_file() {
    let store = &Store::new();
    a_monthly_job_uses_up_its_period_even_if_it_fails(store);
    a_failed_or_crashed_run_can_be_retried(store);
    an_unaligned_job_holds_for_a_full_period(store);
    a_waiter_s_minimum_hold_starts_with_its_guard(store);
}

#[test]
fn a_ttl_that_leaves_no_skew_tolerance_is_warned_of() {
    let stderr = |options: &str| {
        let said = Store::new().ask(format!("run job {options} -- echo").split(' '));
        assert_eq!((said.code(), said.stdout.as_str()), (0, "\n"), "{said:?}");
        said.stderr
    };
    let warning = stderr("--once-per 1m");
    assert!(warning.contains("no tolerance for clock skew"), "{warning}");
    assert!(warning.contains("set the TTL to 15s or less"), "{warning}");
    assert_eq!(stderr("--once-per 1m --ttl 29s"), "");
    assert_eq!(stderr("--once-per 1m --unaligned"), "");
    let warning = stderr("--once-per 30s --unaligned");
    assert!(warning.contains("set the TTL to 7.5s or less"), "{warning}");
}

#[test]
fn a_command_that_cannot_start_does_not_use_up_its_period() {
    let store = Store::new();
    let broken = store.path().join("broken");
    fs::write(&broken, "#!/no/such/interpreter\n").unwrap();
    fs::set_permissions(&broken, fs::Permissions::from_mode(0o755)).unwrap();
    let said = store.ask([
        "run",
        "job",
        "--once-per",
        "1h",
        "--",
        broken.to_str().unwrap(),
    ]);
    assert_eq!(said.code(), 127, "{said:?}");
    assert_eq!(runs(&store, "run job --once-per 1h", 1), 1);
}

#[test]
fn the_options_of_run_apply_to_a_periodic_job() {
    let store = Store::new();
    let ask = |line: &str| store.ask(line.split(' '));
    let said = ask("run job --once-per 1h --ttl 7s --label rollup -- printenv LEASEHOLD_TTL_MS");
    assert_eq!(said.stdout, "7000\n");
    assert_eq!(store.status("job")["holders"][0]["label"], "rollup");
    assert_eq!(ask("run job --once-per 1h -E 9 -- true").code(), 9);
    for invalid in [
        "--unaligned",
        "--retry-failed",
        "--once-per 999ms",
        "--once-per 367d --unaligned",
    ] {
        let said = ask(&format!("run other {invalid} -- true"));
        assert_eq!(said.code(), 125, "{said:?}");
    }
}

on_deployments! {
    #[ignore = "soak"]
    periodic_jobs: jobs => all_scenarios;
    slow: redis postgres etcd;
    except: file => "it frees a crashed holder at once; see `periodic_jobs_in_a_file`";
}
