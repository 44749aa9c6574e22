//! The dashboard as a web page: its address, its focus and a phone's screen, in a real browser.

use leasehold_testkit::servers::{Data, RedisServer};

use super::{
    browser::Browser,
    kit::{Running, Store, wait_until},
    pictures::pictures,
    serve::Page,
};

mod access;
mod usability;

fn acquire(store: &Store, name: &str) {
    assert_eq!(store.ask(["acquire", name, "--ttl", "1h"]).code(), 0);
}

/// Starts a command that holds a lock or waits for it, and ignores a request to stop.
fn run(store: &Store, options: &str) -> Running {
    let script = format!("trap '' TERM; {}", store.script());
    store.start(
        ["run"]
            .into_iter()
            .chain(options.split(' '))
            .chain(["-c", &script]),
    )
}

fn open(page: &Page, width: u32, fragment: &str) -> Browser {
    let mut browser = Browser::start(width, 760);
    browser.open(&format!("http://{}/{fragment}", page.address));
    browser
}

fn wait_for_panel(browser: &mut Browser, name: &str) {
    browser.wait_for(&format!(
        "!by('one').hidden && by('one-name').innerText === {name:?}"
    ));
}

fn wait_for_text(browser: &mut Browser, id: &str, pattern: &str) {
    browser.wait_for(&format!("/{pattern}/.test(by('{id}').innerText)"));
}

#[test]
#[ignore = "needs a browser"]
fn back_and_a_changed_address_lead_to_the_list_or_to_that_lock() {
    let store = &Store::new();
    for name in ["100%", "a", "b/ü"] {
        acquire(store, name);
    }
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "");
    browser.wait_for("rows.size === 3");
    browser.click("#locks tr:nth-child(2) button");
    wait_for_panel(browser, "a");
    for (fragment, name) in [("b%2F%C3%BC", "b/ü"), ("100%", "100%")] {
        browser.open(&format!("http://{}/#{fragment}", page.address));
        wait_for_panel(browser, name);
    }
    for name in ["b/ü", "a"] {
        browser.back();
        wait_for_panel(browser, name);
    }
    browser.wait_for("document.activeElement === by('one-name')");
    browser.back();
    browser.wait_for(
        "by('one').hidden && rows.size === 3 && document.activeElement.innerText === 'a'",
    );
    browser.run("history.forward()");
    wait_for_panel(browser, "a");
    wait_for_panel(&mut open(&page, 1280, "#100%"), "100%");
}

#[test]
#[ignore = "needs a browser"]
fn a_phone_shows_the_panel_and_the_notice_of_stale_data_wherever_it_has_scrolled() {
    let mut server = RedisServer::start();
    let store = &Store::at(&server.url());
    for index in 10..50 {
        acquire(store, &format!("orders/{index}"));
    }
    for index in 0..10 {
        store.ask(format!("run job-{index} --once-per 1d -- true").split(' '));
    }
    let page = Page::start(store, &[]);
    for width in [1280, 390] {
        for name in ["orders/49", "job-9"] {
            let browser = &mut open(&page, width, &format!("#{name}"));
            wait_for_panel(browser, name);
            browser.wait_for("jobRows.size === 10");
            browser.wait_in_view("#one-name");
        }
    }
    let phone = &mut open(&page, 390, "");
    phone.wait_for("rows.size === 40 && jobRows.size === 10");
    phone.click("#locks tr:nth-child(30) button");
    wait_for_panel(phone, "orders/39");
    phone.wait_in_view("#holders");
    phone.picture(&pictures().join("phone-panel.png"));
    server.kill();
    wait_for_text(phone, "trouble", "unavailable");
    phone.wait_in_view("#trouble");
    phone.wait_in_view("#holders");
    phone.picture(&pictures().join("phone-stale.png"));
    phone.back();
    phone.wait_in_view("#locks tr:nth-child(30) button");
    assert_eq!(phone.run("document.documentElement.scrollWidth"), 390);
}

#[test]
#[ignore = "needs a browser"]
fn a_renewal_and_a_new_waiter_keep_the_focus_and_the_selection() {
    let store = &Store::new();
    let lease = store.ask("acquire j --ttl 10m".split(' ')).stdout;
    let page = Page::with_secret(store, "s");
    let browser = &mut Browser::start(1280, 760);
    browser.log_in(&page.address, "s");
    browser.wait_for("rows.size === 1");
    browser.click("#locks button");
    browser.wait_for("document.activeElement === by('one-name')");
    browser.run(
        "by('holders').querySelector('button').focus();
         getSelection().selectAllChildren(by('holders').querySelector('small'))",
    );
    let state = "`${document.activeElement.innerText} ${getSelection().toString().trim()}`";
    let token = &store.status("j")["holders"][0]["fencing_token"];
    let expected = format!("Release … fencing token {token}");
    assert_eq!(browser.run(state), expected);
    assert_eq!(store.ask(["renew", lease.trim(), "--ttl", "1h"]).code(), 0);
    browser.wait_for("detail.holders[0].remaining_ms > 3_000_000");
    assert_eq!(browser.run(state), expected);
    let _waiter = run(store, "j");
    wait_for_text(browser, "waiters", "process");
    assert_eq!(browser.run(state), expected);
}

