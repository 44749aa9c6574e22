//! Ends a test program whose tests hang, and names them.

use std::{
    fs,
    path::Path,
    process::{Child, ExitStatus},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

/// Waits for `program`, which writes to `log`. It is killed once no test has ended for `limit`,
/// so all other tests get their result first. Returns a report for each test that was running then.
pub(super) fn wait(
    mut program: Child,
    log: &Path,
    limit: Duration,
) -> Result<(ExitStatus, String)> {
    let read = || anyhow::Ok(String::from_utf8_lossy(&fs::read(log)?).into_owned());
    let (mut ended, mut progressed, mut checked) = (0, Instant::now(), Instant::now());
    loop {
        if let Some(status) = program.try_wait()? {
            return Ok((status, String::new()));
        }
        thread::sleep(Duration::from_millis(50));
        if checked.elapsed() < limit / 100 {
            continue;
        }
        let output = read()?;
        let count = results(&output).count();
        checked = Instant::now();
        if count > ended {
            (ended, progressed) = (count, checked);
        } else if progressed.elapsed() > limit {
            program.kill()?;
            return Ok((program.wait()?, report(&output, limit)));
        }
    }
}

/// The name and the result of each test that has ended.
fn results(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = output.lines().filter_map(|it| it.strip_prefix("test "));
    let tests = lines.filter_map(|it| it.split_once(" ... "));
    tests.filter(|it| !it.1.is_empty())
}

/// With several threads libtest names a test after a minute, and with one when it starts.
fn running(output: &str) -> impl Iterator<Item = &str> {
    let lines = output.lines().filter_map(|it| it.strip_prefix("test "));
    let named = lines.filter_map(|line| {
        let slow = line.split_once(" has been running for over");
        slow.map(|it| it.0).or_else(|| line.strip_suffix(" ... "))
    });
    named.filter(|name| results(output).all(|it| it.0 != *name))
}

/// What libtest would have printed at its end.
fn report(output: &str, limit: Duration) -> String {
    let count = |result: &str| {
        results(output)
            .filter(|it| it.1.starts_with(result))
            .count()
    };
    let hung = running(output).map(|name| format!("\n---- {name} hung for {limit:?} ----\n"));
    let hung = Vec::from_iter(hung);
    format!(
        "{}\ntest result: FAILED. {} passed; {} failed; {} ignored\n",
        hung.concat(),
        count("ok"),
        count("FAILED") + hung.len(),
        count("ignored")
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(script: &str) -> (ExitStatus, String) {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).stdout(log.reopen().unwrap());
        wait(shell.spawn().unwrap(), log.path(), Duration::from_secs(2)).unwrap()
    }

    #[test]
    fn a_hung_test_fails_with_its_name() {
        let slow = "has been running for over 60 seconds";
        let lines = format!("test a {slow}\ntest b {slow}\ntest a ... ok\ntest c ... ");
        let (status, report) = run(&format!("printf '{lines}'; exec sleep 300"));
        assert!(!status.success());
        assert_eq!(
            report,
            "\n---- b hung for 2s ----\n\n---- c hung for 2s ----\n\n\
             test result: FAILED. 1 passed; 2 failed; 0 ignored\n"
        );
    }

    #[test]
    fn a_program_that_ends_gets_no_report() {
        let (status, report) = run("echo 'test a ... ok'");
        assert!(status.success() && report.is_empty());
    }
}
