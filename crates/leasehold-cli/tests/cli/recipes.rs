//! The shell samples of the manual do what their pages say.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use super::kit::{Marker, Running, Store, wait_until};

/// The blocks of these pages that begin so.
fn blocks(language: &str, with: &str) -> Vec<String> {
    let page = concat!(
        include_str!("../../../../docs/cli.md"),
        include_str!("../../../../docs/recipes-shell.md"),
        include_str!("../../../../docs/scheduled-jobs.md"),
        include_str!("../../../../docs/job-rules.md")
    );
    let fence = format!("```{language}\n");
    let blocks = page.split(&fence).skip(1);
    blocks
        .filter_map(|rest| rest.split("\n```").next())
        .filter(|block| block.contains(with))
        .map(String::from)
        .collect()
}

/// A daily schedule in UTC.
fn due_minutes_ago(minutes: u64) -> String {
    let due = SystemTime::now() - Duration::from_secs(60 * minutes);
    let due = humantime::format_rfc3339(due).to_string();
    format!("{} {} * * *", &due[14..16], &due[11..13])
}

/// `sh -c SCRIPT` where `leasehold` is this one and every program that the page names is there.
pub(super) fn shell(store: &Store, script: &str) -> Running {
    let directory = store.path();
    for (program, target) in [
        ("leasehold", env!("CARGO_BIN_EXE_leasehold")),
        ("report", "/bin/true"),
        ("sync", "/bin/true"),
        ("step-2", "/bin/true"),
    ] {
        let _ = symlink(target, directory.join(program));
    }
    let path = std::env::var("PATH").unwrap();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script])
        .current_dir(directory)
        .env("LEASEHOLD_URL", store.url())
        .env("PATH", format!("{}:{path}", directory.display()));
    Running::start(&mut shell)
}

#[test]
fn the_deploy_script_gives_its_lock_back_whatever_happens() {
    let scripts = blocks("sh", "leasehold acquire deploy");
    assert_eq!(scripts.len(), 1);
    let store = Store::new();
    // The first step lasts until it is told to end.
    let script = scripts[0].replace("./step-1", &format!("{{ {}; }}", store.script()));
    let running = shell(&store, &script);
    store.wait_begun();
    assert!(store.is_held("deploy"));
    store.let_end();
    let said = running.end();
    assert_eq!((said.code(), said.stderr.as_str()), (0, ""));
    assert!(!store.is_held("deploy"));

    // The store is unavailable when the lease is to be renewed; also as many would write it.
    let renewal = "leasehold renew \"$lease\" > /dev/null";
    assert!(script.contains(renewal), "{script}");
    let assigned = script.replace(renewal, "lease=$(leasehold renew \"$lease\")");
    for script in [script, assigned] {
        store.begin_again();
        let running = shell(&store, &script);
        store.wait_begun();
        let gate = store.close_gate();
        store.let_end();
        wait_until("the renewal has failed", || {
            running.stderr().contains("error: ")
        });
        gate.unlock().unwrap();
        assert_eq!(running.end().code(), 2);
        assert!(!store.is_held("deploy"));
    }
}

#[test]
fn the_sample_of_no_wait_skips_its_command_only_while_the_lock_is_held() {
    let (store, sample) = (Store::new(), &blocks("console", "./sync.sh")[0]);
    let (calls, shown): (Vec<_>, Vec<_>) = sample.lines().partition(|it| it.starts_with("$ "));
    let script = calls.join("\n").replace("$ ", "");
    let script = script.replace("./sync.sh", "echo ran");
    assert_eq!(shell(&store, &script).end().stdout, "ran\n0\n");
    assert_eq!(store.ask("acquire sync --ttl 1h".split(' ')).code(), 0);
    let said = shell(&store, &script).end();
    assert_eq!(Vec::from_iter((said.stderr + &said.stdout).lines()), shown);
}

#[test]
fn the_migration_recipe_clears_a_stuck_lock_but_not_that_of_a_live_run() {
    let store = Store::new();
    let tool = format!(
        "case $1 in migrate:unlock) rm -rf locked ;; *) mkdir locked || exit; {}; rmdir locked ;; esac",
        store.script()
    );
    fs::write(store.path().join("knex"), tool).unwrap();
    let tools_lock = store.path().join("locked");
    fs::create_dir(&tools_lock).unwrap();
    let script = blocks("sh", "migrate:unlock")[0].replace("npx knex", "sh ./knex");

    let first = shell(&store, &script);
    store.wait_begun();
    let second = shell(&store, &script);
    wait_until("the second run waits", || store.waiters("migrate") == 1);
    assert!(tools_lock.exists());
    store.let_end();
    assert_eq!((first.end().code(), second.end().code()), (0, 0));
}

