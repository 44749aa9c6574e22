//! What a person can see and reach on the dashboard: with a keyboard, a finger or the filter.

use std::fs;

use leasehold_testkit::servers::RedisServer;

use super::{acquire, open, run, wait_for_panel, wait_for_text};
use crate::{
    browser::Browser,
    kit::{Store, wait_until},
    pictures::pictures,
    serve::Page,
};

fn run_job(store: &Store, name: &str, label: &str) {
    let said = store.ask([
        "run",
        name,
        "--once-per",
        "1d",
        "--label",
        label,
        "--",
        "true",
    ]);
    assert_eq!(said.code(), 0, "{said:?}");
}

/// Asserts that the focus is on `text`, and that nothing covers its top or its bottom.
fn assert_focus_in_view(browser: &mut Browser, text: &str) {
    let focus = "(() => {
        const it = document.activeElement;
        const box = it.getBoundingClientRect();
        const isSeen = y => it.contains(document.elementFromPoint(box.x + box.width / 2, y));
        return (isSeen(box.top + 1) && isSeen(box.bottom - 1) ? '' : 'hidden: ') + it.innerText;
    })()";
    assert_eq!(browser.run(focus), text);
}

#[test]
#[ignore = "needs a browser"]
fn the_focus_stays_clear_of_the_header_and_of_a_phones_panel() {
    let store = &Store::new();
    for index in 10..50 {
        acquire(store, &format!("lock-{index}"));
    }
    let page = Page::start(store, &[]);
    for (width, fragment) in [(1280, ""), (390, "#lock-10")] {
        let browser = &mut open(&page, width, fragment);
        browser.wait_for("rows.size === 40 && by('one').hidden === !location.hash");
        browser.run("rows.get('lock-49').querySelector('button').focus()");
        for index in (10..49).rev() {
            browser.tab_back();
            assert_focus_in_view(browser, &format!("lock-{index}"));
        }
    }
}

#[test]
#[ignore = "needs a browser"]
fn the_focus_moves_on_when_its_button_disappears() {
    let store = &Store::new();
    for index in 10..22 {
        run_job(store, &format!("job-{index}"), "job");
    }
    acquire(store, "a");
    acquire(store, "b");
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "");
    browser.wait_for("jobRows.size === 10 && rows.size === 2");
    browser.run("by('all-jobs').focus()");
    browser.enter();
    browser.wait_for("jobRows.size === 12");
    assert_focus_in_view(browser, "job-20");

    browser.run("rows.get('a').querySelector('button').focus()");
    store.ask("release --force a --yes".split(' '));
    browser.wait_for("rows.size === 1");
    assert_focus_in_view(browser, "b");
    browser.enter();
    wait_for_panel(browser, "b");
    store.ask("release --force b --yes".split(' '));
    browser.wait_for("rows.size === 0");
    browser.click("#close");
    assert_eq!(browser.run("document.activeElement.ariaLabel"), "All locks");
}

