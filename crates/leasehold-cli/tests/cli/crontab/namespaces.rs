//! Several crontabs in one store.

use std::{collections::BTreeSet, fs};

use leasehold_testkit::on_deployments;

use leasehold_testkit::servers::RedisServer;

use super::{FILE, ask, due_now, import, job, write};
use crate::kit::Store;

fn annotations(lines: &[&str]) -> Vec<String> {
    let said = import(&Store::new(), &lines.join("\n"), " --namespace shop");
    let names = said
        .stdout
        .lines()
        .filter_map(|it| it.strip_prefix("# leasehold: "));
    names.map(Into::into).collect()
}

#[test]
fn names_in_a_namespace_depend_neither_on_the_order_of_the_lines_nor_show_an_argument() {
    let mut lines = vec![
        "@daily /srv/backup",
        "@daily rails runner A secret",
        "@daily rails runner B secret",
        "@hourly rails runner A secret",
        "@daily flock /run/a/index.lock update",
        "@daily flock /run/a/index.lock compact",
        "@daily flock /run/b/index.lock verify",
        "@daily flock /run/b/index.lock repair",
    ];
    let names = annotations(&lines);
    // A later release must propose the same.
    let expected = [
        "shop.backup",
        "shop.rails-runner-3032a6",
        "shop.rails-runner-79c6c1",
        "shop.rails-runner-dbf560",
        "shop.update --also shop.index-lock-c156f5",
        "shop.compact --also shop.index-lock-c156f5",
        "shop.verify --also shop.index-lock-5607da",
        "shop.repair --also shop.index-lock-5607da",
    ];
    assert_eq!(names, expected);
    lines.reverse();
    lines.insert(0, "@weekly rails runner C");
    let mut after = annotations(&lines).split_off(1);
    after.reverse();
    assert_eq!(after, names);

    let equal = annotations(&[
        "# leasehold: shop.a",
        "@daily b",
        "@daily a",
        "@daily c",
        "@daily c",
    ]);
    assert_eq!(BTreeSet::from_iter(&equal).len(), 4, "{equal:?}");
    for namespace in ["a'b", ".a", "leasehold-job"] {
        let said = import(
            &Store::new(),
            "@daily a",
            &format!(" --namespace={namespace}"),
        );
        assert_eq!((said.code(), &*said.stdout), (2, ""), "{namespace}");
    }
}

#[test]
fn import_adds_no_name_without_a_namespace() {
    let store = &Store::new();
    let import = |text: &str, options: &str| {
        fs::write(store.path().join(FILE), text).unwrap();
        ask(store, &format!("crontab import --timezone UTC{options}"))
    };
    let said = import("@daily ./backup.sh\n", "");
    assert_eq!((said.code(), &*said.stdout), (2, ""));
    assert!(said.stderr.contains("--namespace APP"), "{said:?}");
    let named = import("@daily ./backup.sh\n", " --namespace=").stdout;
    assert!(named.contains("# leasehold: backup\n"), "{named}");
    assert_eq!(import(&named, "").stdout, named);
}

#[test]
fn a_line_that_another_command_has_displaced_since_yesterday_fails_with_its_check() {
    let (store, due) = (&Store::new(), &due_now());
    let run = |app: &str| {
        write(store, &job("backup", due, &format!("echo {app}")));
        ask(store, "crontab run --once")
    };
    assert_eq!([run("shop").code(), run("blog").code()], [0, 0]);
    // Replaces today's note with yesterday's.
    let record = "leasehold-job.backup";
    let holders = store.status(record)["holders"].take();
    let is_note = |it: &&serde_json::Value| it["label"].as_str().unwrap().contains("contested");
    let note = holders.as_array().unwrap().iter().find(is_note).unwrap();
    let yesterday = |field: &str| match field.split_once('=') {
        Some((key @ ("start" | "first"), ms)) => {
            format!("{key}={}", ms.parse::<u64>().unwrap() - 86_400_000)
        }
        _ => field.into(),
    };
    let label = Vec::from_iter(note["label"].as_str().unwrap().split(',').map(yesterday));
    let owner = note["owner"].as_str().unwrap();
    store.ask(["release", "--force", record, "--owner", owner, "--yes"]);
    let (label, script) = (label.join(","), store.script());
    let _note = store.start(["run", record, "--shared", "--label", &label, "-c", &script]);
    store.wait_begun();

    let said = run("blog");
    assert!(
        said.code() == 1 && said.stderr.contains("--namespace"),
        "{said:?}"
    );
    let said = ask(store, "jobs --check --crontab");
    assert!(
        said.code() == 1 && said.stdout.contains("another command"),
        "{said:?}"
    );
}

