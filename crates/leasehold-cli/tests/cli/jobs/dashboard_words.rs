//! The dashboard says about a job what the CLI says, and what has become of a record.

use std::{process::Command, time::Duration};

use leasehold_testkit::servers::{Data, RedisServer, require};
use serde_json::json;

use super::{ask, history::miss_and_fail, plant};
use crate::{
    browser::Browser,
    kit::{Store, finish, wait_until},
    pictures::pictures,
    serve::Page,
};

fn open(page: &Page, name: &str) -> Browser {
    let mut browser = Browser::start(1280, 720);
    browser.open(&format!("http://{}/#{name}", page.address));
    browser
}

fn wait_for_text(browser: &mut Browser, id: &str, pattern: &str) {
    browser.wait_for(&format!("/{pattern}/.test(by('{id}').innerText)"));
}

/// Each filled cell of a table that the CLI has printed, as `ROW HEADING: TEXT`.
fn printed_cells(table: &str) -> Vec<String> {
    let mut lines = table.lines().map(|line| {
        let cells = line.split("  ").map(str::trim).filter(|it| !it.is_empty());
        Vec::from_iter(cells)
    });
    let head = lines.next().unwrap();
    let cells = lines.enumerate().flat_map(|(row, cells)| {
        let cells = head.iter().zip(cells).filter(|it| it.1 != "-");
        cells.map(move |(heading, text)| format!("{row} {heading}: {text}"))
    });
    cells.collect()
}

/// A script that gives the same for the rows of the page that `rows` gives.
fn shown_cells(rows: &str) -> String {
    format!(
        "[...{rows}].flatMap((row, index) => [...row.cells]
            .filter(it => it.dataset.heading && !['', '-'].includes(it.textContent))
            .map(it => `${{index}} ${{it.dataset.heading.toUpperCase()}}: ${{it.textContent}}`))"
    )
}

/// Compares the job's row, its runs and its facts with `jobs --history` and `status`. It masks the
/// numbers that move on between the two: ages, and the duration of a run that has not ended.
fn assert_same_words(store: &Store, page: &Page, name: &str, state: &str) {
    let said = ask(store, &format!("jobs --history {name}")).stdout;
    let said = said.replace("PERIOD", "SCHEDULE");
    let (job, runs) = said.split_once(&format!("history of {name}:\n")).unwrap();
    let status = ask(store, &format!("status {name}")).stdout;
    let facts = status[status.find("  last run").unwrap()..].lines();
    let mut printed = [printed_cells(job), printed_cells(runs)].concat();
    printed.retain(|it| !it.starts_with("0 NAME") && !it.starts_with("0 MISSED"));
    printed.extend(facts.map(|it| it.trim().to_owned()));
    assert!(printed.iter().any(|it| it.contains(state)), "{printed:?}");

    let browser = &mut open(page, name);
    browser.wait_for("by('runs').rows.length > 0");
    let span = r"[\d.]+ (ms|[smhd])( \d+ [smh])?\b";
    let moving = match said.contains("waiting for") {
        true => span.into(),
        false => format!(r"(?<=\bin ){span}|{span}(?= ago)"),
    };
    let masked = format!("map(it => it.replace(/{moving}/g, 'SPAN')).sort()");
    let local = r"map(it => it.replace(/\d{4}-\S+Z/g, time => clock(time)))";
    let printed = browser.run(&format!("{}.{local}.{masked}", json!(printed)));
    let job = shown_cells(&format!("[jobRows.get('{name}')]"));
    let runs = shown_cells("by('runs').rows");
    let facts = "[...by('job-facts').querySelectorAll('dt')]
        .filter(it => it.textContent !== 'Due at')
        .map(it => `${it.textContent.toLowerCase()}: ${it.nextSibling.textContent}`)";
    let shown = browser.run(&format!("[...{job}, ...{runs}, ...{facts}].{masked}"));
    assert!(shown.is_array());
    assert_eq!(shown, printed);
}

#[test]
#[ignore = "needs a browser"]
fn every_cell_about_a_job_has_the_words_of_the_cli() {
    let store = &Store::new();
    miss_and_fail(store);
    store.ask(["run", "brief", "--once-per", "1d", "--", "sleep", "1.2"]);
    ask(store, "run absent --once-per 1d -- /no/such/command");
    let _exited = store.start(["run", "exited", "--once-per", "1d", "-c", "sleep 300 &"]);
    wait_until("its command has exited", || {
        ask(store, "jobs exited").stdout.contains("waiting for")
    });
    let page = &Page::start(store, &[]);
    for (name, state) in [
        ("job", "DURATION: 2.5 s"),
        ("brief", "OUTCOME: succeeded"),
        ("absent", "OUTCOME: failed to start"),
        ("exited", "OUTCOME: exited (status 0), waiting for"),
    ] {
        assert_same_words(store, page, name, state);
    }
    wait_for_text(
        &mut open(page, "exited"),
        "holders",
        r"^exited \(status 0\)",
    );
}

