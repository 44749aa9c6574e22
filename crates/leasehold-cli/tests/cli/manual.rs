//! Help, manual pages and completions say the same.

use std::{collections::BTreeSet, fs};

use super::kit::{Store, bare, finish};

/// The subcommands at every level, from the help.
fn subcommands() -> Vec<String> {
    let (mut all, mut next) = (vec![String::new()], 0);
    while let Some(parent) = all.get(next).cloned() {
        let help = help(&parent);
        let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = commands
            .take_while(|line| !line.is_empty())
            .filter_map(|line| line.split_whitespace().next())
            .filter(|word| *word != "help");
        all.extend(names.map(|name| format!("{parent} {name}").trim().to_owned()));
        next += 1;
    }
    all.split_off(1)
}

fn help(subcommand: &str) -> String {
    finish(bare().args(subcommand.split_whitespace()).arg("--help")).stdout
}

fn page_name(subcommand: &str) -> String {
    format!("leasehold-{}.1", subcommand.replace(' ', "-"))
}

/// The long options that `text` has.
fn options(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let options = words.filter(|word| word.starts_with("--") && word.len() > 3);
    options
        .map(|word| word.trim_end_matches('-').to_owned())
        .collect()
}

#[test]
fn every_subcommand_has_a_manual_page_with_the_options_of_its_help() {
    let store = Store::new();
    let directory = store.path().join("man/man1");
    let said = finish(bare().arg("man").arg(&directory));
    assert_eq!((said.code(), said.stderr.as_str()), (0, ""));
    let mut expected: BTreeSet<String> = subcommands().iter().map(|name| page_name(name)).collect();
    expected.insert("leasehold.1".into());
    let written: BTreeSet<String> = fs::read_dir(&directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    assert_eq!(written, expected);
    assert_eq!(said.stdout.lines().count(), written.len());
    for name in subcommands() {
        let page = fs::read_to_string(directory.join(page_name(&name))).unwrap();
        let help = help(&name);
        let fonts = ["\\fB", "\\fR", "\\fI"];
        let plain = fonts
            .iter()
            .fold(page.clone(), |page, font| page.replace(font, " "));
        assert_eq!(options(&plain.replace('\\', "")), options(&help), "{name}");
        let usage = help.lines().find_map(|it| it.strip_prefix("Usage: "));
        let synopsis = format!(".SH SYNOPSIS\n{}", usage.unwrap());
        assert!(page.replace('\\', "").contains(&synopsis), "{page}");
        let has_statuses = page.contains(".SH \"EXIT STATUS\"");
        assert_eq!(has_statuses, help.contains("\nExit status:\n"), "{name}");
    }
}

#[test]
fn completions_know_every_subcommand_and_option() {
    let shells = ["bash", "elvish", "fish", "powershell", "zsh"];
    for shell in shells {
        let said = finish(bare().args(["completions", shell]));
        assert_eq!((said.code(), said.stderr.as_str()), (0, ""));
        for name in subcommands() {
            assert!(
                name.split(' ').all(|it| said.stdout.contains(it)),
                "{shell}: {name}"
            );
            let help = help(&name);
            for option in options(&help) {
                // Text in the help may name options of other commands.
                let bare_option = option.trim_start_matches('-');
                assert!(
                    said.stdout.contains(bare_option),
                    "{shell}: {name} {option}"
                );
            }
        }
        assert!(!said.stdout.contains("__guard"), "{shell}");
        assert!(!said.stdout.contains("--late"), "{shell}");
    }
    assert_eq!(finish(bare().args(["completions", "tcsh"])).code(), 2);
}

#[test]
fn what_is_internal_is_not_shown() {
    let said = finish(bare().arg("--help"));
    assert!(!said.stdout.contains("__"), "{}", said.stdout);
    assert_eq!(finish(bare().arg("__guard")).code(), 125);
}

#[test]
fn each_short_help_fits_a_screen_and_has_an_example() {
    let short = |name: &str| {
        finish(
            bare()
                .args(name.split_whitespace())
                .arg("-h")
                .env("COLUMNS", "80"),
        )
        .stdout
    };
    let overview = short("");
    for name in subcommands().into_iter().chain([String::new()]) {
        let text = short(&name);
        assert!(text.lines().count() < 24, "{text}");
        assert!(text.lines().all(|it| it.chars().count() <= 80), "{text}");
        assert!(
            text.contains(&format!("Example: leasehold {name}")),
            "{text}"
        );
        assert!(text.contains("--help"), "{text}");
        assert!(name.contains(' ') || overview.contains(&name), "{name}");
    }
}

#[test]
fn the_long_help_groups_options_by_purpose() {
    for name in ["run", "hold"] {
        let help = help(name);
        for (option, heading) in [
            ("--label <TEXT>", "Options:"),
            ("--no-wait", "Waiting:"),
            ("--grace <DUR>", "Time limits and termination:"),
            ("--permits <N>", "Lock types:"),
            ("--no-record", "Scheduled jobs:"),
        ] {
            let before = help.split_once(option).unwrap().0;
            let found = before
                .lines()
                .rfind(|it| it.starts_with(char::is_alphabetic));
            assert_eq!(found, Some(heading), "{name} {option}");
        }
        assert_eq!(finish(bare().args(["help", name])).stdout, help);
    }
    for name in subcommands() {
        let help = help(&name);
        let last = help.lines().rfind(|it| it.get(5..8) == Some(" --"));
        assert_eq!(last, Some("      --log-format <FORMAT>"), "{name}");
    }
}

/// The completions come from the parser's definition, and so have every flag that it accepts.
#[test]
fn every_flag_is_in_the_long_help_and_has_its_description_in_the_man_page() {
    let store = Store::new();
    finish(bare().arg("man").arg(store.path()));
    let completions = finish(bare().args(["completions", "elvish"])).stdout;
    let letters = |text: &str| text.replace(|it: char| !it.is_alphanumeric(), "");
    let refused_by_hold = [
        "--command",
        "--on-lost",
        "--leave-daemons",
        "--allow-overlap",
    ];
    for name in subcommands() {
        let page = fs::read_to_string(store.path().join(page_name(&name))).unwrap();
        let page = letters(&page.replace("\\*(Aq", ""));
        let head = format!("'leasehold;{}'= {{\n", name.replace(' ', ";"));
        let block = completions.split_once(&head).unwrap().1.lines();
        let candidates = block.map_while(|it| it.trim().strip_prefix("cand ")?.split_once(' '));
        let mut flags = BTreeSet::new();
        for (flag, description) in candidates.filter(|it| it.0.starts_with("--")) {
            if name != "hold" || !refused_by_hold.contains(&flag) {
                assert!(
                    flag == "--help" || page.contains(&letters(description)),
                    "{name} {flag}"
                );
                flags.insert(flag.to_owned());
            }
        }
        let help = help(&name);
        let entries = help.lines().filter(|it| it.get(5..8) == Some(" --"));
        assert_eq!(options(&entries.collect::<String>()), flags, "{name}");
    }
}
