//! How a browser gets to the dashboard: logins, and several tabs.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::json;

use super::{acquire, open, wait_for_panel, wait_for_text};
use crate::{
    browser::Browser,
    kit::{LIMIT, Running, Store},
    serve::Page,
};

#[test]
#[ignore = "needs a browser"]
fn an_address_with_the_secret_in_it_opens_a_working_page() {
    let store = &Store::new();
    acquire(store, "j");
    store.ask("run job --once-per 1d -- true".split(' '));
    let page = Page::with_secret(store, "s");
    let browser = &mut Browser::start(1280, 760);
    browser.open(&format!("http://me:s@{}/", page.address));
    browser.wait_for("rows.size === 1 && jobRows.size === 1 && by('trouble').hidden");
    browser.click("#locks button");
    wait_for_panel(browser, "j");
    browser.click("#holders button");
    browser.write("s");
    browser.click("#end");
    browser.wait_for("rows.size === 0");
    assert!(!store.is_held("j"));
}

#[test]
#[ignore = "needs a browser"]
fn more_tabs_than_a_browser_has_connections_all_work() {
    let store = &Store::new();
    acquire(store, "j");
    let page = Page::start(store, &[]);
    let browser = &mut open(&page, 800, "");
    for _ in 0..6 {
        browser.wait_for("rows.size === 1");
        browser.run(
            "new MutationObserver(() => localStorage.trouble = by('trouble').textContent)
                .observe(by('trouble'), {childList: true})",
        );
        browser.new_tab(800, 600);
        browser.open(&format!("http://{}/", page.address));
    }
    browser.wait_for("rows.size === 1");
    browser.click("#locks button");
    wait_for_panel(browser, "j");
    acquire(store, "later");
    browser.wait_for("rows.size === 2");
    assert_eq!(browser.run("localStorage.trouble ?? 'none'"), "none");
}

#[test]
#[ignore = "needs a browser"]
fn a_changed_secret_asks_for_a_new_login() {
    let store = &Store::new();
    acquire(store, "j");
    let port = leasehold_testkit::servers::Port::reserve();
    let serve = |secret: &str| {
        let path = store.path().join("secret");
        fs::write(&path, secret).unwrap();
        let address = port.address().to_string();
        let file = path.to_str().unwrap();
        Page::of(store.start(["serve", "--listen", &address, "--secret-file", file]))
    };
    let old = serve("old");
    let browser = &mut Browser::start(1280, 760);
    browser.log_in(&old.address, "old");
    browser.wait_for("rows.size === 1");
    drop(old);
    wait_for_text(browser, "trouble", "Reconnecting");
    let new = serve("new");
    wait_for_text(browser, "trouble", "log in again");
    browser.log_in(&new.address, "new");
    browser.wait_for("rows.size === 1 && by('trouble').hidden");
    fs::write(store.path().join("secret"), "newer").unwrap();
    wait_for_text(browser, "trouble", "log in again");
}

#[test]
#[ignore = "needs a browser"]
fn the_dialog_says_plainly_what_is_wrong_with_a_secret() {
    let store = &Store::new();
    acquire(store, "j");
    let page = Page::with_secret(store, "s");
    let browser = &mut Browser::start(1280, 760);
    browser.log_in(&page.address, "s");
    browser.wait_for("rows.size === 1");
    browser.click("#locks button");
    wait_for_panel(browser, "j");
    browser.click("#holders button");
    for (secret, answer) in [("x", r"^The secret is wrong\.$"), ("s ", "white space")] {
        browser.run("by('secret').select()");
        browser.write(secret);
        browser.click("#end");
        wait_for_text(browser, "answer", answer);
        assert_eq!(
            browser.run("by('sure').contains(document.activeElement)"),
            true
        );
    }
    assert!(store.is_held("j"));
}

#[test]
fn only_the_secret_that_is_in_the_file_now_reads_and_force_releases() {
    let store = &Store::new();
    acquire(store, "j");
    let page = Page::with_secret(store, "old");
    let owner = &store.status("j")["holders"][0]["owner"];
    let body = json!({ "name": "j", "owner": owner }).to_string();
    let headers = |secret: &str| format!("Host: localhost\r\nAuthorization: Bearer {secret}");
    let read = |secret| page.ask("GET", "/api/locks", &headers(secret), "").status;
    let end = |secret| page.ask("POST", "/api/end", &headers(secret), &body).status;
    let mut events = TcpStream::connect(&page.address).unwrap();
    events.set_read_timeout(Some(LIMIT)).unwrap();
    let request = format!("GET /api/events HTTP/1.0\r\n{}\r\n\r\n", headers("old"));
    events.write_all(request.as_bytes()).unwrap();
    let mut events = BufReader::new(events).lines().map(Result::unwrap);
    assert!(events.any(|it| it.contains("\"all\":true")));

    let file = store.path().join("secret");
    fs::write(&file, "new\n").unwrap();
    assert_eq!([read("old"), end("old"), read("new")], [401, 401, 200]);
    acquire(store, "later");
    assert!(!events.any(|it| it.contains("later")));

    fs::write(&file, "").unwrap();
    assert_eq!([read(""), read("old"), read("new")], [401, 401, 200]);
    fs::remove_file(&file).unwrap();
    assert_eq!([read(""), end("new")], [401, 200]);
    assert!(!store.is_held("j"));
    let log = page.server.stderr();
    assert_eq!(log.matches("last secret stays valid").count(), 1, "{log}");
}

#[test]
fn a_secret_from_a_pipe_is_read_only_once() {
    let store = &Store::new();
    let (input, mut secret) = std::io::pipe().unwrap();
    secret.write_all(b"s\n").unwrap();
    drop(secret);
    let mut serve = store.command("serve --listen 127.0.0.1:0 --secret-file /dev/stdin".split(' '));
    let page = Page::of(Running::start(serve.stdin(input)));
    let headers = "Host: localhost\r\nAuthorization: Bearer s";
    assert_eq!(page.ask("GET", "/api/locks", headers, "").status, 200);
    assert!(!page.server.stderr().contains("warning"));
}
