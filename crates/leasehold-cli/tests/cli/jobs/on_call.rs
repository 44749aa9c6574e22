//! Three hosts share a crontab. After each event, `jobs`, the page and the alerts must agree.

use std::{
    thread,
    time::{Duration, Instant},
};

use leasehold_testkit::{deployments::Kind, on_deployments, servers::RedisServer};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{alerts::assert_alerts, ask, record, wait_for};
use crate::{
    browser::Browser,
    kit::{Running, Store, wait_until},
    pictures::pictures,
    serve::Page,
};

const HOSTS: [&str; 3] = ["web-1", "web-2", "web-3"];
const TTL: Duration = Duration::from_secs(6);

struct Scenario {
    store: Store,
    period: Duration,
    page: Page,
    browser: Browser,
    watch: Running,
}

impl Scenario {
    fn new(url: &str, period: Duration) -> Self {
        leasehold_testkit::platform::require_linux();
        let store = Store::at(url);
        // A run that is over before the first poll of `watch` has no event for its end.
        let lease = ask(&store, "acquire marker --ttl 10m").stdout;
        let watch = store.start(["watch"]);
        wait_until("watch has polled", || !watch.stdout().is_empty());
        assert_eq!(store.ask(["release", lease.trim()]).code(), 0);
        let page = Page::start(&store, &[]);
        let mut browser = Browser::start(1280, 800);
        browser.open(&format!("http://{}/", page.address));
        browser.wait_for("!by('none').hidden");
        Self {
            watch,
            store,
            period,
            page,
            browser,
        }
    }

    /// Calls the job on `host`, and prints that name if it runs.
    fn call(&self, host: &str, options: &str, script: &str) -> Running {
        let line = format!(
            "run job --once-per {:?} --ttl {TTL:?} --grace 200ms {options}",
            self.period
        );
        run_on(&self.store, host, &line, &format!("hostname; {script}"))
    }

    /// Calls the job on every host, and returns the one run.
    fn tick(&self, script: &str) -> Running {
        let mut calls = Vec::from(HOSTS.map(|host| self.call(host, "", script)));
        let winner = || calls.iter().position(|it| !it.stdout().is_empty());
        wait_until("a host runs the job", || winner().is_some());
        let winner = winner().unwrap();
        let run = calls.remove(winner);
        for said in calls.into_iter().map(Running::end) {
            assert_eq!((said.code(), said.stdout.as_str()), (0, ""), "{said:?}");
        }
        run
    }

    fn expect(&mut self, host: &str, summary: &str, alerts: &[&str]) {
        let said = ask(&self.store, "jobs --check job");
        eprintln!("{}alerts: {alerts:?}", said.stdout);
        assert_eq!(said.code(), i32::from(!alerts.is_empty()), "{said:?}");
        let host = host.trim();
        assert!(
            said.stdout.contains(&format!("  {summary}  ")) && said.stdout.contains(host),
            "{said:?}"
        );
        for (column, text) in [(1, summary), (4, host)] {
            self.browser.wait_for(&format!(
                "by('jobs').rows[0].cells[{column}].textContent === '{text}'"
            ));
        }
        assert_alerts(&self.page.get("/metrics").text, alerts);
    }

    /// The lock is still taken, and nothing counts it as working.
    fn expect_idle(&mut self, kind: &str, state: &str) {
        let holder = self.store.status("job")["holders"][0].take();
        assert_eq!([&holder["kind"], &holder["state"]], [kind, state]);
        self.browser.wait_for(&format!(
            "locks.get('job')?.holders[0].state === '{state}' && jobNames.has('job') && !rows.size"
        ));
        let metrics = self.page.get("/metrics").text;
        assert!(
            metrics.contains(&format!("holders{{state=\"{state}\"}} 1\n")),
            "{metrics}"
        );
        assert!(metrics.contains("longest_hold_seconds 0\n"), "{metrics}");
        let history = self.page.json("/api/lock?name=job")["history"].take();
        assert_eq!(
            history.as_array().unwrap().last().unwrap()["stopped"],
            state
        );
        wait_until("watch reports it", || {
            self.watch
                .stdout()
                .contains(&format!("\"event\":\"{state}\""))
        });
    }

    fn three_hosts_share_a_crontab(mut self) {
        let (first, period) = (Instant::now(), self.period);
        let sleep_until =
            |tick: u32| thread::sleep((period * tick).saturating_sub(first.elapsed()));
        let host = self.tick("true").end().stdout;
        self.expect_idle("kept", "finished");
        self.expect(&host, "succeeded", &[]);
        let success = record(&self.store)["last_run"].take();

        sleep_until(1);
        let run = self.tick(&format!("{}; exit 3", self.store.script()));
        // Long enough for the first heartbeat to expire.
        thread::sleep(TTL * 2);
        self.expect(&run.stdout(), "running", &[]);
        self.store.let_end();
        let host = run.end().stdout;
        self.expect(&host, "failed (status 3)", &["JobFailed"]);

        sleep_until(2);
        let run = self.tick("exec sleep 300");
        wait_for(&self.store, "running");
        run.signal(Signal::SIGKILL);
        let host = run.end().stdout;
        wait_for(&self.store, "crashed");
        // The crash shows while the minimum hold still lasts.
        let refused = self.call("laptop", "--now", "true").end();
        assert_eq!((refused.code(), refused.stdout.as_str()), (124, ""));
        assert!(
            refused.stderr.contains("release --force job"),
            "{refused:?}"
        );
        self.expect_idle("held", "crashed");
        self.expect(&host, "crashed", &["JobFailed"]);

        sleep_until(3);
        assert_eq!(record(&self.store)["overdue"], false);
        thread::sleep(period / 2);
        wait_until("it is overdue", || record(&self.store)["overdue"] == true);
        self.expect(
            &host,
            "overdue, last run crashed",
            &["JobFailed", "JobOverdue"],
        );
        assert_eq!(record(&self.store)["last_success"], success);

        // The crashed run's lock is long over, so this needs no force-release.
        let rerun = self.call("laptop", "--now", "true").end();
        assert_eq!(rerun.code(), 0, "{rerun:?}");
        self.expect("laptop (by hand)", "succeeded", &[]);

        // The next period still runs. A rerun within it keeps late hosts out.
        sleep_until(4);
        assert_eq!(self.tick("exit 3").end().code(), 3);
        assert_eq!(self.call("desk", "--now", "true").end().stdout, "desk\n");
        assert_eq!(self.call("late", "-E 9", "true").end().code(), 9);
        self.expect("desk (by hand)", "succeeded", &[]);
        let entries = self.store.status("leasehold-job.job")["holders"].take();
        // The history has one for each run, and nothing else is left.
        assert_eq!(entries.as_array().unwrap().len(), 6, "{entries}");

        // The longest retention.
        ask(&self.store, "run yearly --once-per 365d -- true");
        let left = self.store.status("leasehold-job.yearly")["holders"][0]["remaining_ms"].take();
        assert!(
            (365..404).contains(&(left.as_u64().unwrap() / 86_400_000)),
            "{left}"
        );
    }
}

