//! Any one of several names, several permits, and a rate limit.

use super::{holders, long, stores};
use crate::kit::{Said, Store, wait_until};

fn ask(store: &Store, line: &str) -> Said {
    store.ask(line.split(' '))
}

#[test]
fn a_run_takes_whichever_name_is_free() {
    let (_server, stores) = stores();
    for store in &stores {
        ask(store, "acquire a --ttl 10m --label first");
        let said = ask(store, "run a --or b -- printenv LEASEHOLD_NAME");
        assert_eq!(said.stdout, "b\n", "{said:?}");
        let inner = format!("{} run c --or d", env!("CARGO_BIN_EXE_leasehold"));
        let said = ask(
            store,
            &format!("run c -- {inner} -- printenv LEASEHOLD_NAME"),
        );
        assert_eq!(said.stdout, "d\n", "{said:?}");
        let deadlock = ask(store, &format!("run c --also d -- {inner} -- true"));
        assert_eq!(deadlock.code(), 125, "{deadlock:?}");
    }
}

#[test]
fn a_run_takes_several_permits_and_a_rate_limit_keeps_them() {
    let (_server, stores) = stores();
    for store in &stores {
        let take = |weight| {
            let line = format!("run mails --permits 5 --weight {weight} --at-least 1h -n -- true");
            ask(store, &line).code()
        };
        assert_eq!([3, 3, 2, 1].map(take), [0, 124, 0, 124]);
    }
}

#[test]
fn a_waiter_with_another_limit_is_told_so_at_once_and_at_its_end() {
    let store = Store::new();
    let holder = long(&store, &["run", "pool", "--permits", "2"]);
    wait_until("it runs", || holders(&store, "pool") == 1);
    let said = ask(&store, "run pool --permits 3 --wait 2s -- true");
    assert_eq!(said.code(), 124);
    for level in ["warning: ", "error: "] {
        let is_told = |it: &str| it.starts_with(level) && it.contains("2 permits instead of 3");
        assert!(said.stderr.lines().any(is_told), "{said:?}");
    }
    assert!(!said.stderr.contains("wait longer"), "{said:?}");
    store.let_end();
    assert_eq!(holder.end().code(), 0);
}

#[test]
fn what_cannot_be_combined_is_refused() {
    let store = Store::new();
    for (options, reason) in [
        ("--or a", "twice"),
        ("--or b --also c", "--also"),
        ("--or b --shared", "--shared"),
        ("--or b --permits 2", "--permits"),
        ("--or b --once-per 1h", "--once-per"),
        ("--weight 2", "--permits"),
        ("--weight 2 --shared", "--shared"),
        ("--permits 2 --weight 3", "3 of 2 permits"),
    ] {
        let said = ask(&store, &format!("run a {options} -- true"));
        assert!(
            said.code() == 125 && said.stderr.contains(reason),
            "{said:?}"
        );
    }
}
