//! Checks formatting, lints and types in every language, of tests too.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::{
    bindings, java,
    servers::{self, Missing},
    workspace::{cargo, read, root, run as run_command},
};

/// Outside CI, it leaves out each language whose tools cannot be installed, and says so.
pub(crate) fn run() -> Result<()> {
    let missing = servers::install_linters();
    missing.deny_in_ci()?;
    run_command(cargo().args(["fmt", "--all", "--check"]))?;
    let everything = ["clippy", "--workspace", "--all-targets", "--all-features"];
    run_command(cargo().args(everything).args(["--", "-D", "warnings"]))?;
    let skipped = check_available(&LANGUAGES, &missing)?;
    if !skipped.is_empty() {
        let languages = skipped.join(", ");
        print!("skipped: {languages}, because these tools are missing:\n{missing}");
    }
    Ok(())
}

/// A language other than Rust.
struct Language {
    name: &'static str,
    /// The program of the servers' catalog that its check needs.
    program: &'static str,
    check: fn() -> Result<()>,
}

impl Language {
    const fn new(name: &'static str, program: &'static str, check: fn() -> Result<()>) -> Self {
        Self {
            name,
            program,
            check,
        }
    }
}

const LANGUAGES: [Language; 6] = [
    Language::new("Python", "python3", bindings::lint_python),
    Language::new("TypeScript", "node", bindings::lint_node),
    Language::new("Go", "go", go),
    Language::new("Ruby", "rubocop", ruby),
    Language::new("PHP", "phpcs", php),
    Language::new("Java", "mvn", java::lint),
];

/// Returns the names of the languages that it has left out.
fn check_available(languages: &[Language], missing: &Missing) -> Result<Vec<&'static str>> {
    let mut skipped = Vec::new();
    for language in languages {
        if missing.has_program(language.program) {
            skipped.push(language.name);
        } else {
            (language.check)()?;
        }
    }
    Ok(skipped)
}

fn go() -> Result<()> {
    let unformatted = read(&mut on_helpers("gofmt", "-l .")?)?;
    ensure!(unformatted.is_empty(), "run gofmt -w on {unformatted}");
    run_command(&mut on_helpers("go", "vet leasehold.go")?)
}

fn ruby() -> Result<()> {
    let style = "--force-default-config --cache false";
    run_command(&mut on_helpers("rubocop", style)?)
}

fn php() -> Result<()> {
    // The helper is one file to copy, so it has several classes.
    let style = "--standard=PSR12 --exclude=PSR1.Classes.ClassDeclaration leasehold.php";
    run_command(&mut on_helpers("phpcs", style)?)
}

/// `program` in the folder of the helpers for `hold`.
fn on_helpers(program: &str, arguments: &str) -> Result<Command> {
    let path = servers::find(program).with_context(|| format!("{program} is not installed"))?;
    let mut command = Command::new(path);
    command.current_dir(root().join("examples/hold"));
    command.args(arguments.split(' '));
    Ok(command)
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_missing_tool_leaves_out_only_its_language() {
        let passing = LANGUAGES.map(|it| Language::new(it.name, it.program, || Ok(())));
        for language in LANGUAGES {
            let skipped = check_available(&passing, &Missing::only(language.program));
            assert_eq!(skipped.unwrap(), [language.name]);
        }
    }

    #[test]
    fn a_finding_after_a_skipped_language_is_an_error() {
        let languages = [
            Language::new("Go", "go", || bail!("not installed")),
            Language::new("Ruby", "rubocop", || bail!("a finding")),
        ];
        let error = check_available(&languages, &Missing::only("go")).unwrap_err();
        assert_eq!(error.to_string(), "a finding");
    }
}
