//! What a change of the file does to the calls that wait, and to those that run.

use nix::sys::signal::Signal;

use super::{ask, command, daily, due_now, job, seconds, write};
use crate::kit::{Running, Store, wait_until};

#[test]
fn a_waiting_call_is_cancelled_with_its_line_and_replaced_after_a_change() {
    for mode in ["crontab run -v", "crontab run -v --once"] {
        let (store, due) = (&Store::new(), &due_now());
        let lease = store.ask("acquire disk --ttl 1h".split(' ')).stdout;
        let file = |version: &str| {
            let lines = [
                job(
                    "running",
                    due,
                    &format!("{}; echo running {version}", store.script()),
                ),
                job("kept --also disk", due, "echo kept"),
                job(
                    "changed --also disk",
                    due,
                    &format!("echo changed {version}"),
                ),
                format!("A={version}\n"),
                job("variable --also disk", due, "echo variable $A"),
            ];
            lines.concat()
        };
        write(
            store,
            &(file("old") + &job("removed --also disk", due, "echo removed")),
        );
        let runner = Running::start(&mut command(store, mode));
        let calls = || runner.stderr().matches("using file:").count();
        wait_until("all calls have begun", || calls() == 5);
        store.wait_begun();
        write(store, &file("new"));
        wait_until("two are replaced", || calls() == 7);
        store.ask(["release", lease.trim()]);
        store.let_end();
        wait_until("four have run", || runner.stdout().lines().count() >= 4);
        if !mode.ends_with("--once") {
            runner.signal(Signal::SIGTERM);
        }
        let said = runner.end();
        let mut output =
            Vec::from_iter(said.stdout.lines().filter_map(|it| it.rsplit(": ").next()));
        output.sort_unstable();
        let expected = ["changed new", "kept", "running old", "variable new"];
        assert_eq!((said.code(), &*output), (0, &expected[..]), "{said:?}");
        assert_eq!(said.stderr.matches("using file:").count(), 7, "{said:?}");
    }
}

#[test]
fn a_line_that_the_runner_has_moved_is_due_only_at_its_new_time() {
    let store = &Store::new();
    let in_hours = |hours: u64| daily(seconds() / 60 + hours * 60);
    let [old, new] = [2, 5].map(in_hours);
    write(store, &job("a", &old, "true"));
    assert_eq!(ask(store, "crontab run --now a").code(), 0);
    let _runner = Running::start(&mut command(store, "crontab run"));
    write(store, &job("a", &new, "true"));
    let record = || store.ask(["jobs", "a", "--json"]).json()["jobs"][0].clone();
    wait_until("it is loaded", || record()["cron"] == format!("{new} UTC"));
    let next = store
        .ask(["schedule", &new, "--timezone=UTC", "-n1"])
        .stdout;
    let due = record()["due_at"].as_str().unwrap().replace(".000", "");
    assert!(next.contains(&due), "{due} {next}");
    assert_eq!(record()["last_run"]["outcome"], "succeeded");
}
