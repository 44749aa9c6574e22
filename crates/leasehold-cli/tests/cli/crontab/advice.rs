//! What `import` and `check` say about valid lines.

use std::{fs, os::unix::fs::PermissionsExt};

use super::{FILE, ask, import, write};
use crate::kit::{Said, Store, finish};

/// Each is a crontab, the status of `import` and `check`, and a part of the only finding.
const DOUBTFUL: [(&str, i32, &str); 29] = [
    (
        "SHELL=/bin/bash\n@daily set -o pipefail; sh -c '/bin/secret | gzip'",
        0,
        "bash -c",
    ),
    (
        r#"0 3 1-7 * * [ "$(date +\%u)" = 1 ] && /bin/secret"#,
        0,
        "`* * mon#1`",
    ),
    (
        r"0 3 28-31 * * test `date -d tomorrow +\%d` -eq 1 && /bin/secret",
        0,
        "`L * *`",
    ),
    (
        r"@daily /bin/date +\%a | grep -q Mon && /bin/secret",
        0,
        "tests the date",
    ),
    (
        "@daily /bin/secret | gzip > a.gz && /bin/upload",
        0,
        "set -o pipefail",
    ),
    ("@daily /bin/secret | /bin/upload", 0, "set -o pipefail"),
    (
        "@daily /bin/bash -l -c '/bin/secret | gzip > a.gz'",
        0,
        "set -o pipefail",
    ),
    (
        "# leasehold: a\n@daily /bin/secret | gzip > a.gz",
        0,
        "set -o pipefail",
    ),
    (
        "@daily /bin/tar czf secret-$(date +%F).tgz .",
        1,
        "unescaped % ends",
    ),
    ("@daily echo 'secret", 1, "syntax error"),
    ("SHELL=/bin/bash\n@daily if secret; then", 1, "syntax error"),
    (
        "@daily echo http://app/?secret%20x > /dev/null",
        0,
        "the rest is its input",
    ),
    (
        "@daily /bin/secret | cat > log; date +%F",
        0,
        "the rest is its input",
    ),
    ("@daily /bin/df secret 90%", 0, "the rest is its input"),
    (
        "@daily /bin/a 2>&1 | grep -v \"secret|b;\" >> log 2>&1",
        0,
        "ends in grep",
    ),
    (
        "@daily if [ \"$(hostname)\" = secret ]; then /bin/a; fi",
        1,
        "host's name",
    ),
    (
        "@daily test `uname -n` = secret && /bin/a",
        1,
        "host's name",
    ),
    (
        "@daily /bin/hostname | grep -q secret && /bin/a",
        1,
        "host's name",
    ),
    (
        "@daily /bin/with -n /srv/a.lock secret\n@hourly /bin/with --lock=/srv/a.lock b",
        0,
        "--also a-lock",
    ),
    (
        "@daily /bin/flock /a secret\n@hourly /bin/flock /b b",
        0,
        "only on its own host",
    ),
    ("@daily /bin/a secret &", 1, "remove the &"),
    (
        "@daily /bin/leasehold run a -- secret",
        0,
        "calls leasehold",
    ),
    (
        "@daily deploy-user /bin/secret",
        0,
        "not in this host's PATH",
    ),
    ("PATH=bin\n@daily daemon /bin/secret", 0, "may be a user"),
    (
        "# leasehold: a\n* * * * * /bin/php /secret/artisan schedule:run",
        0,
        "add --allow-overlap",
    ),
    ("LEASEHOLD_TTL=secret", 1, "LEASEHOLD_TTL is no setting"),
    ("MAILTO=secret", 1, "LEASEHOLD_ON_FAILURE"),
    ("RANDOM_DELAY=30", 0, "RANDOM_DELAY is not followed"),
    (
        "# leasehold: a\n@daily /bin/flock /a secret\n# leasehold: b --also b-lock\n@daily /bin/flock /a b",
        1,
        "--also a-lock",
    ),
];