#[test]
fn a_server_that_the_deploy_recipe_starts_survives_it() {
    leasehold_testkit::platform::require_linux();
    let store = Store::new();
    let server = Marker::new();
    let deploy = format!("setsid --fork sleep {} > /dev/null 2>&1", server.text());
    let script = blocks("sh", "migrate:unlock")[0].replace("npx knex migrate:latest", &deploy);
    let said = shell(&store, &script.replace("npx knex", "true")).end();
    server.wait_alive(1);
    server.kill();
    assert_eq!((said.code(), store.is_held("migrate")), (0, false));
}

/// Each step has a shell of its own, and gets the variables in `$GITHUB_ENV`, as on GitHub.
#[test]
fn the_ci_pipeline_keeps_its_lock_between_steps() {
    let (store, job) = (Store::new(), &blocks("yaml", "acquire staging")[0]);
    let steps: Vec<&str> = job.split("\n  - ").skip(1).collect();
    let run = |step: &str| {
        let (_, script) = step.split_once("run: ").unwrap();
        let script = script.trim_start_matches('|').replace("./", "echo ");
        let runner = "set -ae; GITHUB_RUN_ID=7 GITHUB_ENV=vars; touch vars";
        let variables = "while read -r line; do export \"$line\"; done < vars";
        let said = shell(&store, &format!("{runner}; {variables}\n{script}")).end();
        assert_eq!(said.code(), 0, "{step}: {said:?}");
        said.stdout
    };
    let (release, work) = steps.split_last().unwrap();
    let mut log = String::new();
    for step in work {
        log += &run(step);
        assert_eq!(store.status("staging")["holders"][0]["label"], "run 7");
    }
    // GitHub decodes `%25` in a workflow command.
    let mask = log.lines().find_map(|it| it.strip_prefix("::add-mask::"));
    let exported = fs::read_to_string(store.path().join("vars")).unwrap();
    assert!(exported.contains("%25"), "{exported}");
    assert_eq!(
        exported,
        format!("LEASE={}\n", mask.unwrap().replace("%25", "%"))
    );
    assert!(release.starts_with("if: always()"), "{release}");
    run(release);
    assert!(!store.is_held("staging"));
}

#[test]
fn the_triggers_during_a_build_cause_exactly_one_more() {
    let store = Store::new();
    let build = format!("echo built; {}", store.script());
    let script = blocks("sh", "site.next")[0].replace("./rebuild", &build);

    let first = shell(&store, &script);
    store.wait_begun();
    let second = shell(&store, &script);
    wait_until("the second trigger waits", || store.waiters("site") == 1);
    for _ in 0..3 {
        let said = shell(&store, &script).end();
        assert_eq!((said.code(), said.stdout.as_str()), (0, ""));
    }
    store.let_end();
    for said in [first.end(), second.end()] {
        assert_eq!((said.code(), said.stdout.as_str()), (0, "built\n"));
    }
    assert!(!store.is_held("site.next"));
}

#[test]
fn of_the_two_hosts_that_introduce_scheduled_jobs_only_the_first_runs_the_command() {
    let (store, sample) = (Store::new(), &blocks("console", "web-1$ ")[0]);
    let schedule = due_minutes_ago(0);
    let mut session = String::new();
    for line in sample.lines() {
        if let Some((_, call)) = line.split_once("$ ") {
            let said = shell(&store, &call.replace("0 6 * * *", &schedule)).end();
            assert_eq!(said.code(), 0, "{said:?}");
            session += &format!("{line}\n{}{}", said.stdout, said.stderr);
        }
    }
    assert_eq!(session.trim_end(), sample);
}

#[test]
fn the_job_that_rides_out_a_failure_is_repeated_only_for_some_minutes() {
    let sample = &blocks("text", "shop.sync")[0];
    let options = sample.lines().next().unwrap().replace("# leasehold: ", "");
    for (late, statuses) in [(2, [1, 1, 0, 0]), (10, [0; 4])] {
        let (store, due) = (Store::new(), due_minutes_ago(late));
        let call = |command| {
            let line = format!("leasehold run {options} --cron '{due}' --timezone UTC {command}");
            shell(&store, &line).end().code()
        };
        let commands = ["-- false", "-- false", "-- true", "-- false"];
        assert_eq!(commands.map(call), statuses, "{late} minutes late");
    }
}

