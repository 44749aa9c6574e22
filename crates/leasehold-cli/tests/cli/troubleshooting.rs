//! Each symptom in the manual's "Troubleshooting" and "Monitoring scheduled jobs" is provoked, and
//! its command prints what the page shows.

use std::{
    fs,
    os::unix::fs::symlink,
    process::Command,
    time::{Duration, SystemTime},
};

use leasehold_testkit::{
    deployments::Kind,
    proxy::Proxy,
    servers::{Data, RedisServer},
};
use tokio::runtime::Runtime;

use super::kit::{Running, Said, Store, finish, wait_until};

const PAGE: &str = concat!(
    include_str!("../../../../docs/operations.md"),
    include_str!("../../../../docs/scheduled-jobs.md")
);

/// A `console` block of the page.
struct Sample {
    arguments: &'static str,
    output: &'static str,
}

impl Sample {
    /// The first sample below this heading.
    fn under(heading: &str) -> Self {
        let (_, section) = PAGE.split_once(&format!("# {heading}\n")).unwrap();
        let (_, block) = section.split_once("```console\n$ leasehold ").unwrap();
        let (block, _) = block.split_once("```").unwrap();
        let (arguments, output) = block.split_once('\n').unwrap();
        Self { arguments, output }
    }

    /// Runs the command, with `store` in place of the page's.
    fn run(&self, store: &Store) -> Said {
        let words = self.arguments.split(' ');
        store.ask(words.map(|word| word.replace("redis://locks.internal", &store.url())))
    }

    fn check(&self, store: &Store) {
        self.assert_shows(&self.run(store));
    }

    /// A sample with `...` is an excerpt. Any other must be the whole output.
    fn assert_shows(&self, said: &Said) {
        let printed = format!("{}{}", said.stderr, said.stdout);
        let printed = without_figures(&printed, &host_name());
        if self.output.contains("...\n") {
            let shown = without_figures(&self.output.replace("...\n", ""), "web-1");
            let is_excerpt = printed.windows(shown.len()).any(|it| it == shown);
            assert!(is_excerpt, "{shown:#?} is not in {printed:#?}");
        } else {
            assert_eq!(printed, without_figures(self.output, "web-1"));
        }
    }
}

fn host_name() -> String {
    let said = finish(Command::new("uname").arg("-n"));
    said.stdout.trim().to_owned()
}

/// The lines of `text` without the host's name, numbers and units of time.
fn without_figures(text: &str, host: &str) -> Vec<String> {
    let is_figure = |word: &str| {
        word.starts_with(|it: char| it.is_ascii_digit())
            || ["ms", "s", "m", "h", "d"].contains(&word)
    };
    let strip = |line: &str| {
        let words = line.split_whitespace();
        Vec::from_iter(words.filter(|it| *it != host && !is_figure(it))).join(" ")
    };
    text.lines().map(strip).collect()
}

/// Starts `leasehold ARGUMENTS`, whose last word is a program that lasts until [`Store::let_end`].
fn start(store: &Store, arguments: &str) -> Running {
    let program = arguments.rsplit(' ').next().unwrap();
    // Linking to the shell avoids executing a file that a concurrent fork may have open for writing.
    let _ = symlink("/bin/sh", store.path().join(program));
    fs::write(store.path().join("work"), store.script()).unwrap();
    let mut command = store.command(arguments.split(' ').chain(["work"]));
    let running = Running::start(command.current_dir(store.path()));
    store.wait_begun();
    running
}

#[test]
fn a_stuck_lock_shows_its_holder_and_can_be_force_released() {
    let store = Store::on(Kind::Redis);
    let holder = start(&store, "run backup -- ./backup.sh");
    Sample::under("A lock is stuck").check(&store);
    Sample::under("A holder hangs").check(&store);
    assert_eq!(holder.end().code(), 123);
    assert!(!store.is_held("backup"));
}

#[test]
fn a_forgotten_lock_is_listed() {
    let store = Store::on(Kind::Redis);
    let _holder = start(&store, "run exports/7 -- ./server");
    Sample::under("A lock was never released").check(&store);
}