#[test]
fn a_deploy_to_a_new_release_folder_renames_no_job_and_no_lock() {
    let names = |folder: &str| {
        let lines = [
            "@daily cd DIR && rails runner A >> DIR/log",
            "@daily cd DIR && rails runner B DIR",
            "@daily flock DIR/a/index.lock update",
            "@daily flock DIR/a/index.lock compact",
            "@daily flock DIR/b/index.lock verify",
            "@daily flock DIR/b/index.lock repair",
        ];
        annotations(&[&lines.join("\n").replace("DIR", folder)])
    };
    let first = names("/srv/releases/20270101100000");
    assert_eq!(first, names("/srv/releases/20270102113000"));
    // Stored crontabs have these hashes, so a later release must propose the same.
    assert_eq!(first, names("/srv/releases/"));
    assert_ne!(first, names("/opt/releases/20270101100000"));
}

#[test]
fn hosts_with_different_release_folders_run_a_line_once_and_see_its_failure() {
    let (store, due) = (&Store::new(), due_now());
    for (release, output) in [("20270101100000", "ran\n"), ("20270101110000", "")] {
        let line = format!("{due} echo ran; false /srv/releases/{release}\n0 0 29 2 * false\n");
        write(store, &import(store, &line, " --namespace shop").stdout);
        assert_eq!(ask(store, "crontab run --once").stdout, output);
        assert_eq!(ask(store, "jobs --check --crontab").code(), 1);
    }
}

on_deployments! {
    #[ignore = "soak"]
    two_files_with_one_name_warn_unless_namespaces_keep_them_apart: jobs => |kind| two_files(&Store::on(kind));
    short: file;
    slow: postgres etcd;
}

/// The two commands differ, and get the same name.
fn two_files(store: &Store) {
    let due = due_now();
    let run = |app: &str, options: &str| {
        let line = format!("{due} echo {app} && true");
        write(store, &import(store, &line, options).stdout);
        let said = ask(store, "crontab run --once");
        assert_eq!(
            (said.code(), ask(store, "jobs --check --crontab").code()),
            (0, 0)
        );
        (said.stdout, said.stderr.contains("another command"))
    };
    assert_eq!(run("shop", ""), ("shop\n".into(), false));
    assert_eq!(run("shop", ""), (String::new(), false));
    assert_eq!(run("blog", ""), (String::new(), true));
    for app in ["shop", "blog"] {
        assert_eq!(
            run(app, &format!(" --namespace {app}")),
            (format!("{app}\n"), false)
        );
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Redis")]
fn an_empty_prefix_reaches_the_calls_of_a_command_and_of_the_failure_hook() {
    let server = RedisServer::start();
    let with_own_prefix = Store::at(&format!("{}?prefix=other:", server.url()));
    let stores = [Store::new(), Store::at(&server.url()), with_own_prefix];
    for (index, store) in stores.iter().enumerate() {
        let acquire = |name| format!("{} acquire {name}{index}", env!("CARGO_BIN_EXE_leasehold"));
        let hook = format!("LEASEHOLD_ON_FAILURE={} --ttl 1h\n", acquire("hook"));
        let own_url = format!("{} --ttl 1h --url '{}'", acquire("own"), store.url());
        let command = format!("{} --ttl 1h; {own_url}; exit 3", acquire("inner"));
        write(store, &(hook + &job("a", "@yearly", &command)));
        let said = ask(store, "--prefix= crontab run --now a");
        assert_eq!(said.code(), 3, "{said:?}");
        for name in ["inner", "own", "hook"] {
            let status = store.ask(["--prefix=", "status", &format!("{name}{index}")]);
            assert_eq!(status.code(), 0, "{status:?} {said:?}");
        }
    }
}
