//! Runs the test suites of the Python and Node.js packages on what `dist` has installed.

use std::{fs, process::Command};

use anyhow::{Result, ensure};

use super::install::Installed;
use crate::{bindings::copy_files, workspace::root};

pub(super) fn run(installed: &[Installed], url: &str) -> Result<()> {
    let mut failed = Vec::new();
    for it in installed {
        let mut run = |language: &str, command: &mut Command| {
            let name = format!("the {language} suite on {}", it.runner.target.triple);
            println!("running {name}");
            command.current_dir(root().join("bindings").join(language));
            command.env("LEASEHOLD_TEST_URL", url);
            command.envs(it.cli_path().map(|path| ("LEASEHOLD_CLI", path)));
            // Under Wine, Python can write only to a pipe.
            let output = command.output()?;
            print!(
                "{}",
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            );
            failed.extend((!output.status.success()).then_some(name));
            anyhow::Ok(())
        };
        if let Some(mut python) = it.python() {
            run(
                "python",
                python.args(["-m", "unittest", "discover", "tests"]),
            )?;
        }
        if let Some(mut node) = it.node() {
            // The tests load the package from its source folder, where addons live side by side.
            let dist = it.home.join("node_modules/leasehold/dist");
            copy_files(&dist, &root().join("bindings/node/dist"))?;
            // One file at a time: some tests pause the server.
            node.args(["--test", "--test-concurrency=1"]);
            run("node", node.args(node_tests()?))?;
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// All but the tests that run native build tools of the host.
fn node_tests() -> Result<Vec<String>> {
    let mut tests = Vec::new();
    for entry in fs::read_dir(root().join("bindings/node/test"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(".test.mjs") && name != "consumers.test.mjs" {
            tests.push(format!("test/{name}"));
        }
    }
    Ok(tests)
}
