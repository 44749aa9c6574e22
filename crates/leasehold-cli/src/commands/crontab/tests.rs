use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, FromArgMatches};
use leasehold::Cron;

use super::{
    advice::Advice,
    call::is_throttled,
    file::Crontab,
    import::convert,
    pipelines::PIPEFAIL,
    queue::{Call, Queue},
    runner::should_report_errors,
    settings::Settings,
    shell,
    syntax::{self, Kind},
};
use crate::{
    cli::{CrontabImport, Global},
    time::Instant,
};

fn parse(text: &str) -> Crontab {
    Crontab::parse(text.as_bytes()).unwrap()
}

fn import(text: &[u8]) -> Option<Vec<u8>> {
    let args = CrontabImport {
        file: "-".into(),
        timezone: Some("UTC".into()),
        user: None,
        namespace: Some(String::new()),
    };
    convert(text, &args).ok().map(|it| it.0)
}

/// Everything that decides what runs.
fn meaning(text: &[u8]) -> Option<Vec<String>> {
    let crontab = Crontab::parse(text).ok()?;
    let jobs = crontab.jobs.iter().map(|job| {
        let variables = Vec::from_iter(crontab.variables_of(job).map(|it| (&it.name, &it.value)));
        format!(
            "{:?}",
            (&job.arguments, &job.command, &job.input, variables)
        )
    });
    Some(jobs.collect())
}

