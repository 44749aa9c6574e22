//! A snapshot of the store's requests, the record and the next call, for each way that a run ends.

use std::{fs, path::Path};

use super::*;

const LEGEND: &str = "\
+ acquires, - releases, ! force-releases and ? reads. A minimum hold is in seconds.
`attempt` and `final` are markers; other subjects than `lock` are entries of the record.
";

const ENDINGS: [&str; 12] = [
    "success",
    "failure",
    "failure, then success",
    "stopped",
    "stopped with status 0",
    "descendants stopped",
    "not started",
    "dropped",
    "force-released",
    "detached success",
    "detached failure",
    "detached, not started",
];

#[derive(Clone, Copy, Debug)]
struct Setting {
    timing: &'static str,
    manual: bool,
    retry: bool,
    record: bool,
}

impl Setting {
    fn job(self, client: &Client) -> OncePer {
        let job = match self.timing {
            "cron" => job(client, "@hourly"),
            timing => (client.lock("job").once_per(HOUR)).unaligned(timing == "unaligned"),
        };
        job.with_retry_failed(self.retry).with_record(self.record)
    }

    /// What happens at the start of a run, and at its end.
    async fn observe(self, ending: &str) -> [String; 2] {
        let fleet = Fleet::new(false, new_year());
        if self.manual {
            call(&self.job(&fleet.client())).await.unwrap();
        }
        let other = fleet.at(SECOND).await;
        let process = fleet.process(fleet.now());
        let job = self.job(&process.client);
        process.trace();
        let run = start(&job, self.manual).await.unwrap().unwrap();
        sleep(SECOND).await;
        let start = process.trace();
        if ending == "force-released" {
            let owner = run.guard().owner().as_str();
            other.force_release("job", owner).await.unwrap();
            sleep(SECOND).await;
        }
        end(run, ending).await;
        let mut end = process.trace();
        sleep(SECOND).await;
        let background = process.trace();
        if !background.is_empty() {
            end += &format!("[in the background: {background}]");
        }
        if let Some(JobRecord { last_run, .. }) = other.job("job").await.unwrap() {
            end += &format!(" => {}", last_run.outcome);
            end.extend(last_run.status.map(|it| format!(" {it}")));
        }
        let next = call(&self.job(&other)).await.map_or("skips", |_| "runs");
        [start, format!("{end}; the next call {next}")]
    }
}

async fn end(run: JobGuard, ending: &str) {
    if ending.starts_with("detached") {
        run.detach().await;
    }
    let reported = match ending {
        "success" | "force-released" | "detached success" => JobEnding::Succeeded,
        "failure" | "detached failure" => JobEnding::Failed(Some(3)),
        "failure, then success" => {
            run.set_ending(JobEnding::Failed(Some(3)));
            run.set_ending(JobEnding::Succeeded);
            return run.locks().finish().await.unwrap();
        }
        "stopped" => terminated(None, false),
        "stopped with status 0" => terminated(None, true),
        "descendants stopped" => {
            run.command_exited(0, "sleep");
            sleep(SECOND).await;
            terminated(Some(0), false)
        }
        "not started" | "detached, not started" => JobEnding::NotStarted(Some(127)),
        _ => return,
    };
    let finished = run.finish(reported).await;
    assert_eq!(finished.is_err(), ending == "force-released");
}

#[tokio::test(start_paused = true)]
async fn each_ending_sends_the_requests_of_the_snapshot() {
    let mut actual = LEGEND.to_string();
    for timing in ["cron", "aligned", "unaligned"] {
        for bits in 0..8 {
            let setting = Setting {
                timing,
                manual: bits & 4 != 0,
                retry: bits & 2 != 0,
                record: bits & 1 != 0,
            };
            let can_detach = timing == "cron" && !setting.retry;
            let applies = |it: &&str| can_detach || !it.starts_with("detached");
            for ending in ENDINGS.into_iter().filter(applies) {
                let [start, end] = Box::pin(setting.observe(ending)).await;
                if ending == ENDINGS[0] {
                    actual += &format!("\n{setting:?}\nstart: {start}\n");
                }
                actual += &format!("{ending}: {end}\n");
            }
        }
    }
    let snapshot = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/simulation/cron/endings.txt");
    let new = Path::new(env!("CARGO_TARGET_TMPDIR")).join("endings.txt");
    fs::write(&new, &actual).unwrap();
    assert!(
        actual == fs::read_to_string(&snapshot).unwrap(),
        "compare {snapshot:?} with {new:?}, and replace it if the change is intended"
    );
}

#[tokio::test(start_paused = true)]
async fn a_later_ending_replaces_not_started_and_keeps_the_marker() {
    for ending in [JobEnding::Succeeded, JobEnding::Failed(None)] {
        let fleet = Fleet::new(false, new_year());
        let run = start(&job(&fleet.client(), "@hourly"), false).await;
        let run = run.unwrap().unwrap();
        run.set_ending(JobEnding::NotStarted(None));
        sleep(SECOND).await;
        run.finish(ending).await.unwrap();
        let late = job(&fleet.at(MINUTE * 10).await, "@hourly");
        assert_eq!(call(&late).await, None, "{ending:?}");
    }
}
