//! etcd.

use std::process::Command;

use leasehold_testkit::servers::{EtcdCluster, EtcdOptions, require};

use crate::harness::{Deployment, doctor};

/// `doctor` may warn only about the installed version: Debian's has known bugs.
fn deployment(url: &str) -> Deployment {
    let warnings = doctor(url).warnings();
    let version = warnings.iter().find(|it| it.ends_with(": version"));
    Deployment::at(url).doctor(version.map(String::as_str).as_slice())
}

/// The timing that etcd ships with.
fn defaults() -> EtcdOptions {
    EtcdOptions {
        heartbeat: 100,
        election: 1000,
        ..EtcdOptions::default()
    }
}

#[test]
fn jwt_logins_survive_a_new_user() {
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("jwt.key").display().to_string();
    let generate = [
        "ecparam",
        "-name",
        "prime256v1",
        "-genkey",
        "-noout",
        "-out",
    ];
    let status = Command::new(require("openssl"))
        .args(generate)
        .arg(&key)
        .status();
    assert!(status.unwrap().success());
    let options = EtcdOptions {
        arguments: vec![
            format!("--auth-token=jwt,priv-key={key},sign-method=ES256"),
            // Every run logs in, and the default cost would keep a core busy.
            "--bcrypt-cost=4".into(),
        ],
        ..defaults()
    };
    let cluster = EtcdCluster::start_with(1, &options);
    for command in [
        "user add root:secret",
        "role add root",
        "user grant-role root root",
        "user add app:secret",
        "role add locks",
        "role grant-permission locks readwrite --prefix=true lock/",
        "user grant-role app locks",
        "auth enable",
    ] {
        cluster.ctl(&command.split(' ').collect::<Vec<_>>());
    }
    deployment(&format!("etcd://app:secret@{}", cluster.address(0))).run(|_| {
        cluster.ctl(&["--user=root:secret", "user", "add", "somebody:else"]);
    });
}
