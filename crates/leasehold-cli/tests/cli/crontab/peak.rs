//! What `check` says about the connections to a SQL store.

use leasehold_testkit::servers::refusing_address;

use super::{ask, job, write};
use crate::kit::Store;

#[test]
fn check_counts_the_lines_that_are_due_together_on_a_sql_store_and_advises_if_they_are_many() {
    let lines = |tenants: usize| {
        let others = ["*/30 * * * *", "0 3 * * *", "0 4 * * *", "1 3 * * *"];
        let schedules = others.into_iter().chain(vec!["0 3 1 * *"; tenants]);
        String::from_iter(
            schedules
                .enumerate()
                .map(|(n, it)| job(&format!("a{n}"), it, "true")),
        )
    };
    // `check` connects to none of them.
    for (scheme, tenants, peak, advises) in [
        ("postgres", 120, Some(122), true),
        ("mysql", 3, Some(5), false),
        ("redis", 120, None, false),
    ] {
        let store = &Store::at(&format!("{scheme}://{}/0", refusing_address()));
        write(store, &lines(tenants));
        let said = ask(store, "crontab check");
        let needed = said.stdout.split_once("and need ");
        let needed = needed.map(|it| it.1.split(' ').next().unwrap().parse::<u32>().unwrap());
        assert_eq!(
            (said.code(), needed, said.stderr.contains("a pooler")),
            (0, peak, advises),
            "{said:?}"
        );
    }
}
