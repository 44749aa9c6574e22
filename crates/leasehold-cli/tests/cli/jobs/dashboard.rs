//! The dashboard's table of jobs, in a real browser.

use std::{fs, time::Duration};

use leasehold::blocking::Client;

use super::ask;
use crate::{browser::Browser, kit::Store, pictures::pictures, serve::Page};

#[test]
#[ignore = "needs a browser"]
fn a_jobs_panel_shows_its_last_failure_after_a_recovery() {
    let store = &Store::new();
    let run = |status: u8| super::start(store, "--now", &format!("exit {status}")).end();
    run(0);
    let page = Page::start(store, &[]);
    let mut browser = Browser::start(1280, 720);
    browser.open(&format!("http://{}/#job", page.address));
    browser.wait_for(
        r"/^Last run\nsucceeded.*\nNext run\n.*\nDue at\n.*$/.test(by('job-facts').innerText)",
    );
    run(3);
    run(0);
    let facts = r"/^Last run\nsucceeded[^]*Last failure\nfailed \(status 3\) .* on \S.* ago/";
    browser.wait_for(&format!("{facts}.test(by('job-facts').innerText)"));
    browser.picture(&pictures().join("job-recovered.png"));
}

#[test]
#[ignore = "needs a browser"]
fn a_jobs_panel_describes_its_last_failure_as_status_does() {
    let store = &Store::new();
    let page = Page::start(store, &[]);
    let mut browser = Browser::start(1280, 720);
    browser.open(&format!("http://{}/#job", page.address));
    let mut assert_shown = |failure: &str| {
        assert_eq!(super::start(store, "--now", "true").end().code(), 0);
        let status = ask(store, "status job").stdout;
        let line = format!("last failure: {failure}");
        assert!(status.contains(&line), "{status}");
        let fact = format!("Last failure\n{failure} after");
        browser.wait_for(&format!("by('job-facts').innerText.includes({fact:?})"));
    };
    let run = super::start(store, "--now", &store.script());
    store.wait_begun();
    super::wait_for(store, "running");
    ask(store, "release --force job --yes");
    run.end();
    assert_shown("terminated (force-released)");
    super::start(store, "--now --max-hold 3s", "sleep 300 & exit 0").end();
    assert_shown("exited (status 0), descendants stopped by --max-hold");
}

#[test]
#[ignore = "needs a browser"]
fn a_jobs_panel_lists_its_runs_and_misses_also_on_a_phone() {
    let store = &Store::new();
    super::history::miss_and_fail(store);
    ask(store, "run other --once-per 1d -- true");
    let page = Page::start(store, &[]);
    let outcomes = "[...by('runs').rows].map(it => it.cells[0].innerText.split(',')[0]).join()";
    for (width, height, picture) in [
        (1280, 720, "job-runs.png"),
        (375, 667, "job-runs-phone.png"),
    ] {
        let mut browser = Browser::start(width, height);
        browser.open(&format!("http://{}/#job", page.address));
        browser.wait_for(&format!(
            "{outcomes} === 'failed (status 3),missed 2,succeeded'"
        ));
        // Another request opens the panel.
        browser.wait_for("by('runs').checkVisibility()");
        assert_eq!(browser.run("document.body.scrollWidth <= innerWidth"), true);
        browser.picture(&pictures().join(picture));
        browser.run("choose('other')");
        browser.wait_for(&format!("{outcomes} === 'succeeded'"));
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_thousand_jobs_are_folded_and_the_failed_ones_stay_red() {
    let store = &Store::new();
    let client = Client::connect(&store.url()).unwrap();
    for index in 0..1000 {
        let lock = client.lock(format!("job-{index:03}"));
        let job = lock.once_per(Duration::from_secs(86_400)).with_record(true);
        let ran = job.run_now(|_| (index % 400 > 0).then_some(()).ok_or(()));
        assert_eq!(ran.unwrap().is_ok(), index % 400 > 0);
    }
    let lines = (0..100).map(|it| format!("# leasehold: new-{it:02}\n@daily true\n"));
    let file = store.path().join("app.cron");
    fs::write(&file, format!("CRON_TZ=UTC\n{}", String::from_iter(lines))).unwrap();
    let pause = format!("jobs --pause --for 1h --crontab {}", file.display());
    assert_eq!(ask(store, &pause).code(), 0);
    let page = Page::start(store, &[]);
    let mut browser = Browser::start(1280, 1100);
    browser.open(&format!("http://{}/", page.address));
    let has_rows = |count: usize| format!("jobRows.size === {count}");
    browser.wait_for(&has_rows(10));
    browser.picture(&pictures().join("jobs-many.png"));

    let dimmed = "trouble('A poll is slow.');
        ['#sums', '#jobs .unhealthy td', '#jobs .job:not(.unhealthy) td'].map(selector => {
            let it = document.querySelector(selector);
            while (it && getComputedStyle(it).filter === 'none') it = it.parentElement;
            return it !== null;
        }).join()";
    assert_eq!(browser.run(dimmed), "false,false,true");
    browser.picture(&pictures().join("jobs-stale.png"));

    browser.click("#all-jobs");
    browser.wait_for(&has_rows(500));
    browser.click("#find");
    browser.write("job-999");
    browser.wait_for(&has_rows(0));
    let note = "by('job-sums').checkVisibility() && by('job-sums').innerText.includes('600 more')";
    assert_eq!(browser.run(note), true);
    browser.picture(&pictures().join("jobs-omitted.png"));
}