#[test]
#[ignore = "needs a browser"]
fn long_names_of_jobs_are_shown_whole() {
    let store = &Store::new();
    for city in ["berlin", "munich"] {
        let name = format!("reports/quarterly/europe/germany/accounting/{city}/invoices/export");
        run_job(store, &name, "job");
    }
    let page = Page::start(store, &[]);
    for width in [1280, 390] {
        let browser = &mut open(&page, width, "");
        browser.wait_for("jobRows.size === 2");
        let is_whole = "[...by('jobs').querySelectorAll('td:first-child, td:first-child *')]
            .every(it => it.scrollWidth <= it.clientWidth && it.scrollHeight <= it.clientHeight)";
        assert_eq!(browser.run(is_whole), true);
        browser.picture(&pictures().join(format!("job-names-{width}.png")));
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_phone_shows_a_locks_age_and_has_targets_for_a_finger() {
    let store = &Store::new();
    run_job(store, "job", "job");
    acquire(store, "j");
    let _waiter = run(store, "j");
    wait_until("it waits", || store.waiters("j") == 1);
    let page = Page::with_secret(store, "s");
    let phone = &mut Browser::start(390, 760);
    phone.log_in(&page.address, "s");
    phone.wait_for("rows.size === 1 && jobRows.size === 1");
    phone.picture(&pictures().join("phone-list.png"));
    assert_eq!(phone.run("rows.get('j').cells[3].checkVisibility()"), true);
    phone.click("#locks button");
    wait_for_text(phone, "holders", r"held for .*\d s, since .*\d:\d\d:\d\d");
    phone.picture(&pictures().join("phone-busy.png"));
    phone.click("#holders button");
    let small = "[...document.querySelectorAll('button, input, select')]
        .filter(it => it.checkVisibility() && Math.min(it.offsetWidth, it.offsetHeight) < 44)
        .map(it => it.outerHTML).join()";
    assert_eq!(phone.run(small), "");
    assert_eq!(phone.run("document.documentElement.scrollWidth"), 390);
    phone.picture(&pictures().join("phone-dialog.png"));
}

#[test]
#[ignore = "needs a browser"]
fn the_filter_ignores_padding_encoding_and_accents_and_finds_a_jobs_label() {
    let store = &Store::new();
    for name in ["caf\u{e9}", "the\u{301}", "other"] {
        acquire(store, name);
    }
    run_job(store, "invoices", "billing");
    run_job(store, "r\u{e9}sum\u{e9}", "reports");
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "");
    browser.wait_for("rows.size === 3 && jobRows.size === 2");
    for (filter, name) in [
        (" other ", "other"),
        ("CAFE\u{301}", "caf\u{e9}"),
        ("cafe", "caf\u{e9}"),
        ("Resume", "r\u{e9}sum\u{e9}"),
        ("th\u{e9}", "the\u{301}"),
        ("billing", "invoices"),
        ("re\u{301}sum ", "r\u{e9}sum\u{e9}"),
    ] {
        browser.run("by('find').focus(); by('find').select()");
        browser.write(filter);
        let found = browser.run("[...rows.keys(), ...jobRows.keys()].join()");
        assert_eq!(found, name, "{filter:?}");
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_paused_job_without_a_record_opens_and_shows_its_pause() {
    let store = &Store::new();
    let file = store.path().join("app.cron");
    fs::write(&file, "CRON_TZ=UTC\n# leasehold: new\n@daily true\n").unwrap();
    let pause = format!("jobs --pause --for 1h --crontab {}", file.display());
    assert_eq!(store.ask(pause.split(' ')).code(), 0);
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "#new");
    wait_for_panel(browser, "new");
    wait_for_text(browser, "jobs", r"no record[^]*Paused\s+until .* by \S");
    browser.picture(&pictures().join("job-paused.png"));
    browser.click("#close");
    browser.wait_for("by('one').hidden");
    browser.click("#jobs button");
    wait_for_panel(browser, "new");
    assert_eq!(
        page.json("/api/lock?name=new")["pause"],
        store.status("new")["pause"]
    );
}

/// The visible texts whose contrast is below the 4.5 that WCAG requires, in either colour scheme.
const FAINT_TEXTS: &str = "['light', 'dark'].flatMap(scheme => {
    document.documentElement.style.colorScheme = scheme;
    const canvas = new OffscreenCanvas(1, 1).getContext('2d');
    const paint = (colour, opacity, filter) => {
        Object.assign(canvas, {fillStyle: colour, globalAlpha: opacity, filter});
        canvas.fillRect(0, 0, 1, 1);
        const [r, g, b] = [...canvas.getImageData(0, 0, 1, 1).data]
            .map(it => it / 255).map(it => it <= .04045 ? it / 12.92 : ((it + .055) / 1.055) ** 2.4);
        return .2126 * r + .7152 * g + .0722 * b + .05;
    };
    const hasText = it => [...it.childNodes].some(node => node.data?.trim());
    return [...document.querySelectorAll('body *')].filter(it => it.checkVisibility() && hasText(it)).flatMap(it => {
        const styles = [];
        for (let outer = it; outer; outer = outer.parentElement) styles.unshift(getComputedStyle(outer));
        const back = styles.map(style => paint(style.backgroundColor, 1, 'none')).at(-1);
        const opacity = styles.reduce((all, style) => all * style.opacity, 1);
        const text = paint(styles.at(-1).color, opacity, styles.find(style => style.filter !== 'none')?.filter ?? 'none');
        const contrast = Math.max(back / text, text / back);
        return contrast < 4.5 ? [`${scheme} ${contrast.toFixed(1)} ${it.textContent}`] : [];
    });
}).join()";

