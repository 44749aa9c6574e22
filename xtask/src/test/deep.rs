//! The deep tier, in parts of at most 20 minutes on two slow cores, builds included.

use std::{fs, path::Path, process::Command, time::Instant};

use anyhow::{Context, Result, bail, ensure};

use super::{
    on_posix, run_scope,
    scope::{RELEASED, SIMULATION, Scope, Selection, Tests},
};
use crate::{
    dist, released, servers,
    workspace::{read, root},
};

/// The options that only the whole deep tier takes.
pub(super) const OPTIONS: [&str; 3] = ["--list", "--part", "--resume"];

enum Part {
    /// These tests, unless an earlier `Only` has them.
    Only(&'static [Tests]),
    /// These tests once more, with a variable set.
    Again(&'static [Tests], (&'static str, &'static str)),
    /// Every test that no `Only` has, and the checks of the tree.
    Rest,
    Task(fn() -> Result<()>),
}

use Part::{Again, Only, Rest, Task};

const STORES: &str = "--test stores";
const CONFORMANCE: &str = "--test conformance";
const DEPLOYMENTS: &str = "--test deployments";
const SEQUENCES: &str = "sequences::";

const REDIS: &[Tests] = &[
    (STORES, "redis:: faults::"),
    (CONFORMANCE, "redis redlock::"),
];

const fn suites(store: &'static str) -> [Tests; 3] {
    [(STORES, store), (CONFORMANCE, store), (DEPLOYMENTS, store)]
}

#[rustfmt::skip]
const PARTS: &[(&str, Part)] = &[
    // First, so that what stays built is the usual implementation.
    ("posix", Task(|| on_posix(&[&format!("--skip={SEQUENCES}")]))),
    ("dist-cli", Task(|| packaging(|| dist::run(&["cli"])))),
    ("dist", Task(|| packaging(|| dist::run(&[])))),
    ("sequences", Only(&[(STORES, SEQUENCES), (SIMULATION, SEQUENCES), ("--test packages", SEQUENCES)])),
    ("simulation-memory", Only(&[(SIMULATION, "memory::")])),
    ("simulation-register", Only(&[(SIMULATION, "register::")])),
    ("simulation-redis", Only(&[(SIMULATION, "redis::schedules_pass")])),
    ("simulation-scenarios", Only(&[(SIMULATION, "scenarios::")])),
    ("simulation-berlin", Only(&[(SIMULATION, "a_year_in_berlin")])),
    ("simulation-santiago", Only(&[(SIMULATION, "a_year_in_santiago")])),
    ("simulation-lord-howe", Only(&[(SIMULATION, "a_year_on_lord_howe")])),
    ("simulation", Only(&[(SIMULATION, "")])),
    ("model", Only(&[("--test checks", "")])),
    ("conformance", Only(&[(CONFORMANCE, "")])),
    ("workloads", Only(&[(STORES, "a_mixed_workload")])),
    ("conditions-progress", Only(&[(STORES, "conditions::progress::")])),
    ("conditions", Only(&[(STORES, "conditions::")])),
    ("fence", Only(&[(STORES, "fence::")])),
    ("interop", Only(&[(STORES, "interop:: client_go::")])),
    ("stores-redis", Only(&[(STORES, "redis:: faults::")])),
    ("stores-redlock", Only(&[(STORES, "redlock::")])),
    ("stores-consensus", Only(&[(STORES, "etcd:: zookeeper::")])),
    ("stores", Only(&[(STORES, "")])),
    ("redis-6.2", Again(REDIS, ("LEASEHOLD_REDIS", "redis-server-6.2"))),
    ("valkey", Again(REDIS, ("LEASEHOLD_REDIS", "valkey-server"))),
    ("redis-8", Again(&[REDIS[0], REDIS[1], (DEPLOYMENTS, "redis::")], ("LEASEHOLD_REDIS", "redis-server-8.8"))),
    ("etcd-3.7", Again(&suites("etcd::"), ("LEASEHOLD_ETCD", "etcd-3.7"))),
    ("postgres-18", Again(&suites("postgres::"), ("LEASEHOLD_POSTGRES", "postgres-18"))),
    ("mysql-9", Again(&suites("mysql::"), ("LEASEHOLD_MYSQL", "mysqld-9.6"))),
    ("three-members", Again(&[(CONFORMANCE, "etcd:: zookeeper::")], ("LEASEHOLD_MEMBERS", "3"))),
    ("released-clis", Task(released::build_clis)),
    ("released", Only(&RELEASED)),
    ("jobs", Only(&[("--test cli", "jobs::on_call::")])),
    ("job-clocks", Only(&[("--test cli", "jobs::clocks::")])),
    ("cli", Only(&[("--test cli", "")])),
    ("deployments-sql", Only(&[(DEPLOYMENTS, "mysql:: postgres::")])),
    ("deployments", Only(&[(DEPLOYMENTS, "")])),
    ("java", Only(&[("--test packages", "java")])),
    ("packages", Only(&[("--test packages", "")])),
    ("install-python", Only(&[("--test applications", "install_python")])),
    ("install-node", Only(&[("--test applications", "install_node")])),
    ("install", Only(&[("--test applications", "install_")])),
    ("getting-started-shell", Only(&[("--test applications", "getting_started_shell")])),
    ("getting-started-python", Only(&[("--test applications", "getting_started_python")])),
    ("getting-started-node", Only(&[("--test applications", "getting_started_node")])),
    ("getting-started-java", Only(&[("--test applications", "getting_started_java")])),
    ("getting-started-rust", Only(&[("--test applications", "getting_started_rust")])),
    ("applications", Only(&[("--test applications", "")])),
    ("rest", Rest),
];

/// Runs all parts, or those after `--part`. A part that fails does not stop the others.
pub(super) fn run(arguments: &[&str]) -> Result<()> {
    let parts = select(arguments)?;
    if arguments.contains(&"--list") {
        parts.iter().for_each(|&at| println!("{}", PARTS[at].0));
        return Ok(());
    }
    let commit = clean_commit(&root());
    if commit.is_none() {
        println!("the tree is not a clean commit, so no part is recorded or skipped");
    }
    let (mut summary, mut failed) = (String::new(), Vec::new());
    for at in parts {
        let (name, begun) = (PARTS[at].0, Instant::now());
        let record = || {
            let unchanged = clean_commit(&root()).filter(|it| Some(it) == commit.as_ref());
            unchanged.map(|it| root().join("target/deep").join(it).join(name))
        };
        let before = record();
        let passed = before.as_ref().filter(|it| it.exists());
        let verdict = if passed.is_some() && arguments.contains(&"--resume") {
            "passed earlier"
        } else {
            println!("part {name}");
            passed.map(fs::remove_file).transpose()?;
            if let Err(error) = run_part(at) {
                eprintln!("error: {error:#}");
                failed.push(name);
                "FAILED"
            } else if let Some(path) = before.and(record()) {
                fs::create_dir_all(path.parent().context("a record is in a folder")?)?;
                fs::write(path, "")?;
                "passed"
            } else {
                "passed, not recorded"
            }
        };
        let line = format!("{:>4} s  part {name}: {verdict}", begun.elapsed().as_secs());
        println!("{line}");
        summary = format!("{summary}\n{line}");
    }
    println!("{summary}");
    ensure!(failed.is_empty(), "failed parts: {}", failed.join(" "));
    Ok(())
}

/// The positions in [`PARTS`] that `arguments` select.
fn select(arguments: &[&str]) -> Result<Vec<usize>> {
    let mut names = arguments.to_vec();
    names.retain(|it| *it != "--deep" && !OPTIONS.contains(it));
    ensure!(
        arguments.contains(&"--deep") && arguments.contains(&"--part") != names.is_empty(),
        "usage: cargo xtask test --deep [--list] [--resume] [--part PART...]"
    );
    let is_known = |name: &str| PARTS.iter().any(|it| it.0 == name);
    if let Some(name) = names.iter().find(|it| !is_known(it)) {
        bail!("there is no part `{name}`; see `cargo xtask test --deep --list`");
    }
    let is_selected = |&at: &usize| names.is_empty() || names.contains(&PARTS[at].0);
    Ok((0..PARTS.len()).filter(is_selected).collect())
}

fn run_part(at: usize) -> Result<()> {
    match PARTS[at].1 {
        Task(task) => task(),
        _ => run_scope(&scope(at)),
    }
}

/// The tests of a part that is no task.
fn scope(at: usize) -> Scope {
    let earlier = PARTS[..at].iter().flat_map(|(_, part)| match part {
        Only(tests) => *tests,
        _ => &[],
    });
    let skips = earlier.flat_map(|&(program, filters)| {
        let filters = filters.split(' ');
        filters.map(move |it| (program, it.to_owned()))
    });
    let (tests, variable, skips) = match PARTS[at].1 {
        Only(tests) => (tests, None, skips.collect()),
        Again(tests, variable) => (
            tests,
            Some(variable),
            vec![
                ("", SEQUENCES.into()),
                (RELEASED[1].0, RELEASED[1].1.into()),
            ],
        ),
        Rest | Task(_) => (&[][..], None, skips.collect()),
    };
    Scope {
        deep: true,
        quick: false,
        selections: tests.iter().copied().map(Selection::new).collect(),
        skips,
        variable,
    }
}

fn packaging(task: fn() -> Result<()>) -> Result<()> {
    let missing = servers::install(true);
    super::deny_in_ci(&missing)?;
    if missing.prevents_packaging() {
        println!(
            "skipped: `cargo xtask dist`, which needs musl-gcc, dpkg-deb, Python, Node.js and Maven"
        );
        return Ok(());
    }
    task()
}

/// The commit that is checked out in `tree`, unless a file is modified or untracked.
fn clean_commit(tree: &Path) -> Option<String> {
    let git = |words: &str| read(Command::new("git").current_dir(tree).args(words.split(' '))).ok();
    let is_clean = git("status --porcelain --untracked-files=normal")?.is_empty();
    is_clean.then_some(git("rev-parse HEAD")?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::{
        super::{build::Program, plan::plan},
        *,
    };

    fn scopes() -> impl Iterator<Item = (&'static str, Scope)> {
        let parts = (0..PARTS.len()).filter(|&at| !matches!(PARTS[at].1, Task(_)));
        parts.map(|at| (PARTS[at].0, scope(at)))
    }

    /// Whether libtest runs `test` of `program` when `typed` is the command.
    fn runs(typed: &str, program: &str, test: &str) -> bool {
        let (command, arguments) = typed.split_once(" -- ").unwrap_or((typed, ""));
        let (skips, filters): (Vec<_>, Vec<_>) =
            (arguments.split_whitespace()).partition(|it| it.starts_with("--skip="));
        command.ends_with(program)
            && (filters.is_empty() || filters.iter().any(|it| test.contains(it)))
            && !skips.iter().any(|it| test.contains(&it["--skip=".len()..]))
    }

    #[test]
    fn every_test_is_in_exactly_one_part() {
        let (mut programs, mut modules) = (vec!["--test new"], vec!["new::".to_owned()]);
        for selection in scopes().flat_map(|it| it.1.selections) {
            programs.push(selection.program);
            modules.extend(selection.filters);
        }
        programs.sort_unstable();
        programs.dedup();
        let built: Vec<_> = programs.iter().map(|it| Program::named(it)).collect();
        let mut commands = Vec::new();
        for (part, scope) in scopes() {
            let planned = plan(&built, &scope).unwrap().runs;
            commands.extend(planned.iter().map(|it| (part, it.typed())));
        }
        let parts = |program: &str, test: &str, with_repeats: bool| -> Vec<&str> {
            let all = commands.iter().filter(|it| runs(&it.1, program, test));
            let all = all.filter(|it| with_repeats || it.1.starts_with("cargo"));
            all.map(|it| it.0).collect()
        };
        for module in &modules {
            for program in &programs {
                for test in modules.iter().map(|inner| format!("{module}{inner}")) {
                    assert_eq!(parts(program, &test, false).len(), 1, "{program} {test}");
                }
            }
            for program in [STORES, SIMULATION, "--test packages"] {
                let test = format!("{SEQUENCES}{module}");
                assert_eq!(parts(program, &test, true), ["sequences"]);
            }
        }
        assert_eq!(parts("--doc", "new", true), ["rest"]);
    }

    #[test]
    fn a_part_prepares_only_what_it_needs() {
        let parts = |needs: fn(&Scope) -> bool| -> Vec<&str> {
            let parts = scopes().filter(|it| needs(&it.1));
            parts.map(|it| it.0).collect()
        };
        assert_eq!(parts(Scope::needs_releases), ["released"]);
        assert_eq!(parts(Scope::needs_java), ["sequences", "java", "packages"]);
        let packages = [
            "sequences",
            "packages",
            "install-python",
            "install-node",
            "install",
            "getting-started-shell",
            "getting-started-python",
            "getting-started-node",
            "getting-started-java",
            "getting-started-rust",
            "applications",
        ];
        assert_eq!(parts(Scope::needs_packages), packages);
        let optimised = parts(Scope::needs_optimised_simulation);
        let is_simulation = |part: &&str| part.starts_with("simulation");
        assert!(optimised[0] == "sequences" && optimised[1..].iter().all(is_simulation));
    }

    #[test]
    fn parts_are_selected_by_name_and_keep_their_order() {
        assert_eq!(select(&["--deep", "--resume"]).unwrap().len(), PARTS.len());
        let two = select(&["--deep", "--part", "rest", "posix"]);
        assert_eq!(two.unwrap(), [0, PARTS.len() - 1]);
        for wrong in [
            "--resume",
            "--deep --part",
            "--deep --part x",
            "--deep --resume cli",
        ] {
            assert!(
                select(&Vec::from_iter(wrong.split(' '))).is_err(),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_changed_tree_is_not_its_commit() {
        let tree = tempfile::tempdir().unwrap();
        let git = |words: &str| {
            let mut git = Command::new("git");
            git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]);
            read(git.current_dir(&tree).args(words.split(' '))).unwrap()
        };
        let commit = || {
            git("add file");
            git("commit --no-gpg-sign --message=a");
            clean_commit(tree.path()).unwrap()
        };
        git("init");
        git("commit --no-gpg-sign --message=a --allow-empty");
        let commits = ["untracked", "modified"].map(|text| {
            fs::write(tree.path().join("file"), text).unwrap();
            assert_eq!(clean_commit(tree.path()), None, "{text}");
            commit()
        });
        assert_ne!(commits[0], commits[1]);
    }
}
