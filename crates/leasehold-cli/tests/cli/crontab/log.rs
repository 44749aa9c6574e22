//! What the runner's log tells an operator who must settle a run.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
};

use leasehold_testkit::servers::RedisServer;
use serde_json::Value;

use super::{command, due_now, job, write};
use crate::kit::{Running, Store, wait_until};

fn has_time(line: &str) -> bool {
    let first = line.split(' ').next().unwrap_or_default();
    humantime::parse_rfc3339(first).is_ok()
}

#[test]
fn each_line_has_the_time_and_each_event_the_occurrence() {
    for format in ["text", "json"] {
        let (store, due) = (&Store::new(), &due_now());
        write(store, &job("a", due, "echo $LEASEHOLD_OCCURRENCE"));
        let mut run = command(store, &format!("crontab run -v --log-format {format}"));
        let runner = Running::start(&mut run);
        wait_until("it has run", || runner.stderr().contains("succeeded"));
        let (log, output) = (runner.stderr(), runner.stdout());
        let events = log
            .lines()
            .filter(|it| it.contains("a: started") || it.contains("a: succeeded"));
        assert_eq!(events.clone().count(), 2, "{log}");
        if format == "text" {
            assert!(
                log.lines().chain(output.lines()).all(has_time),
                "{log}{output}"
            );
            let occurrence = format!("(due {})", output.trim().rsplit(' ').next().unwrap());
            assert!(
                events.clone().all(|it| it.ends_with(&occurrence)),
                "{log}{output}"
            );
        } else {
            let field = |line: &str, name: &str| {
                let object: Value = serde_json::from_str(line).unwrap();
                humantime::parse_rfc3339(object[name].as_str().unwrap()).unwrap()
            };
            let occurrence = field(&output, "message");
            assert!(
                events
                    .clone()
                    .all(|it| field(it, "occurrence") == occurrence)
            );
        }
    }
}

#[test]
fn the_time_is_left_to_journald_only_if_that_gets_the_log() {
    let store = &Store::new();
    write(store, &job("a", "@yearly", "true"));
    for is_journal in [true, false] {
        let path = store.path().join("log");
        let file = File::create(&path).unwrap();
        let stream = file.metadata().unwrap();
        let stream = format!("{}:{}", stream.dev(), stream.ino() + u64::from(!is_journal));
        let mut run = command(store, "crontab run");
        let mut runner = run
            .env("JOURNAL_STREAM", stream)
            .stderr(file)
            .spawn()
            .unwrap();
        let log = || fs::read_to_string(&path).unwrap();
        wait_until("it has loaded the file", || log().contains("loaded"));
        runner.kill().unwrap();
        runner.wait().unwrap();
        assert_eq!(has_time(&log()), !is_journal, "{}", log());
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Redis")]
fn the_runner_names_the_cost_of_a_redis_without_an_append_only_file_once() {
    for (setting, count) in [("no", 1), ("yes", 0)] {
        let server = RedisServer::start_with(&["--appendonly", setting]);
        let store = &Store::at(&server.url());
        write(store, &job("a", "@yearly", "true"));
        let runner = Running::start(&mut command(store, "crontab run -v"));
        wait_until("it has probed", || runner.stderr().contains("is available"));
        let log = runner.stderr();
        assert_eq!(
            log.matches("skips the jobs that fall due").count(),
            count,
            "{log}"
        );
        assert!(!log.contains("grace=0"), "{log}");
    }
}