#[test]
#[ignore = "needs a browser"]
fn stale_data_stays_readable() {
    let mut server = RedisServer::start();
    let store = &Store::at(&server.url());
    acquire(store, "j");
    store.ask("run job --cron @daily --timezone UTC --now -- true".split(' '));
    store.ask("run failing --once-per 1d -- false".split(' '));
    store.ask("jobs --pause job --for 1h".split(' '));
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "#j");
    wait_for_panel(browser, "j");
    wait_for_text(browser, "jobs", "paused: until");
    server.kill();
    wait_for_text(browser, "trouble", "unavailable");
    browser.picture(&pictures().join("stale.png"));
    assert_eq!(browser.run(FAINT_TEXTS), "");
}

#[test]
#[ignore = "needs a browser"]
fn an_open_job_and_the_focus_stay_in_view_when_the_order_changes() {
    let store = &Store::new();
    let run = |index: u8, command: &str| {
        store.ask(format!("run job-{index} --once-per 1d --now -- {command}").split(' '));
    };
    (10..50).for_each(|index| run(index, "true"));
    let page = Page::start(store, &[]);
    for width in [1280, 390] {
        let browser = &mut open(&page, width, "");
        browser.wait_for("jobRows.size === 10");
        browser.click("#all-jobs");
        browser.click("#jobs tr:last-child button");
        wait_for_panel(browser, "job-49");
        let mut moves = |command, row: &str| {
            run(49, command);
            browser.wait_for(&format!("[...jobRows.keys()].at({row}) === 'job-49'"));
            assert_focus_in_view(browser, "job-49");
        };
        moves("false", "0");
        moves("true", "-1");
        browser.escape();
        run(49, "false");
        browser.wait_for("by('one').hidden && [...jobRows.keys()][0] === 'job-49'");
        assert_focus_in_view(browser, "job-49");
        run(49, "true");
        browser.wait_for("[...jobRows.keys()].at(-1) === 'job-49'");
    }
}

#[test]
#[ignore = "needs a browser"]
fn escape_brings_the_focus_into_view_on_the_row_that_was_open() {
    let store = &Store::new();
    for index in 10..22 {
        run_job(store, &format!("job-{index}"), "job");
    }
    for index in 10..50 {
        acquire(store, &format!("lock-{index}"));
    }
    let page = Page::start(store, &[]);
    for width in [1280, 390] {
        for name in ["job-21", "lock-49"] {
            let browser = &mut open(&page, width, &format!("#{name}"));
            browser.wait_for("rows.size === 40 && document.activeElement === by('one-name')");
            browser.escape();
            browser.wait_for("by('one').hidden");
            assert_focus_in_view(browser, name);
        }
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_reload_keeps_the_filter_the_order_and_the_open_lock() {
    let store = &Store::new();
    for (name, ttl) in [("a&b #1", "2h"), ("a&b #2", "1h"), ("other", "1h")] {
        store.ask(["acquire", name, "--ttl", ttl]);
    }
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "?sort=constructor");
    browser.wait_for("rows.size === 3 && by('order').value === 'name'");
    browser.click("#find");
    browser.write("a&b #");
    browser.run("by('order').value = 'left'; by('order').dispatchEvent(new Event('change'))");
    browser.click("#locks button");
    wait_for_panel(browser, "a&b #2");
    browser.reload();
    wait_for_panel(browser, "a&b #2");
    browser.escape();
    browser.reload();
    browser.wait_for("[...rows.keys()].join() === 'a&b #2,a&b #1' && by('one').hidden");
    assert_eq!(browser.run("by('find').value"), "a&b #");
}
