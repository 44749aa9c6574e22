//! An invisible character stops a job only if the job would not run as the file shows it.

use std::{fs, process::Command};

use super::{FILE, ask, command, job, write};
use crate::kit::{Store, finish};

/// Asserts that the job `a` runs, and that `check` has a note about a character and no error.
fn assert_runs_with_note(command: impl Fn(&str) -> Command) {
    let said = finish(&mut command("crontab run --now a"));
    assert_eq!((said.code(), &*said.stdout), (0, "ran\n"), "{said:?}");
    let said = finish(&mut command("crontab check"));
    assert!(said.code() == 0 && said.stderr.contains("(U+"), "{said:?}");
}

fn assert_harmless(store: &Store, lines: &str) {
    write(
        store,
        &format!("{lines}\n{}", job("a", "@daily", "echo ran")),
    );
    assert_runs_with_note(|it| command(store, it));
}

#[test]
fn a_hidden_variable_that_repeats_its_value_stops_no_job() {
    let store = &Store::new();
    for line in [
        &format!("\u{a0} LEASEHOLD_URL={}", store.url()),
        "\u{a0} CRON_TZ=UTC",
        "\u{feff}CRON_TZ = 'UTC'\r",
        "\u{feff}SHELL=/bin/sh",
        "\u{feff}LEASEHOLD_PREFIX=p/\nLEASEHOLD_PREFIX=p/",
    ] {
        assert_harmless(store, line);
    }
}

#[test]
fn a_hidden_setting_is_compared_with_the_environment_and_the_options() {
    let (store, other) = (&Store::new(), Store::new());
    let (url, line) = (store.url(), job("a", "@daily", "echo ran"));
    let text = format!("CRON_TZ=UTC\nHOME=/\n\u{feff}LEASEHOLD_URL={url}\n{line}");
    fs::write(store.path().join(FILE), text).unwrap();
    let with_url = |arguments: &str, url: &str| {
        let mut command = command(store, arguments);
        command.env("LEASEHOLD_URL", url);
        command
    };
    assert_runs_with_note(|it| with_url(it, &url));
    assert_runs_with_note(|it| command(store, &format!("{it} --url {url}")));
    let said = finish(&mut with_url("crontab run --now a", &other.url()));
    assert!(
        said.stdout.is_empty() && said.stderr.contains("U+FEFF"),
        "{said:?}"
    );
}

#[test]
fn a_comment_after_a_byte_order_mark_is_no_error() {
    for line in [
        "\u{feff}#=======",
        "\u{feff}#CRON_TZ=Asia/Tokyo",
        "\u{feff}# Shop",
    ] {
        assert_harmless(&Store::new(), line);
    }
}

#[test]
fn a_name_passes_over_a_comment_that_only_looks_like_a_disabled_job() {
    let store = &Store::new();
    write(
        store,
        "# leasehold: a\n#\u{a0}0 4 * * * old\n@daily echo ran\n",
    );
    assert_runs_with_note(|it| command(store, it));
}

#[test]
fn a_hidden_change_of_zone_stops_only_the_jobs_in_that_zone() {
    let store = &Store::new();
    let [a, b] = ["a", "b"].map(|it| job(it, "@daily", "true"));
    for unseen in ['\u{fe0f}', '\u{3164}', '\u{34f}', '\u{feff}'] {
        let lines = format!("{unseen}CRON_TZ=Asia/Tokyo\n{a}{unseen}CRON_TZ=UTC\n{b}");
        write(store, &lines);
        let said = ask(store, "crontab check --json");
        let report = said.json();
        assert!(
            said.code() == 1 && report["errors"][0]["line"] == 4,
            "{said:?}"
        );
        assert_eq!(report["jobs"][0]["name"], "b", "{said:?}");
    }
}

#[test]
fn an_emoji_gets_no_note() {
    let store = &Store::new();
    let emoji = "\u{26a0}\u{fe0f} 1\u{fe0f}\u{20e3} \u{2764}\u{fe0f}\u{200d}\u{1f525}";
    let line = job(
        &format!("a --label '{emoji}'"),
        "@daily",
        &format!("echo '{emoji}'"),
    );
    write(store, &format!("#{emoji}=\nA={emoji}\n{line}"));
    let said = ask(store, "crontab check");
    assert_eq!((said.code(), &*said.stderr), (0, ""), "{said:?}");
    assert_eq!(ask(store, "crontab run --now a").stdout.trim_end(), emoji);
}