/// The command that is stopped gets a short TTL, which saves waiting for the default one.
#[test]
fn an_outage_stops_the_command_unless_the_ttl_covers_it() {
    let mut server = RedisServer::start_with(&["--appendfsync", "always"]);
    let [short, long] = [(); 2].map(|()| Store::at(&server.url()));
    let (sample, cure) = (
        Sample::under("An outage stopped my command"),
        Sample::under("Choosing a TTL"),
    );
    let survivor = start(&long, &cure.arguments.replacen("backup", "other", 1));
    let victim = start(&short, &sample.arguments.replace(" -- ", " --ttl 9s -- "));
    server.kill();
    let said = victim.end();
    assert_eq!(said.code(), 123);
    sample.assert_shows(&said);

    server.start_again(Data::Kept);
    let left = long.status("other")["holders"][0]["remaining_ms"].as_u64();
    assert!(left > Some(120_000), "{left:?}");
    long.let_end();
    assert_eq!(survivor.end().code(), 0);
}

#[test]
fn a_call_that_hangs_is_shown_as_a_waiter() {
    let store = Store::on(Kind::Redis);
    let _calls = [(); 2].map(|()| start(&store, "run invoices/42 -- ./server"));
    wait_until("one call waits", || store.waiters("invoices/42") == 1);
    Sample::under("A call hangs").check(&store);
}

#[test]
#[ignore = "slow"]
fn doctor_reports_a_slow_store() {
    let server = RedisServer::start();
    let runtime = Runtime::new().unwrap();
    let proxy = runtime.block_on(Proxy::start(server.address()));
    proxy.delay(Duration::from_millis(800));
    Sample::under("Overload").check(&Store::at(&format!("redis://{}", proxy.address())));
}

#[test]
fn the_lock_of_a_killed_test_is_listed() {
    let store = Store::on(Kind::Redis);
    drop(start(&store, "run orders/1 --ttl 10m -- ./tests"));
    Sample::under("Tests wait for a TTL").check(&store);
}

/// Runs a daily job that is due now, and whose command exits with `status`.
fn run_job(store: &Store, arguments: &str, status: i32) {
    let now = humantime::format_rfc3339(SystemTime::now()).to_string();
    let schedule = format!("{} {} * * *", &now[14..16], &now[11..13]);
    let job = format!("run {arguments} --timezone UTC --cron");
    let command = format!("exit {status}");
    let said = store.ask(job.split(' ').chain([&schedule, "-c", &command]));
    assert_eq!(said.code(), status, "{said:?}");
}

#[test]
fn jobs_shows_a_failed_run() {
    let store = Store::on(Kind::Redis);
    run_job(&store, "report", 3);
    Sample::under("A job did not run").check(&store);
}

#[test]
fn the_check_for_monitors_prints_and_exits_as_its_page_shows() {
    let store = Store::new();
    run_job(&store, "backup", 0);
    run_job(&store, "report", 3);
    let sample = Sample::under("Monitoring scheduled jobs");
    let (table, status) = sample.output.split_once("$ echo $?\n").unwrap();
    let said = sample.run(&store);
    assert_eq!(said.code().to_string(), status.trim());
    assert_eq!(
        without_figures(&said.stdout, &host_name()),
        without_figures(&table.replace("web-2", "web-1"), "web-1")
    );
}

#[test]
fn status_shows_the_last_failure_as_its_page_does() {
    let store = Store::new();
    run_job(&store, "report", 3);
    run_job(&store, "report --now", 0);
    let sample = Sample::under("Finding a failure after the job has recovered");
    let said = sample.run(&store);
    let failure = |text: &str, host: &str| {
        let line = text.lines().find(|it| it.contains("last failure:"));
        without_figures(&line.expect(text).replace(',', ""), host)
    };
    assert_eq!(
        failure(&said.stdout, &host_name()),
        failure(sample.output, "web-2")
    );
}
