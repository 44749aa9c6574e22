//! The flags, variables, exit statuses, JSON fields, routes and metrics that scripts rely on.

use std::{collections::BTreeSet, fs, io::Write};

use leasehold_testkit::servers::refusing_address;
use serde_json::Value;

use super::{
    kit::{Running, Said, Store, wait_until},
    released::{Cli, redlock},
    serve::Page,
};

const CALLS: &str = include_str!("interface/calls.txt");
const EXPECTED: &str = include_str!("interface/expected.txt");

/// Additional lines pass, because a busy machine can add warnings with fields of their own.
#[test]
fn no_flag_json_field_or_exit_status_is_lost_by_accident() {
    let actual = interface();
    let path = format!("{}/interface.txt", env!("CARGO_TARGET_TMPDIR"));
    fs::write(
        &path,
        String::from_iter(actual.iter().map(|it| format!("{it}\n"))),
    )
    .unwrap();
    let lost = Vec::from_iter(EXPECTED.lines().filter(|it| !actual.contains(*it)));
    assert!(
        lost.is_empty(),
        "{lost:#?}\nIf you meant to change these, add the upgrade step to the changelog, and copy \
         {path} to interface/expected.txt."
    );
}

fn ask(store: &Store, arguments: &str) -> Said {
    Cli::current().ask(store, arguments)
}

/// One line for each flag, JSON field, environment variable, exit code, route and metric.
fn interface() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    let store = Store::new();
    flags(&store, "", &mut lines);
    let cron = "run c --cron @yearly --timezone UTC --now --no-record -- env";
    let environment = ask(&store, "run a --also b -- env").stdout;
    let environment = environment + &ask(&Store::new(), cron).stdout;
    let variables = environment.lines().filter_map(|it| it.split('=').next());
    let variables = variables.filter(|it| it.starts_with("LEASEHOLD_"));
    lines.extend(variables.map(|it| format!("env {it}")));

    let lease = ask(&store, "acquire held --ttl 1h").stdout;
    let _waiter = Running::start(&mut Cli::current().command(&store, "run held -- true"));
    wait_until("it waits", || store.waiters("held") == 1);
    let watch = Running::start(&mut Cli::current().command(&store, "watch"));
    wait_until("an event", || watch.stdout().contains('\n'));
    json_lines("watch", watch.stdout().lines().next().unwrap(), &mut lines);

    let crontab = "CRON_TZ=UTC\nHOME=/\n# leasehold: line\n0 0 29 2 * true\n";
    fs::write(store.path().join("app.cron"), crontab).unwrap();
    let (quorum, _nodes) = redlock(&Cli::current());
    for call in CALLS.lines().filter(|it| !it.starts_with('#')) {
        if let Some(path) = call.strip_prefix("GET ") {
            route(&store, path, &mut lines);
            continue;
        }
        let typed = call
            .replace("DOWN", &format!("redis://{}", refusing_address()))
            .replace("REDLOCK", &quorum.url())
            .replace("LEASE", lease.trim());
        let said = match call.starts_with("hold ") {
            true => hold(&store, &typed),
            false => ask(&store, &typed),
        };
        lines.insert(format!("exit {call}: {}", said.code()));
        json_lines(call, &(said.stdout + &said.stderr), &mut lines);
    }
    lines
}

/// Runs `hold`, whose work ends at once with status 3, or with 123 when `--max-hold` stops it.
/// Each event's fields are returned under its name.
fn hold(store: &Store, arguments: &str) -> Said {
    let (input, mut answer) = std::io::pipe().unwrap();
    let mut hold = Running::start(Cli::current().command(store, arguments).stdin(input));
    let (cue, status) = match arguments.contains("--max-hold") {
        true => ("stop", "123\n"),
        false => ("held", "3\n"),
    };
    wait_until("an event", || {
        hold.stdout().contains(&format!("\"{cue}\"")) || hold.has_ended()
    });
    let _ = answer.write_all(status.as_bytes());
    let mut said = hold.end();
    let named = said.stdout.lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        format!("{{{}: {event}}}\n", event["event"])
    });
    said.stdout = named.collect();
    said
}

/// Asks a new dashboard, because a running one shows the store as of its last poll.
fn route(store: &Store, path: &str, lines: &mut BTreeSet<String>) {
    let server = Running::start(&mut Cli::current().command(store, "serve --listen 127.0.0.1:0"));
    let answer = Page::of(server).get(path);
    lines.insert(format!("status GET {path}: {}", answer.status));
    json_lines(&format!("GET {path}"), &answer.text, lines);
    let samples = answer
        .text
        .lines()
        .filter(|it| it.starts_with("leasehold_"));
    let series = samples.filter_map(|it| Some(it.rsplit_once(' ')?.0));
    // Every job has the same series.
    let series = series.filter(|it| !it.contains("name=") || it.contains("name=\"backup\""));
    lines.extend(series.map(|it| format!("metric {it}")));
}

/// The flags in the help of `subcommand` and of all below it, and whether each takes a value.
fn flags(store: &Store, subcommand: &str, lines: &mut BTreeSet<String>) {
    let help = ask(store, &format!("{subcommand} --help")).stdout;
    let mut section = "";
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let head = text.split("  ").next().unwrap();
        match (section, line.len() - text.len()) {
            (_, 0) => section = line,
            ("Commands:", 2) if head != "help" => {
                flags(store, &format!("{subcommand} {head}"), lines);
            }
            ("Global options:", _) if !subcommand.is_empty() => {}
            (_, 2 | 6) if head.starts_with('-') => {
                let value = if head.contains('<') { " VALUE" } else { "" };
                let names = head.split([' ', ',']).filter(|it| it.starts_with('-'));
                lines.extend(names.map(|name| format!("flag{subcommand} {name}{value}")));
            }
            _ => {}
        }
    }
}

fn json_lines(call: &str, output: &str, lines: &mut BTreeSet<String>) {
    for line in output.lines().filter(|line| line.starts_with('{')) {
        let value = serde_json::from_str(line).unwrap();
        fields(&format!("json {call}: "), &value, lines);
    }
}

fn fields(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(all) => {
            let field = |(name, it)| fields(&format!("{path}.{name}"), it, lines);
            return all.iter().for_each(field);
        }
        Value::Array(all) => {
            let item = |it| fields(&format!("{path}[]"), it, lines);
            all.iter().for_each(item);
            "array"
        }
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    lines.insert(format!("{path} {kind}"));
}