const HEALTHY: &str = r#"LEASEHOLD_ON_FAILURE=true
LEASEHOLD_PREFIX=a/
MAILTO=""
RANDOM_DELAY=0
LEASEHOLD_DEBUG=1
@daily cd /srv && ./dump > "app-$(hostname)-$(date +\%F).sql" && /bin/upload
@daily [ -f "/srv/$(date +\%F)" ] && /bin/a
@daily [ "$(date +\%u)" = 1 ] && /bin/a || true
@daily if [ "$(date +\%u)" = 1 ] && [ -x /bin/a ]; then /bin/a; fi
@daily /bin/a --since $(date | cut -c 1-3) `ls | wc -l`
@daily echo reminder | /usr/bin/mail ops
@daily /usr/bin/mail -s reminder ops%Check the backups.%
# accept:pipeline
@daily /bin/a | grep -v noise || true
# accept:pipeline
@daily /bin/a | grep -q healthy
# accept:pipeline
@daily /bin/a | grep error | /usr/bin/mail ops
@daily /bin/a --match 'b | grep c'
@daily test -x /bin/a && /bin/a --host $(hostname)
@daily while read -r it; do /bin/a "$it"; done < list
@daily /usr/bin/setsid /bin/agent &
@daily /bin/a /srv/only.lock
# leasehold: first --also index
@daily /bin/flock /index /bin/a
# leasehold: second --also index
@daily /bin/flock /index /bin/b
# leasehold: dispatcher --allow-overlap
* * * * * /bin/php artisan schedule:run
# leasehold: exclusive --also index
* * * * * /bin/php artisan schedule:run
PATH=bin
@daily daemon --name a /bin/a
SHELL=/bin/bash
@daily /bin/diff <(/bin/a) <(/bin/b)
@daily set -o pipefail; /bin/a | /bin/b && /bin/c
"#;

/// What `import` and then `check` say. The folder `bin` has a program with the name of a user.
fn review(text: &str) -> [Said; 2] {
    let store = &Store::new();
    fs::create_dir(store.path().join("bin")).unwrap();
    fs::write(store.path().join("bin/daemon"), "").unwrap();
    let text = format!("HOME={}\n{text}", store.path().display());
    fs::write(store.path().join(FILE), text).unwrap();
    let mut import = super::command(store, "crontab import --timezone UTC --namespace=");
    let imported = finish(import.env("PATH", "bin"));
    write(store, &imported.stdout);
    [imported, ask(store, "crontab check")]
}

fn findings(said: &Said) -> Vec<&str> {
    let is_finding = |it: &&str| it.contains(" output:") || it.contains(" app.cron:");
    said.stderr.lines().filter(is_finding).collect()
}

#[test]
fn import_and_check_both_report_each_doubtful_line_without_quoting_it() {
    for (text, status, expected) in DOUBTFUL {
        let [imported, checked] = review(text);
        assert_eq!(
            (imported.code(), checked.code()),
            (status, status),
            "{text}: {checked:?}"
        );
        for said in [imported, checked] {
            let is_reported = findings(&said).iter().any(|it| it.contains(expected));
            assert!(
                is_reported && !said.stderr.contains("secret"),
                "{text}: {said:?}"
            );
        }
    }
}

#[test]
fn a_healthy_file_gets_no_advice() {
    let [imported, checked] = review(HEALTHY);
    assert_eq!((imported.code(), findings(&imported)), (0, vec![]));
    assert_eq!((checked.code(), &*checked.stderr), (0, ""));
}

#[test]
fn check_runs_no_command_and_no_other_shell_and_fails_only_if_no_sh_could_parse_a_line() {
    let store = &Store::new();
    let shell = store.path().join("bash");
    fs::write(&shell, "#!/bin/sh\ntouch ran").unwrap();
    fs::set_permissions(&shell, fs::Permissions::from_mode(0o755)).unwrap();
    let text = format!(
        "@daily touch ran $(touch ran)\n@daily cat <(true)\nSHELL={}\n@daily echo '",
        shell.display()
    );
    write(store, &import(store, &text, "").stdout);
    let said = ask(store, "crontab check");
    assert!(
        said.code() == 0 && !store.path().join("ran").exists(),
        "{said:?}"
    );
}

