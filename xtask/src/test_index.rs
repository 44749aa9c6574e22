//! The tests that the sources declare, found without a build.

use crate::tree::{File, Tree};

/// A test, or the tests that a macro makes of one function.
#[derive(Debug)]
pub(crate) struct Test<'a> {
    pub(crate) file: &'a File,
    pub(crate) name: &'a str,
    /// Whether it is marked as a test of the deep tier.
    is_ignored: bool,
    /// Whether it has a test for each deployment, whose name ends in that of the deployment.
    is_scenario: bool,
    /// The deployments to which that mark does not apply.
    short: Vec<&'a str>,
    /// The deployments that it leaves out.
    except: Vec<&'a str>,
}

/// All tests, and the cases of the conformance suite.
pub(crate) fn all(tree: &Tree) -> Vec<Test<'_>> {
    let files = tree.ending(".rs");
    let tests = files.flat_map(|file| functions(file).into_iter().chain(scenarios(file)));
    tests.collect()
}

/// The names in the table of deployments.
pub(crate) fn deployments(tree: &Tree) -> Vec<&str> {
    let table = tree.get("crates/leasehold-testkit/src/deployments.rs");
    let rows = table.into_iter().flat_map(|it| it.text.lines());
    let rows = rows.filter(|it| it.contains(" [any"));
    rows.filter_map(|it| it.split_whitespace().next()).collect()
}

fn functions(file: &File) -> Vec<Test<'_>> {
    // Macros make tests of the functions in these files.
    let is_table = file.path.contains("/conditions/");
    let is_suite = is_table || file.path.contains("/conformance/");
    let (mut tests, mut is_marked, mut is_ignored) = (Vec::new(), false, false);
    for line in file.text.lines().map(str::trim) {
        let name = line.split_once("fn ");
        if let Some(name) = name.and_then(|(_, rest)| rest.split(['(', '<']).next())
            && (is_marked || is_suite)
        {
            tests.push(Test::new(file, name, is_ignored || is_table && !is_marked));
        }
        let is_attribute = line.starts_with("#[") || line.starts_with("//");
        is_marked = is_attribute && (is_marked || line.contains("test"));
        is_ignored = is_attribute && (is_ignored || line.starts_with(IGNORE));
    }
    tests
}

/// The calls of `on_deployments!`.
fn scenarios(file: &File) -> impl Iterator<Item = Test<'_>> {
    let calls = file.text.split("\non_deployments! {\n").skip(1);
    calls.filter_map(|call| {
        let call = call.split("\n}").next()?;
        let head = call
            .lines()
            .map(str::trim)
            .find(|it| !it.starts_with('#'))?;
        let list = |label: &str| call.split_once(&format!("\n    {label}:")).map(|it| it.1);
        let short = list("short").and_then(|it| it.split(';').next());
        // Every other piece between quotes is a reason.
        let except = list("except").unwrap_or_default().split('"').step_by(2);
        Some(Test {
            is_scenario: true,
            short: short.unwrap_or_default().split_whitespace().collect(),
            except: except.flat_map(str::split_whitespace).collect(),
            ..Test::new(file, head.split(':').next()?, call.contains(IGNORE))
        })
    })
}

const IGNORE: &str = concat!("#[", "ignore");

impl<'a> Test<'a> {
    const fn new(file: &'a File, name: &'a str, is_ignored: bool) -> Self {
        Self {
            file,
            name,
            is_ignored,
            is_scenario: false,
            short: Vec::new(),
            except: Vec::new(),
        }
    }

    /// Whether the short tier runs it nowhere.
    pub(crate) const fn is_deep(&self) -> bool {
        self.is_ignored && self.short.is_empty()
    }

    /// Whether `cargo test PROGRAM -- FILTER` runs it, where `options` are the other arguments after
    /// `--`. Names that a macro makes up are assumed to exist if the file could declare them.
    pub(crate) fn is_run_by(
        &self,
        program: &str,
        filter: &str,
        options: &[&str],
        deployments: &[&str],
    ) -> bool {
        let Some(module) = self.module(program) else {
            return false;
        };
        let path = format!("{module}::{}", self.name);
        let segments = Vec::from_iter(filter.split("::").filter(|it| !it.is_empty()));
        let is_store = |it: &str| {
            deployments.contains(&it) || program == "conformance" && CONFORMANCE.contains(&it)
        };
        let is_generated = |it: &str| {
            let text = &self.file.text;
            let is_argument = text.contains("macro_rules!") && text.contains(it);
            text.contains(&format!("mod {it} {{"))
                || is_argument && !text.contains(&format!("fn {it}"))
        };
        // A name that a macro makes up is no evidence by itself.
        let is_near = segments.iter().any(|it| path.contains(it));
        let store = segments.iter().rfind(|it| deployments.contains(it));
        let is_short =
            !self.is_ignored || store.map_or(!self.short.is_empty(), |it| self.short.contains(it));
        let is_ignored = self.is_ignored && store.is_none_or(|it| !self.short.contains(it));
        let is_part = |it: &&str| path.contains(it) || is_store(it) || is_near && is_generated(it);
        segments.iter().all(is_part)
            && store.is_none_or(|it| !self.is_scenario || segments.last() == Some(it))
            && store.is_none_or(|it| !self.except.contains(it))
            && match options {
                _ if options.contains(&"--include-ignored") => true,
                _ if options.contains(&"--ignored") => is_ignored,
                _ => is_short,
            }
    }

    /// Its file's module in the test program `program`, which is empty for a library.
    fn module(&self, program: &str) -> Option<String> {
        let path = self.file.path.strip_suffix(".rs")?;
        let (_, inner) = match program {
            "" => path.split_once("/src/")?,
            "conformance" => path.split_once("/conformance")?,
            _ => path.split_once(&format!("/tests/{program}"))?,
        };
        Some(inner.trim_end_matches("/mod").replace('/', "::"))
    }
}

/// The modules of the conformance program that are no deployments.
const CONFORMANCE: [&str; 4] = ["bucket_s3", "line", "line_sessions", "memory"];