#[test]
fn percent_signs_and_backslashes_are_read_as_by_debians_cron() {
    for (line, command, input) in [
        (r"date +\%F", "date +%F", ""),
        ("cat%", "cat", ""),
        ("cat%a%b", "cat", "a\nb\n"),
        ("cat %a%", "cat ", "a\n"),
        ("echo '%' x", "echo '", "' x\n"),
        (r"echo a\\b \n\", r"echo a\b \n\", ""),
        (r"echo \\%a", r"echo \", "a\n"),
        (r"cat%\%a\\%b\c", "cat", "%a\\%b\\c\n"),
        (r"cat%a\", "cat", "a\\\n"),
        (r"cat%a%\", "cat", "a\n\\"),
        ("true # no comment ", "true # no comment ", ""),
    ] {
        let split = syntax::split_input(line.as_bytes());
        assert_eq!(split, (command.into(), input.into()), "{line}");
    }
}

#[test]
fn variables_are_read_as_by_debians_cron() {
    for (line, expected) in [
        ("A=b", Some(("A", "b"))),
        (" A = b c \t", Some(("A", "b c"))),
        ("A=$HOME/~ # x", Some(("A", "$HOME/~ # x"))),
        ("A=\" b \" ", Some(("A", " b"))),
        ("A=\"'b'\"", Some(("A", "b"))),
        ("A=b='c'", Some(("A", "b='c'"))),
        ("'A B'=''", Some(("A B", ""))),
        ("A=", Some(("A", ""))),
        ("A=\"b", None),
        ("A=\"b\" # x", None),
        ("=b", None),
        ("* * * * * A=b c", None),
        ("@daily A=b c", None),
    ] {
        let found = match syntax::lines(line.as_bytes())[0].kind {
            Kind::Variable(name, value) => Some((name, value)),
            _ => None,
        };
        let expected = expected.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        assert_eq!(found, expected, "{line}");
    }
}

#[test]
fn an_invalid_line_is_reported_without_its_text_and_stops_no_other_job() {
    let long = format!("# leasehold: a\n@daily cat%{}", "secret".repeat(700));
    for (lines, number, message) in [
        ("@daily secret", 4, "has no name"),
        (
            "# leasehold: first\n@daily secret",
            5,
            "line 3 has the same name",
        ),
        (
            "# leasehold: a --also last\n@daily secret",
            5,
            "the job in line 8",
        ),
        ("# leasehold: a --max-hold\n@daily secret", 5, "--max-hold"),
        ("# leasehold: a --now\n@daily secret", 5, "do not apply"),
        ("# leasehold: a --shared\n@daily secret", 5, "--shared"),
        ("# leasehold: a --cron @hourly\n@daily secret", 5, "--cron"),
        ("# leasehold: a -- rm\n@daily secret", 5, "no valid name"),
        ("# leasehold: 'a\n@daily secret", 5, "no valid name"),
        (
            "# leasehold: a\n61 * * * * secret",
            5,
            "invalid cron expression",
        ),
        ("# leasehold: a\n* * * mysql -psecret", 5, "fewer than five"),
        ("# leasehold: a\n0 */5 * * * * secret", 5, "more than five"),
        ("# leasehold: a\n0\u{a0}3 * * * secret", 5, "U+00A0"),
        ("# leasehold: a\n@daily", 5, "no command"),
        ("# leasehold: a\n@reboot secret", 5, "@reboot"),
        (
            "CRON_TZ=Mars\n# leasehold: a\n@daily secret",
            6,
            "unknown time zone",
        ),
        ("# leasehold: a", 4, "belongs to no job"),
        ("export A=secret", 4, "no export"),
        ("  && secret", 4, "neither a job nor a variable"),
        (&long, 5, "longer than 4 KiB"),
    ] {
        let job = |name| format!("CRON_TZ=UTC\n# leasehold: {name}\n@daily true\n");
        let crontab = parse(&format!("{}{lines}\n{}", job("first"), job("last")));
        let names = Vec::from_iter(crontab.jobs.iter().map(|it| &it.run.name));
        assert_eq!(names, ["first", "last"], "{lines}");
        let [error] = &crontab.errors[..] else {
            panic!("{lines}: {} errors", crontab.errors.len());
        };
        let text = format!("{:?}", error.problem);
        assert!(text.contains(message) && !text.contains("secret"), "{text}");
        assert!(
            error.line == number && error.problem.hint.is_some(),
            "{text}"
        );
    }
}

#[test]
fn an_invalid_setting_or_zone_is_not_replaced_by_another() {
    for line in [
        "LEASEHOLD_PREFIX='a",
        "export LEASEHOLD_URL=redis://:secret@a",
    ] {
        let problem = Crontab::parse(line.as_bytes()).err().unwrap();
        assert!(problem.message.starts_with("line 1") && !problem.message.contains("secret"));
    }
    let crontab = parse("CRON_TZ=UTC\nCRON_TZ='Asia/Tokyo\n# leasehold: a\n@daily true");
    assert_eq!((crontab.jobs.len(), crontab.errors.len()), (0, 2));
}

const UNSEEN: [char; 14] = [
    '\u{c}', '\u{85}', '\u{a0}', '\u{ad}', '\u{2003}', '\u{200b}', '\u{200e}', '\u{2028}',
    '\u{202f}', '\u{2060}', '\u{3000}', '\u{3164}', '\u{fe0f}', '\u{feff}',
];

#[test]
fn an_invisible_character_anywhere_is_reported_or_changes_nothing() {
    let text = "CRON_TZ=UTC\n# leasehold: off\n# 0 4 * * * old\nCRON_TZ=Asia/Tokyo\nA = b\n\
                LEASEHOLD_PREFIX=p\n\n# leasehold: a --also b --skip-if-busy\n0 3 * * * cat -n%x\n";
    let settings = |it: &Crontab| Vec::from_iter(it.settings.iter().map(|it| it.value.clone()));
    for (index, unseen) in (0..text.len()).flat_map(|it| UNSEEN.map(|unseen| (it, unseen))) {
        let (head, tail) = text.split_at(index);
        let replaced = tail.strip_prefix(' ').into_iter();
        for changed in replaced
            .chain([tail])
            .map(|it| format!("{head}{unseen}{it}"))
        {
            let Ok(crontab) = Crontab::parse(changed.as_bytes()) else {
                continue;
            };
            let is_same = meaning(changed.as_bytes()) == meaning(text.as_bytes())
                && settings(&crontab) == settings(&parse(text));
            let is_reported =
                !crontab.errors.is_empty() || !Advice::invisible_characters(&crontab).is_empty();
            assert!(is_same || is_reported, "{changed:?}");
        }
    }
}

#[test]
fn a_job_does_not_run_without_the_option_zone_or_setting_that_an_invisible_character_hides() {
    for unseen in UNSEEN {
        let code = format!("U+{:04X}", u32::from(unseen));
        for lines in [
            format!(
                "# leasehold: a{unseen}{}--skip-if-busy",
                if unseen.is_whitespace() {
                    ""
                } else {
                    " \u{200b}"
                }
            ),
            format!("{unseen}CRON_TZ=Asia/Tokyo\n# leasehold: a"),
            format!("{unseen} CRON_TZ=Asia/Tokyo\n# leasehold: a"),
            format!("#{unseen}leasehold: a"),
        ] {
            let crontab = parse(&format!("CRON_TZ=UTC\n{lines}\n@daily true"));
            assert!(crontab.jobs.is_empty(), "{lines:?}");
            assert!(
                crontab.errors[0].problem.message.contains(&code),
                "{lines:?}"
            );
        }
        let setting = format!("\n{unseen}LEASEHOLD_PREFIX=p/");
        let options = Global::augment_args(clap::Command::new("test")).get_matches_from(["test"]);
        let global = Global::from_arg_matches(&options).unwrap();
        let problem = Settings::of(&parse(&setting), &global).err().unwrap();
        assert!(problem.message.contains(&code));
    }
    let latin_1 = Crontab::parse(b"CRON_TZ=UTC\n\xa0CRON_TZ=Asia/Tokyo").unwrap();
    assert!(latin_1.errors[0].problem.message.contains("U+00A0"));
}

#[test]
fn a_job_that_works_despite_an_invisible_character_keeps_running() {
    for lines in [
        "\u{feff}CRON_TZ=UTC\n# leasehold: a\n@daily true",
        "# leasehold: a\u{a0} --label my\u{a0}job\n@daily true",
        "A=b\u{a0}\n# leasehold: a\n@daily true",
        "# leasehold: a\n@daily echo 'Fini\u{202f}!'",
    ] {
        let crontab = parse(&format!("CRON_TZ=UTC\n{lines}"));
        assert_eq!(
            (crontab.jobs.len(), crontab.errors.len()),
            (1, 0),
            "{lines:?}"
        );
        let notes = Advice::about(&crontab, "-".as_ref()).notes;
        assert!(
            notes.iter().any(|it| it.problem.message.contains("(U+")),
            "{lines:?}"
        );
    }
}

#[test]
fn a_name_stays_with_a_job_that_is_commented_out() {
    let text = "CRON_TZ=UTC\n# leasehold: a\n# 5 minutes after the nightly backup\n\n@daily true\n\
                # leasehold: b\n#0 3 * * * old\n@daily new\n";
    let crontab = parse(text);
    assert_eq!(Vec::from_iter(crontab.jobs.iter().map(|it| it.line)), [5]);
    assert_eq!(Vec::from_iter(crontab.errors.iter().map(|it| it.line)), [8]);
}

#[test]
fn names_come_from_the_program_and_never_from_its_secrets() {
    for (command, name) in [
        ("pg_dump app | gzip > x.gz", "pg_dump"),
        ("cd /srv/app && ./reindex.sh --all", "reindex"),
        (
            "test -x /usr/sbin/logrotate && /usr/sbin/logrotate x",
            "logrotate",
        ),
        (
            "nice -n 19 /usr/bin/python3 /srv/manage.py clearsessions",
            "manage-clearsessions",
        ),
        (
            "php8.2 artisan schedule:run >/dev/null 2>&1",
            "artisan-schedule-run",
        ),
        ("flock -w 5 /tmp/a.lock -c 'sync-files'", "sync-files"),
        ("php -f /var/www/nextcloud/cron.php", "nextcloud-cron"),
        ("TOKEN='my secret' upload secret", "upload"),
        ("mysql -psecret", "mysql"),
        ("upload it's", "upload"),
        ("sh -c 'cd /app && PGPASSWORD=secret psql'", "job"),
        ("echo hello", "job"),
    ] {
        assert_eq!(shell::name(command), name, "{command}");
    }
}

#[test]
fn under_cron_invalid_lines_are_reported_after_a_change_and_then_hourly() {
    let at = |seconds: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
    let reported = (1..=150).filter(|it| should_report_errors(at(30), at(it * 60 + 1)));
    assert_eq!(Vec::from_iter(reported), [1, 60, 120]);
}

#[test]
fn under_cron_only_a_job_of_every_minute_leaves_lost_occurrences_unreported() {
    let reported = |expression: &str, minutes: &[u64]| {
        let cron = Cron::new(expression, "UTC").unwrap();
        let at = |minute: u64| UNIX_EPOCH + Duration::from_secs(1_800_000_001 + minute * 60);
        Vec::from_iter(
            minutes
                .iter()
                .copied()
                .filter(|&it| !is_throttled(&cron, at(it))),
        )
    };
    assert_eq!(reported("* * * * *", &Vec::from_iter(0..=10)), [0, 5, 10]);
    assert_eq!(reported("1,3 * * * *", &[1, 3]), [1, 3]);
}

#[test]
fn a_busy_minute_is_spread_over_five_seconds_and_a_short_deadline_comes_first() {
    let midnight = UNIX_EPOCH + Duration::from_secs(1_800_057_600);
    let starts = |count: usize, deadline: u64| {
        let daily = Cron::new("@daily", "UTC").unwrap();
        let urgent = daily
            .clone()
            .with_deadline(Duration::from_secs(deadline))
            .unwrap();
        let calls = (0..count).map(|index| Call {
            name: index.to_string(),
            occurrence: [&daily, &urgent][index % 2]
                .occurrence_of_call(midnight)
                .unwrap(),
            is_late: false,
        });
        let (mut queue, mut starts) = (Queue::default(), vec![0; count]);
        queue.add(calls.collect(), (Instant::ORIGIN, midnight));
        while let Some(now) = queue.next_start() {
            for call in queue.take_due(now) {
                starts[call.name.parse::<usize>().unwrap()] = now.as_millis();
            }
        }
        starts
    };
    assert_eq!(starts(4, 3600), [0; 4]);
    assert_eq!(starts(6, 3600), [0, 0, 0, 0, 200, 400]);
    assert_eq!(starts(6, 60), [0, 0, 200, 0, 400, 0]);
    assert_eq!(starts(500, 1)[498..], [4960, 250]);
}

/// Importing twice changes nothing, and the input's lines all remain in their order, but for pipefail.
fn check_import(text: &[u8]) {
    let Some(imported) = import(text) else { return };
    assert_eq!(import(&imported).as_ref(), Some(&imported), "{text:?}");
    let has = |word: &str| imported.windows(word.len()).any(|it| it == word.as_bytes());
    if !has("LEASEHOLD_USER") && !has(PIPEFAIL) {
        let lines = syntax::lines(&imported);
        let mut lines = lines.iter();
        for line in syntax::lines(text) {
            assert!(lines.any(|it| it.raw.ends_with(line.raw)), "{text:?}");
        }
    }
}

#[test]
fn any_bytes_are_parsed_and_imported_or_refused() {
    leasehold_fuzz::check!().for_each(|text: &[u8]| {
        drop(Crontab::parse(text));
        check_import(text);
    });
}

mod generated {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn crontab() -> impl Strategy<Value = String> {
        let starts = &[
            "",
            "# ",
            "# leasehold: a",
            "#leasehold: b --also c",
            "A=",
            "CRON_TZ=Asia/Tokyo",
            "@daily ",
            "@reboot ",
            " */5\t1-3  * * mon ",
            "0 0 * * * flock /x ",
            "* * ",
        ];
        let words = &[
            "go", " ", "\t", "%", "\\", "'", "\"", "=", "#", "é", "&&", "/a/b.sh", "|gzip",
        ];
        let line = (select(starts), vec(select(words), 0..5));
        let line = line.prop_map(|(start, words)| format!("{start}{}\n", words.concat()));
        vec(line, 1..8).prop_map(|it| it.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn import_keeps_every_line_and_is_idempotent(text in crontab()) {
            check_import(text.as_bytes());
            check_import(format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n")).as_bytes());
            let imported = Crontab::parse(&import(text.as_bytes()).unwrap()).unwrap();
            for error in imported.errors {
                prop_assert_ne!(error.problem.message, "the job has no name");
            }
        }

        #[test]
        fn crlf_a_bom_and_a_missing_last_newline_change_nothing(text in crontab()) {
            let text = String::from_utf8(import(text.as_bytes()).unwrap()).unwrap();
            let expected = meaning(text.as_bytes());
            for variant in [text.replace('\n', "\r\n"), format!("\u{feff}{text}"), text.trim_end_matches('\n').into()] {
                prop_assert_eq!(&meaning(variant.as_bytes()), &expected);
            }
        }

        #[test]
        fn an_escaped_command_reaches_the_shell_unchanged(command in "[a-z][ -~\té]*", input in "[a-z %]*[a-z]") {
            let escaped = command.replace('\\', "\\\\").replace('%', "\\%");
            let crontab = parse(&format!("CRON_TZ=UTC\n# leasehold: a\n@daily {escaped}%{input}"));
            prop_assert_eq!(&crontab.jobs[0].command, command.as_bytes());
            prop_assert_eq!(&crontab.jobs[0].input, &(input.replace('%', "\n") + "\n").into_bytes());
        }
    }
}