#[test]
#[ignore = "needs a browser"]
fn times_are_in_the_readers_zone_and_an_old_one_has_its_year() {
    let store = &Store::new();
    // 2020-09-13T12:26:40Z
    let label = "job1,succeeded,token=1,start=1600000000000,elapsed=2500,period=3600000";
    plant(store, "leasehold-job.old", label, Duration::from_hours(1));
    ask(store, "run job --cron @daily --timezone UTC --now -- true");
    ask(store, "jobs --pause job --for 1h");
    let page = Page::start(store, &[]);
    let browser = &mut Browser::start(1280, 720);
    browser.set_time_zone("Asia/Tokyo");
    browser.open(&format!("http://{}/#old", page.address));
    wait_for_text(browser, "runs", "2020.*21:26:40");
    browser.run("choose('job')");
    wait_for_text(browser, "job-facts", r"Paused\s+until .*\d:\d\d:\d\d by");
    assert_eq!(browser.run(r"/\dZ/.test(document.body.innerText)"), false);
}

#[test]
#[ignore = "needs a browser"]
fn records_that_the_store_has_lost_are_shown_until_they_return_or_are_dismissed() {
    let mut server = RedisServer::start();
    let store = &Store::at(&server.url());
    ask(store, "run export --once-per 1d -- false");
    ask(store, "run job --once-per 1d -- true");
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, "");
    wait_for_text(browser, "sums", "^1 of 2 jobs unhealthy");
    server.restart(Data::Lost);
    let gone = r"export\s+the record is gone\s+last known state: failed \(status 1\), as of \d";
    wait_for_text(browser, "jobs", gone);
    // A reader who comes later sees it too.
    browser.reload();
    wait_for_text(browser, "sums", "^2 of 2 jobs unhealthy");
    browser.picture(&pictures().join("jobs-gone.png"));

    assert_eq!(ask(store, "run job --once-per 1d -- true").code(), 0);
    wait_for_text(browser, "sums", "^1 of 2 jobs unhealthy");
    wait_for_text(browser, "jobs", gone);
    browser.click("#gone button");
    wait_for_text(browser, "job-sums", "^1 healthy$");
    browser.reload();
    wait_for_text(browser, "job-sums", "^1 healthy$");
    ask(store, "run retired --once-per 1d -- false");
    wait_for_text(browser, "job-sums", "^1 of 2 unhealthy$");
    ask(store, "jobs --forget retired");
    wait_for_text(browser, "job-sums", "^1 healthy$");
}

#[test]
#[ignore = "needs a browser"]
fn a_damaged_record_counts_as_unhealthy_and_says_how_to_repair_it() {
    let store = &Store::new();
    for name in ["job", "other"] {
        ask(store, &format!("run {name} --once-per 1h -- true"));
    }
    let page = Page::start(store, &[]);
    let update = "UPDATE holders SET owner = 'junk' WHERE name = 'leasehold-job.job'";
    let mut sqlite = Command::new(require("sqlite3"));
    sqlite.args(["-cmd", ".timeout 30000"]).arg(store.file());
    assert_eq!(finish(sqlite.arg(update)).code(), 0);
    let browser = &mut open(&page, "");
    let row = r"^job\s+the record cannot be read\s+damaged: delete the lock leasehold-job.job";
    wait_for_text(browser, "jobs", row);
    wait_for_text(browser, "sums", "^1 of 2 jobs unhealthy");
    assert_eq!(browser.run("by('gone').hidden"), true);
    let jobs = Page::start(store, &["j"]).json("/api/jobs");
    assert_eq!(
        [&jobs["unhealthy"], &jobs["damaged"]],
        [&json!(1), &json!(["job"])]
    );
}

#[test]
#[ignore = "needs a browser"]
fn records_that_the_store_denies_are_neither_healthy_nor_gone() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    ask(store, "run job --once-per 1d -- false");
    let allow = |keys: &str| {
        let user = format!("ACL SETUSER page on >pw +@all &* resetkeys {keys}");
        assert_eq!(server.cli(&Vec::from_iter(user.split(' '))), "OK");
    };
    allow("~*");
    let viewer = Store::at(&server.url().replace("://", "://page:pw@"));
    let page = Page::start(&viewer, &["job"]);
    let browser = &mut open(&page, "");
    wait_for_text(browser, "sums", "^1 of 1 job unhealthy");
    allow("~lock:job ~lock:{* ~lock:~*");
    wait_for_text(browser, "sums", "denies access to the job records");
    assert_eq!(browser.run("by('gone').hidden"), true);
}
