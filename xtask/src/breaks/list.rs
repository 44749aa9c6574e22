//! The entries of `tests/breaks.txt`, and the tests that they select.

use anyhow::{Context, Result, bail};

use crate::test_index::Test;

pub(crate) const PATH: &str = "tests/breaks.txt";

/// One rule, how it is broken, and the tests that are to fail then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Break {
    pub(crate) rule: String,
    pub(crate) file: String,
    pub(crate) before: String,
    pub(crate) after: String,
    /// What `cargo test` is told, to choose the program: `--test stores`.
    pub(crate) program: Vec<String>,
    /// What that is told, to choose the tests: `redis::renew`.
    pub(crate) tests: Vec<String>,
}

impl Break {
    /// Each of its name filters, with those of `tests` that it runs.
    pub(crate) fn selected<'a, 'b>(
        &'a self,
        tests: &'a [Test<'b>],
        deployments: &[&str],
    ) -> Vec<(&'a str, Vec<&'a Test<'b>>)> {
        let program = self.program.get(1).map_or("", String::as_str);
        let arguments = self.tests.iter().map(String::as_str);
        let (options, filters): (Vec<_>, Vec<_>) = arguments.partition(|it| it.starts_with("--"));
        let select = |filter| {
            let is_run = |it: &&Test<'_>| it.is_run_by(program, filter, &options, deployments);
            (filter, tests.iter().filter(is_run).collect())
        };
        filters.into_iter().map(select).collect()
    }
}

/// Reads blocks of five lines: `# rule`, the file, `- before`, `+ after`, `$ tests`.
pub(crate) fn parse(list: &str) -> Result<Vec<Break>> {
    let blocks = list.split("\n\n").map(str::trim);
    let blocks = blocks.filter(|block| block.lines().any(|line| line.starts_with("$ ")));
    blocks
        .map(|block| {
            let lines: Vec<&str> = block.lines().collect();
            let [rule, file, before, after, tests] = lines[..] else {
                bail!("not five lines:\n{block}");
            };
            let part = |line: &str, mark: &str| {
                let text = line.strip_prefix(mark).map(str::to_owned);
                text.with_context(|| format!("no {mark:?} begins {line:?}"))
            };
            let words = |text: &str| text.split(' ').map(str::to_owned).collect();
            let (program, tests) = part(tests, "$ ")?
                .split_once(" -- ")
                .map(|(program, tests)| (words(program), words(tests)))
                .with_context(|| format!("no \" -- \" in {tests:?}"))?;
            Ok(Break {
                rule: part(rule, "# ")?,
                file: file.into(),
                before: part(before, "- ")?,
                after: part(after, "+ ").or_else(|_| part(after, "+"))?,
                program,
                tests,
            })
        })
        .collect()
}