#[test]
fn import_allows_overlap_for_dispatchers_unless_they_are_under_flock() {
    for (command, framework) in [
        (
            "cd /srv && php artisan schedule:run >> /dev/null 2>&1",
            Some("Laravel"),
        ),
        (
            "php /srv/artisan --env=live schedule:run>/dev/null",
            Some("Laravel"),
        ),
        (
            "php /srv/bin/magento cron:run --group=index",
            Some("Magento"),
        ),
        ("cd /srv && vendor/bin/crunz schedule:run", Some("Crunz")),
        ("vendor/bin/crunz schedule:list", None),
        ("flock -n /tmp/a php artisan schedule:run", None),
        ("php artisan queue:work", None),
    ] {
        let said = import(&Store::new(), &format!("* * * * * {command}\n"), "");
        assert_eq!(
            said.stdout.contains(" --allow-overlap\n"),
            framework.is_some(),
            "{said:?}"
        );
        for note in framework.into_iter().flat_map(|it| [it, "own locks"]) {
            assert!(said.stderr.contains(note), "{said:?}");
        }
    }
}

#[test]
fn crunz_keeps_the_name_that_earlier_releases_gave_it() {
    let line = "* * * * * cd /srv && vendor/bin/crunz schedule:run\n";
    let said = import(&Store::new(), line, " --namespace shop");
    assert!(said.stdout.contains(": shop.crunz --allow"), "{said:?}");
}

#[test]
fn a_wrapper_that_skips_an_overrun_gets_the_option_or_if_it_has_a_name_advice() {
    for (wrapper, skips) in [
        ("flock -n /a", true),
        ("flock -E 0 -xn /a", true),
        ("flock --nonblock /a", true),
        ("flock -w 0 /a", true),
        ("flock -xw0.0 /a", true),
        ("flock --timeout=0 /a", true),
        ("flock -n -w 5 /a", true),
        ("lockf -k -t 0 /a", true),
        ("lckdo /a", true),
        ("with-lock-ex -q /a", true),
        ("flock -w 3600 /a", false),
        ("flock -E 0 --wait 0.5 /a", false),
        ("flock --timeout=10 -E 0 /a", false),
        ("flock -w $LIMIT /a", false),
        ("lockf -t 60 /a", false),
        ("lckdo -W 60 /a", false),
        ("with-lock-ex -t 60 -f /a", false),
        ("lockrun -L /a -W --", false),
        ("flock /a flock --nb /b", true),
        ("run-one", true),
        ("lockrun --lockfile=/a --", true),
        ("lockrun --lockfile=/a --wait --", false),
        ("flock --no-fork /a", false),
        ("flock /a nice -n 5", false),
    ] {
        let line = format!("@daily /bin/{wrapper} ./sync\n");
        let [imported, checked] = review(&line);
        assert_eq!(imported.stdout.contains("--skip-if-busy"), skips, "{line}");
        assert!(!checked.stderr.contains("--skip-if-busy"), "{checked:?}");
        for said in review(&format!("# leasehold: a\n{line}")) {
            assert!(!said.stdout.contains("--skip-if-busy"));
            let advises = said.stderr.contains("add --skip-if-busy");
            assert_eq!((said.code(), advises), (0, skips), "{line}: {said:?}");
        }
    }
    let [_, checked] = review("# leasehold: a --skip-if-busy\n@daily /bin/flock -n /a b");
    assert!(!checked.stderr.contains("--skip-if-busy"), "{checked:?}");
}

