//! `watch`: lines for programs, a table for people.

use std::time::Duration;

use leasehold_testkit::{proxy::Proxy, servers::RedisServer};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{
    kit::{Running, Store, in_one_of_five_tries, in_three_of_five_tries, wait_until},
    terminal::Terminal,
};

/// What `watch` has told of `name` so far.
pub(crate) fn events(watch: &Running, name: &str) -> Vec<String> {
    let lines: Vec<Value> = watch
        .stdout()
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    let about = lines.iter().filter(|line| line["name"] == name);
    about
        .map(|line| line["event"].as_str().expect("a word").to_owned())
        .collect()
}

#[test]
fn programs_are_told_of_what_happens_in_lines() {
    let store = Store::new();
    store.ask(["acquire", "old", "--ttl", "10m"]);
    let watch = store.start(["watch"]);
    wait_until("the first look", || events(&watch, "old") == ["held"]);
    let lease = store.ask(["acquire", "new", "--ttl", "10m"]).stdout;
    wait_until("it is seen", || events(&watch, "new") == ["acquired"]);
    let waiter = store.start(["run", "new", "--", "true"]);
    wait_until("a waiter is seen", || {
        events(&watch, "new").ends_with(&["waits".into()])
    });
    drop(waiter);
    store.ask(["release", lease.trim()]);
    wait_until("the release is seen", || {
        events(&watch, "new").contains(&"released".into())
    });
    // Only a read in the lease's last moment shows an expiry.
    in_three_of_five_tries("the loss is seen", |attempt| {
        let name = format!("dying{attempt}");
        store.ask(["acquire", &name, "--ttl", "5s"]);
        wait_until("its end is seen", || events(&watch, &name).len() == 2);
        events(&watch, &name) == ["acquired", "expired"]
    });
    assert_eq!(events(&watch, "old"), ["held"]);
    assert_eq!(watch.stderr(), "");
}

#[test]
#[ignore = "slow"]
fn leases_that_end_together_are_all_reported_as_expired_by_a_distant_store() {
    let (server, runtime) = (RedisServer::start(), Runtime::new().unwrap());
    let proxy = runtime.block_on(Proxy::start(server.address()));
    proxy.distance(Duration::from_millis(50));
    let distant = Store::at(&format!("redis://{}", proxy.address()));
    let watch = distant.start(["watch"]);
    let client = runtime
        .block_on(leasehold::Client::connect(&server.url()))
        .unwrap();
    in_one_of_five_tries("all have expired", |attempt| {
        let names = Vec::from_iter((0..12).map(|it| format!("n{attempt}-{it}")));
        let lock = client.lock_all(&names).with_ttl(Duration::from_secs(6));
        let lock = lock.with_renew(leasehold::Renew::Never);
        let _guards = runtime.block_on(lock.acquire()).unwrap();
        names.iter().all(|name| {
            wait_until("its end is seen", || events(&watch, name).len() == 2);
            events(&watch, name)[1] == "expired"
        })
    });
}

#[test]
fn a_person_looks_into_a_lock_and_ends_its_lease() {
    let store = Store::new();
    store.ask(["acquire", "deploy", "--ttl", "10m", "--label", "by hand"]);
    let holder = store.start(["run", "backup", "--", "sleep", "300"]);
    store.wait_held("backup");
    let waiter = store.start(["run", "backup", "--label", "next", "--", "true"]);
    wait_until("one waits", || store.waiters("backup") == 1);
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD watch\n");
    terminal.wait_for("2 locks held, 1 waiting");
    terminal.wait_for("(by hand)");
    terminal.press("\r");
    terminal.wait_for("(next)");
    terminal.press("x");
    terminal.wait_for("[y/N] force-release");
    terminal.press("n");
    terminal.press("x");
    terminal.press("y");
    terminal.wait_for("backup\": force-released");
    assert_eq!(waiter.end().code(), 0);
    drop(holder);
    terminal.press("/");
    terminal.press("nothing like it");
    terminal.wait_for("nothing is held");
    terminal.press("\r");
    terminal.press("q");
    // The terminal is as it was.
    terminal.wait_for("\x1b[?1049lready> ");
    terminal.press("echo it is $((40 + 2))\n");
    terminal.wait_for("it is 42");
    assert!(store.is_held("deploy"));
}

#[test]
fn long_names_continue_in_the_next_line_and_the_chosen_one_stays_on_the_screen() {
    let store = Store::new();
    for city in ["berlin", "munich", "zurich"] {
        let name = format!("reports/quarterly/{city}/invoices/export");
        store.ask(["acquire", &name, "--ttl", "10m"]);
    }
    let mut terminal = Terminal::new(&store);
    terminal.press("stty cols 80 rows 14; $LEASEHOLD watch\n");
    terminal.wait_for("\x1b[7mberlin/invoices/ex");
    terminal.wait_for("munich/invoices/ex");
    terminal.press("\x1b[F");
    terminal.wait_for("\x1b[7mzurich/invoices/ex");
}

#[test]
fn the_filter_ignores_padding_case_and_encoding_and_finds_a_label() {
    let store = Store::new();
    for (name, label) in [("a", "first"), ("caf\u{e9}", "second"), ("z", "billing")] {
        store.ask(["acquire", name, "--ttl", "10m", "--label", label]);
    }
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD watch\n");
    terminal.wait_for("3 locks held");
    for (filter, name) in [(" CAFE\u{301} ", "caf\u{e9}"), ("billing", "z")] {
        terminal.press(&format!("/{}{filter}", "\x7f".repeat(10)));
        // The first match is the chosen line.
        let parts = [format!("\x1b[7m{name} "), format!("filter: {filter}_")];
        let has_both = |frame: &str| parts.iter().all(|part| frame.contains(part));
        wait_until(name, || terminal.text().split("\x1b[H").any(has_both));
        terminal.press("\r");
    }
}

/// Between the question and the answer the lock may pass on, to somebody nobody asked about.
#[test]
fn only_the_holder_that_was_asked_about_is_ended() {
    let store = Store::new();
    let holder = store.start(["run", "j", "--label", "old", "--", "sleep", "300"]);
    store.wait_held("j");
    let next = store.start(["run", "j", "--label", "new", "--", "sleep", "300"]);
    wait_until("one waits", || store.waiters("j") == 1);
    let mut terminal = Terminal::new(&store);
    terminal.press("$LEASEHOLD watch\n");
    terminal.wait_for("1 locks held, 1 waiting");
    terminal.press("x");
    terminal.wait_for("[y/N] force-release");
    drop(holder);
    terminal.wait_for("acquired by");
    terminal.press("y");
    terminal.wait_for("(old) did not hold it");
    assert_eq!(store.status("j")["holders"][0]["label"], "new");
    drop(next);
}