#[test]
fn the_lines_for_crontabs_run_quietly_and_bound_their_jobs() {
    let mut lines = 0;
    for line in blocks("text", "  leasehold ")
        .iter()
        .flat_map(|block| block.lines())
    {
        let Some((_, command)) = line.split_once("  ") else {
            assert!(
                line.starts_with("LEASEHOLD_URL=") || line.starts_with("PATH="),
                "{line}"
            );
            continue;
        };
        lines += 1;
        assert!(
            command.contains("--max-hold ") && command.contains(" -c '"),
            "{command}"
        );
        let store = Store::new();
        let said = shell(&store, &command.replace("/usr/local/bin/", "./")).end();
        assert_eq!(said.code(), 0, "{said:?}");
        assert_eq!((said.stdout.as_str(), said.stderr.as_str()), ("", ""));
    }
    assert!(lines >= 2, "{lines} lines");
}

#[test]
fn the_shell_examples_of_the_readme_run() {
    let readme = include_str!("../../../../README.md");
    let between = |start: &str, end: &str| {
        readme
            .split_once(start)
            .unwrap()
            .1
            .split_once(end)
            .unwrap()
            .0
    };
    let store = Store::new();
    let (script, shown) = between("```console\n$ ", "```").split_once('\n').unwrap();
    let (first, second) = shown.split_at(shown.len() / 2);
    let said = shell(&store, script).end();
    let orders = [shown.to_owned(), format!("{second}{first}")];
    assert!(orders.contains(&said.stdout), "{said:?}");
    assert_eq!(said.stderr, "");
    let demo = between("$ cargo run -- ", "\n");
    let said = shell(&store, &format!("leasehold {demo}")).end();
    let token = said.stdout.trim().strip_prefix("demo ");
    assert!(
        token.is_some_and(|it| it.parse::<u64>().is_ok()),
        "{said:?}"
    );
    // Berlin's offset depends on the date, so take a zone that is always six hours behind UTC.
    let schedule = due_minutes_ago(6 * 60);
    let jobs = between("```sh\n", "```").replace("./", "echo ");
    let jobs = jobs.replace("Europe/Berlin", "Etc/GMT+6");
    let jobs = jobs.replace("0 6 * * 1-5", &schedule);
    let said = shell(&store, &jobs.repeat(2)).end();
    let (ran, table): (Vec<_>, Vec<_>) = said.stdout.lines().partition(|it| it.contains(".sh"));
    assert_eq!(ran, ["deploy.sh", "report.sh", "deploy.sh"], "{said:?}");
    assert!(table[1].contains("succeeded"), "{said:?}");
}

/// The name and options of a sample's `leasehold run`, in a shell, a systemd unit or a manifest.
fn run_arguments(line: &str) -> Option<String> {
    let line = line.trim().replace(',', "");
    let starts = ["leasehold ", "$ leasehold ", "ExecStart=", "command: ["];
    if !starts.iter().any(|start| line.starts_with(start)) {
        return None;
    }
    let (_, rest) = line.split_once(" run ")?;
    Some(
        rest.split_once(" -- ")
            .or(rest.split_once(" -c '"))?
            .0
            .to_owned(),
    )
}

/// On the file store and with `true` as the command, whatever the sample names.
#[test]
fn every_documented_run_command_is_accepted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let entries = |folder: &str| {
        let entries = fs::read_dir(root.join(folder)).unwrap();
        entries.map(|entry| entry.unwrap().path())
    };
    let readmes = entries("crates").map(|it| it.join("README.md"));
    let folders = ["docs", "docs/stores", "examples/kubernetes"];
    let pages = folders.into_iter().flat_map(entries).chain(readmes);
    let text: String = pages.filter_map(|it| fs::read_to_string(it).ok()).collect();
    let commands: BTreeSet<String> = text.lines().filter_map(run_arguments).collect();
    assert!(commands.len() >= 8, "{commands:?}");
    for arguments in commands {
        let store = Store::new();
        let said = shell(&store, &format!("leasehold run {arguments} -- true")).end();
        assert_eq!(said.code(), 0, "{arguments}: {said:?}");
    }
}