#[test]
fn a_line_with_work_outside_its_wrapper_only_gets_the_advice_to_skip() {
    for (command, skips) in [
        ("cd /srv && flock -n /a ./sync >log 2>&1 # a; b", true),
        ("flock -n /a -c './sync; ./prune'", true),
        ("./backup; flock -n /a ./sync", false),
        ("flock -n /a ./sync || ./alert", false),
    ] {
        let [imported, _] = review(&format!("@daily {command}\n"));
        let has_option = imported.stdout.contains("--skip-if-busy");
        let advises = imported.stderr.contains("add --skip-if-busy");
        assert_eq!((has_option, advises), (skips, !skips), "{imported:?}");
    }
}

#[test]
fn a_shared_inner_lock_file_gets_advice_but_no_option() {
    let nested = "@daily /bin/flock daily flock events ./nightly\n";
    let plain = "@hourly /bin/flock events ./scrape\n";
    for (text, notes) in [
        (format!("{nested}{plain}"), 1),
        (format!("{plain}{nested}"), 1),
        (
            format!("# leasehold: a --also x\n{nested}# leasehold: b --also x\n{plain}"),
            0,
        ),
        ("@daily /bin/flock events a; flock events b".into(), 0),
    ] {
        let [imported, checked] = review(&text);
        assert!(!imported.stdout.contains("events-lock"));
        for said in [imported, checked] {
            let count = said.stderr.matches("--also events-lock").count();
            assert_eq!((said.code(), count), (0, notes), "{text}: {said:?}");
        }
    }
}

#[test]
fn a_line_that_waits_for_another_is_not_advised_to_skip() {
    let text =
        "@daily /bin/flock -n own flock -w 3600 data ./backup\n@hourly /bin/flock data ./load";
    for said in review(text) {
        assert!(said.stderr.contains("--also data-lock"), "{said:?}");
        assert!(!format!("{said:?}").contains("--skip-if-busy"), "{said:?}");
    }
}

#[test]
fn the_advice_for_an_inner_lock_file_names_the_lock_of_its_namespace() {
    let store = &Store::new();
    let pair = "@daily /bin/flock data ./load\n@daily /bin/flock own flock data ./tidy\n";
    let said = import(store, pair, " --namespace shop");
    assert!(
        said.stderr
            .contains("give both lines --also shop.data-lock;"),
        "{said:?}"
    );
    // Another file of that name gives both locks a hash.
    for rest in ["", "@daily /bin/flock b/data a\n@daily /bin/flock b/data b"] {
        let text = format!("{pair}@daily /bin/flock data ./dump\n{rest}");
        let said = import(store, &text, " --namespace shop");
        let option = said
            .stdout
            .lines()
            .find_map(|it| it.strip_prefix("# leasehold: shop.load"))
            .unwrap();
        assert!(
            said.stderr.contains(&format!("give both lines{option};")),
            "{said:?}"
        );
        write(
            store,
            &said.stdout.replace(".data\n", &format!(".data{option}\n")),
        );
        let checked = ask(store, "crontab check");
        assert_eq!((checked.code(), &*checked.stderr), (0, ""), "{said:?}");
    }
}

#[test]
fn the_advice_for_an_inner_lock_file_does_not_name_the_lock_of_another_file() {
    let text = "@daily /bin/flock a/data flock b/data ./one\n\
                @daily /bin/flock a/data ./two\n@daily /bin/flock b/data ./three\n";
    let said = import(&Store::new(), text, " --namespace shop");
    assert!(said.stdout.contains("--also shop.data-lock\n"), "{said:?}");
    assert!(said.stderr.contains("--also shop.data-lock-2;"), "{said:?}");
}

#[test]
fn every_pair_of_lines_with_one_lock_file_needs_a_common_lock() {
    let lines = ["a --also x --also y", "b --also x", "c --also y"];
    let lines = lines.map(|it| super::job(it, "@daily", "/bin/flock data true"));
    for said in review(&lines.concat()) {
        let count = said.stderr.matches("the same lock file").count();
        assert_eq!((said.code(), count), (0, 1), "{said:?}");
    }
}