#[test]
#[ignore = "needs a browser"]
fn a_force_release_says_that_it_cannot_be_cancelled_and_leaves_another_dialog_alone() {
    let store = &Store::new();
    let _holder = run(store, "a --ttl 10m --grace 2m");
    store.wait_begun();
    acquire(store, "b");
    let page = Page::with_secret(store, "s");
    let browser = &mut Browser::start(1280, 760);
    browser.log_in(&page.address, "s");
    browser.wait_for("rows.size === 2");
    let open_dialog = |browser: &mut Browser, name: &str| {
        browser.run(&format!(
            "rows.get('{name}').querySelector('button').click()"
        ));
        wait_for_panel(browser, name);
        browser.click("#holders button");
    };
    open_dialog(browser, "a");
    browser.write("s");
    browser.click("#end");
    wait_for_text(browser, "answer", "cannot be cancelled");
    wait_for_text(browser, "cancel", "Close");
    browser.picture(&pictures().join("release.png"));
    browser.click("#cancel");
    open_dialog(browser, "b");
    store.let_end();
    wait_for_text(browser, "outcome", r"Force-released a\.");
    let dialog = "[by('sure').open, by('end').disabled, by('answer').innerText].join()";
    assert_eq!(browser.run(dialog), "true,false,");
    assert!(!store.is_held("a") && store.is_held("b"));
}

#[test]
#[ignore = "needs a browser"]
fn a_force_release_warns_of_a_holder_that_may_still_be_running() {
    let store = &Store::new();
    let _holder = run(store, "j --ttl 10m --grace 2m");
    store.wait_begun();
    let page = Page::with_secret(store, "s");
    let phone = &mut Browser::start(390, 760);
    phone.log_in(&page.address, "s");
    phone.wait_for("rows.size === 1");
    phone.click("#locks button");
    wait_for_panel(phone, "j");
    phone.click("#holders button");
    phone.write("s");
    phone.click("#end");
    wait_for_text(
        phone,
        "outcome",
        r"Force-released j\.\nWarning: .*may still be running",
    );
    phone.wait_in_view("#outcome button");
    phone.picture(&pictures().join("release-warning.png"));
    assert!(!store.is_held("j"));
}

#[test]
#[ignore = "needs a browser"]
fn shared_locks_show_their_modes_and_no_invented_start() {
    let server = RedisServer::start();
    let store = &Store::at(&server.url());
    let options = ["pool --permits 3", "pool --permits 3", "catalog --shared"];
    let _holders = options.map(|it| run(store, it));
    store.wait_held("catalog");
    let _writer = run(store, "catalog");
    wait_until("all are there", || {
        store.waiters("catalog") == 1 && store.status("pool")["holders"][1].is_object()
    });
    let _reader = run(store, "catalog --shared");
    wait_until("the reader waits", || store.waiters("catalog") == 2);
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "#pool");
    wait_for_text(
        browser,
        "locks",
        "read: process[^]*2 of 3 permits held: process",
    );
    wait_for_text(
        browser,
        "one",
        "2 of 3 permits held[^]*a permit, fencing token",
    );
    wait_for_text(browser, "history", r"^(.*holding\nsince before .*\n?){2}$");
    browser.picture(&pictures().join("semaphore.png"));
    browser.click("#locks button");
    wait_for_text(browser, "holders", "reading");
    wait_for_text(browser, "waiters", r"\)\s*\n.*for reading$");
    wait_for_text(browser, "history", r"^(.*\nsince before .*\n?){3}$");
    let _later = run(store, "catalog");
    wait_for_text(browser, "history", r"^.*waiting\nsince \d");
}

#[test]
#[ignore = "needs a browser"]
fn the_history_invents_no_reason_for_a_restart_of_the_store() {
    let mut server = RedisServer::start();
    let store = &Store::at(&server.url());
    acquire(store, "j");
    let waiter = run(store, "j");
    wait_until("it waits", || store.waiters("j") == 1);
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 1280, "#j");
    wait_for_text(browser, "history", "waiting[^]*holding");
    store.pause(&waiter);
    server.kill();
    server.start_again(Data::Lost);
    wait_for_text(
        browser,
        "history",
        r": waited(, then not observed)?\n[^]*: held(, then not observed)?\n",
    );
}

#[test]
#[ignore = "needs a browser"]
fn names_are_shown_as_they_are_and_an_empty_list_says_what_limits_it() {
    let store = &Store::new();
    let long = "reports/quarterly/europe/germany/berlin/accounting/part-";
    let names = ["l'été d'O'Brien", &format!("{long}1"), &format!("{long}2")];
    for name in names {
        acquire(store, name);
        store.ask([
            "run",
            &format!("job {name}"),
            "--once-per",
            "1d",
            "--",
            "true",
        ]);
    }
    let page = Page::start(store, &[]);
    for width in [1280, 390] {
        let browser = &mut open(&page, width, "");
        browser.wait_for("rows.size === 3 && jobRows.size === 3");
        let shown = browser.run("[...rows.values()].map(it => it.cells[0].innerText).join()");
        assert_eq!(shown, names.join(","));
        let ends_in_view = "[...rows.values(), ...jobRows.values()].every(({cells: [cell]}) => {
            const range = new Range();
            range.selectNodeContents(cell.firstChild);
            return range.getBoundingClientRect().right <= cell.getBoundingClientRect().right + 1;
        })";
        assert_eq!(browser.run(ends_in_view), true);
        browser.picture(&pictures().join(format!("names-{width}.png")));
        browser.click("#find");
        browser.write("nothing");
        wait_for_text(browser, "none", "filter “nothing”.* all 3");
    }
    let page = Page::start(store, &["orders/"]);
    let browser = &mut open(&page, 1280, "#other");
    wait_for_text(
        browser,
        "none",
        r"No locks whose names begin with “orders\/”",
    );
    wait_for_text(browser, "one", "only names that start with");
}
