//! Every case of the conformance suite on every backend, and a proof that none is missing.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use leasehold_testkit::{conformance::CASES, deployments::Kind};

mod bucket {
    leasehold_testkit::conformance!(leasehold_tests::topology::Bucket);
}

/// Between machines, at a server that takes seconds where several write at once.
mod bucket_s3 {
    leasehold_testkit::conformance!(
        #[ignore = "slow"]
        leasehold_tests::topology::S3
    );
}

mod etcd {
    leasehold_testkit::conformance!(leasehold_tests::topology::Etcd);
}

mod file {
    leasehold_testkit::conformance!(leasehold_tests::topology::File);
}

mod kubernetes {
    leasehold_testkit::conformance!(
        #[ignore = "slow"]
        leasehold_tests::topology::Kubernetes
    );
}

/// The simulated etcd passes the same cases as the real one.
mod line {
    leasehold_testkit::conformance!(
        leasehold_tests::ordered_queue::Cluster<leasehold_tests::ordered_queue::Etcd>
    );
}

/// And so does the simulated ZooKeeper.
mod line_sessions {
    leasehold_testkit::conformance!(
        leasehold_tests::ordered_queue::Cluster<leasehold_tests::ordered_queue::ZooKeeper>
    );
}

mod memory {
    leasehold_testkit::conformance!(leasehold_tests::topology::Memory);
}

/// Between machines, where no clock is common.
mod mysql {
    leasehold_testkit::conformance!(leasehold_tests::topology::Mysql);
}

mod postgres {
    leasehold_testkit::conformance!(leasehold_tests::topology::Postgres);
}

mod redis {
    leasehold_testkit::conformance!(leasehold_tests::topology::Redis);
}

mod redis_cluster {
    leasehold_testkit::conformance!(
        #[ignore = "slow"]
        leasehold_tests::topology::Cluster
    );
}

mod redis_sentinel {
    leasehold_testkit::conformance!(
        #[ignore = "slow"]
        leasehold_tests::topology::Sentinel
    );
}

mod redlock {
    leasehold_testkit::conformance!(leasehold_tests::topology::Redlock);
}

mod zookeeper {
    leasehold_testkit::conformance!(leasehold_tests::topology::ZooKeeper);
}

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Every case function in the suite's source is in its list.
#[test]
fn every_case_is_registered() {
    let folder = Path::new(ROOT).join("crates/leasehold-testkit/src/conformance");
    let mut written = BTreeSet::new();
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let group = path.file_stem().unwrap().to_str().unwrap().to_owned();
        for line in fs::read_to_string(&path).unwrap().lines() {
            let case = line.strip_circumfix("pub async fn ", "(store: &Store) {");
            if let Some(case) = case {
                written.insert((group.clone(), case.to_owned()));
            }
        }
    }
    let listed: BTreeSet<_> = CASES
        .iter()
        .map(|&(group, case)| (group.to_owned(), case.to_owned()))
        .collect();
    let difference: Vec<_> = written.symmetric_difference(&listed).collect();
    assert!(
        difference.is_empty(),
        "written or listed, not both: {difference:?}"
    );
    assert_eq!(listed.len(), CASES.len(), "each once");
}

/// Every case is a test of this program for every backend and every deployment.
#[test]
fn every_case_runs_on_every_backend() {
    let program = Command::new(std::env::current_exe().unwrap())
        .arg("--list")
        .output()
        .unwrap();
    let tests = String::from_utf8(program.stdout).unwrap();
    let tests: BTreeSet<&str> = tests
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .collect();
    let mut backends = backends();
    backends.extend(Kind::with("any").map(|it| it.name().to_owned()));
    assert!(backends.contains("memory"), "{backends:?}");
    for backend in backends {
        for (group, case) in CASES {
            let test = format!("{backend}::{group}::{case}");
            assert!(tests.contains(test.as_str()), "{test} is not a test");
        }
    }
}

/// The folders of the library that are stores.
fn backends() -> BTreeSet<String> {
    let folder = Path::new(ROOT).join("crates/leasehold/src/backend");
    let folders = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    folders
        .filter(|folder| folder.path().join("mod.rs").is_file())
        .map(|folder| folder.file_name().into_string().unwrap())
        .collect()
}