/// Starts `leasehold LINE -- sh -c SCRIPT` on a machine with a name and a boot id of its own.
fn run_on(store: &Store, host: &str, line: &str, script: &str) -> Running {
    let boot = "r=/proc/sys/kernel/random; cat $r/uuid > $$.id; \
                mount --bind $$.id $r/boot_id && hostname \"$0\" && exec \"$@\"";
    let mut command = leasehold_testkit::platform::unshare("--mount --uts");
    command.args(["sh", "-c", boot, host]);
    command
        .arg(env!("CARGO_BIN_EXE_leasehold"))
        .args(line.split_whitespace());
    command
        .args(["--", "sh", "-c", script])
        .env("LEASEHOLD_URL", store.url());
    Running::start(command.current_dir(store.path()))
}

on_deployments! {
    #[ignore = "soak"]
    three_hosts_share_a_crontab: jobs => |kind: Kind| {
        // A bucket is polled only every ten seconds.
        let period = Duration::from_secs(if kind == Kind::Bucket { 48 } else { 36 });
        let servers = kind.start();
        Scenario::new(&servers.url(), period).three_hosts_share_a_crontab();
    };
    slow: redis;
    except: file => "it serves one machine, and each host here has a boot id of its own";
}

#[test]
#[ignore = "needs a browser"]
fn the_page_fits_a_phone_and_shows_a_force_release() {
    let server = RedisServer::start();
    let Scenario {
        store,
        page,
        mut browser,
        watch,
        ..
    } = Scenario::new(&server.url(), TTL);
    let backup = "run backups/nightly --cron @daily --timezone Europe/Berlin --now";
    run_on(&store, "db-1", backup, "sleep 2").end();
    run_on(
        &store,
        "web-2",
        "run invoices --once-per 30d --label billing",
        "exit 3",
    )
    .end();
    let _running = run_on(
        &store,
        "web-3",
        "run search/reindex --once-per 6h --label reindex",
        "sleep 300",
    );
    let killed = run_on(
        &store,
        "web-1",
        "run report --once-per 1h --ttl 4s --label report",
        "sleep 300",
    );
    browser.wait_for("document.querySelectorAll('#jobs .running').length === 2");
    drop(killed);
    let settled = "by('job-sums').textContent === '2 of 4 unhealthy'";
    browser.wait_for(settled);
    browser.wait_for("document.title.startsWith('2 of 4 jobs unhealthy')");
    browser.wait_for("by('sums').textContent.startsWith('2 of 4 jobs unhealthy') && !rows.size");
    browser.click("#jobs tr:nth-child(3) button");
    browser.wait_for("!by('one').hidden");
    browser.picture(&pictures().join("jobs.png"));
    assert_fits_a_phone(&page, settled);

    wait_until("watch sees the crash", || {
        watch.stdout().contains("crashed")
    });
    assert_eq!(ask(&store, "release --force report --yes").code(), 0);
    browser.run("choose('report')");
    browser.wait_for("by('history').textContent.includes('crashed, force-released')");
    wait_until("watch reports it", || {
        let text = watch.stdout();
        let mut events = text
            .lines()
            .filter_map(|it| serde_json::from_str::<Value>(it).ok());
        events.any(|it| it["event"] == "released" && it["forced"] == true)
    });
    browser.click("#jobs button");
    browser.wait_for("by('holders').textContent.startsWith('failed (status 3): ')");
    ask(
        &store,
        &format!("run {} --once-per 1h -- true", "日次レポート".repeat(20)),
    );
    browser.wait_for("document.querySelectorAll('#jobs .job').length === 5");
    assert_eq!(browser.run("document.documentElement.scrollWidth"), 1280);
    browser.click("#find");
    browser.write("db-");
    browser.wait_for("by('jobs').rows.length === 1");
}

fn assert_fits_a_phone(page: &Page, settled: &str) {
    let mut phone = Browser::start(375, 1500);
    phone.open(&format!("http://{}/", page.address));
    phone.wait_for(settled);
    phone.click("#jobs button");
    phone.wait_for("!by('one').hidden");
    assert_eq!(phone.run("document.documentElement.scrollWidth"), 375);
    phone.picture(&pictures().join("jobs-phone.png"));
}
