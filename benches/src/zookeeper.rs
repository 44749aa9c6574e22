//! ZooKeeper's servers, and kazoo's lock, which `benches/zookeeper_lock.py` drives.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::servers::{ZooKeeperEnsemble, ZooKeeperOptions};

use crate::{figures, hand_off::HOLD, root, scene::Waits};

/// With ZooKeeper's default durability.
pub(crate) fn servers(count: usize) -> ZooKeeperEnsemble {
    let options = ZooKeeperOptions {
        settings: vec!["forceSync=yes".into()],
        ..ZooKeeperOptions::default()
    };
    ZooKeeperEnsemble::start_with(count, &options)
}

/// The folder that kazoo is installed in.
pub(crate) struct Kazoo(PathBuf);

impl Kazoo {
    /// Installs the version that the interoperability tests pin.
    pub(crate) fn install() -> Result<Self> {
        let folder = env::current_exe()?.with_file_name("kazoo");
        let status = Command::new("python3")
            .args(["-m", "pip", "install", "--quiet", "--upgrade", "--target"])
            .arg(&folder)
            .arg("--requirement")
            .arg(root().join("tests/interop/python/zookeeper.txt"))
            .status()
            .context("this baseline needs Python: install it, or select other parts")?;
        ensure!(status.success(), "pip install: {status}");
        Ok(Self(folder))
    }

    /// One round of the contention benchmark.
    pub(crate) fn queue(
        &self,
        hosts: &str,
        clients: usize,
        tasks: usize,
        grants: usize,
    ) -> Result<Waits> {
        figures::timed(
            Command::new("python3")
                .env("PYTHONPATH", &self.0)
                .arg(root().join("benches/zookeeper_lock.py"))
                .arg(hosts)
                .args([clients, tasks, grants].map(|it| it.to_string()))
                .arg(HOLD.as_secs_f64().to_string()),
        )
    }
}
