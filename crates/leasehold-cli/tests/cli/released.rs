//! The previous release and this version exclude each other on every store.

use std::{collections::BTreeSet, fs, path::PathBuf, process::Command};

use leasehold::{Lease, blocking::Client};
use leasehold_testkit::{
    conformance::client::patient,
    deployments::Kind,
    on_deployments,
    servers::{EtcdCluster, RedisServer, previous_cli},
};

use super::kit::{Running, Said, Store, finish, wait_until};

mod cron;

on_deployments! {
    #[ignore = "release"]
    old_and_new_versions_exclude_each_other: any => |kind| {
        let (old, new) = (&Cli::previous(), &Cli::current());
        // Each version gets to be the one that initialises the store.
        for versions in [[old, new], [new, old]] {
            on_new_store(kind, versions[0], |store| contend(store, versions));
        }
    };
}

on_deployments! {
    #[ignore = "release"]
    leases_pass_between_the_last_release_and_this_version: any => pass_leases;
    except: zookeeper => "it has no leases that outlive a process";
}

fn pass_leases(kind: Kind) {
    let (old, new) = (&Cli::previous(), &Cli::current());
    on_new_store(kind, old, |store| {
        let client = Client::connect_with(patient(), &store.url()).unwrap();
        let expect = |code: i32, cli: &Cli, arguments: &str| {
            let said = cli.ask(store, arguments);
            assert_eq!(
                said.code(),
                code,
                "{arguments} at {}: {said:?}",
                store.url()
            );
            said.stdout.trim().to_owned()
        };
        let acquire = |cli| expect(0, cli, "acquire job --ttl 30s --wait 20s");
        let renew_and_release = |cli, lease: &str| {
            expect(7, cli, "run job -n -E 7 -- true");
            let renewed = expect(0, cli, &format!("renew {lease} --ttl 1m"));
            let left = &store.status("job")["holders"][0]["remaining_ms"];
            assert!(left.as_u64() > Some(30_000), "{}: {left}", store.url());
            expect(0, cli, &format!("release {renewed}"));
            expect(0, cli, "run job --wait 20s -- true");
        };
        for (giver, taker) in [(old, new), (new, old)] {
            let lease = acquire(giver);
            renew_and_release(taker, &lease);
            expect(1, giver, &format!("renew {lease}"));
        }
        // Only the library adopts.
        let lease: Lease = acquire(old).parse().unwrap();
        let token = lease.fencing_token();
        let guard = client.adopt(lease).unwrap();
        assert_eq!(guard.fencing_token(), token);
        renew_and_release(old, &guard.into_lease().unwrap().to_string());
    });
}

#[test]
#[ignore = "release"]
fn the_previous_release_respects_and_adopts_a_lock_on_a_reused_etcd_key() {
    let cluster = EtcdCluster::start(1);
    let store = Store::at(&cluster.url());
    let client = Client::connect(&cluster.url()).unwrap();
    let old = Cli::previous();
    let mut keys = BTreeSet::new();
    let mut guards = std::iter::repeat_with(|| client.lock("job").acquire().unwrap());
    let reused = guards.find(|it| !keys.insert(it.owner().as_str()[..26].to_owned()));
    let code = |arguments: &str| old.ask(&store, arguments).code();
    assert_eq!(code("run job -n -E 7 -- true"), 7);
    let lease = reused.unwrap().into_lease().unwrap();
    assert_eq!(code(&format!("renew {lease}")), 0);
    assert_eq!(code(&format!("release {lease}")), 0);
    // Repeating the release does not touch the next holder.
    let next = client.lock("job").try_acquire().unwrap();
    assert_ne!(code(&format!("release {lease}")), 0);
    next.release().unwrap();
}

/// `first` initialises Redlock.
fn on_new_store(kind: Kind, first: &Cli, check: impl Fn(&Store)) {
    match kind {
        Kind::Redlock => check(&redlock(first).0),
        _ => check(&Store::on(kind)),
    }
}

/// Hands one lock from each version to the other, then lets both race for it.
fn contend(store: &Store, [a, b]: [&Cli; 2]) {
    let enter = "mkdir inside || exit 9; echo $LEASEHOLD_FENCING_TOKEN >> tokens";
    let start = |cli: &Cli, work: &str| {
        let script = format!("{enter}; {work}; rmdir inside");
        Running::start(cli.command(store, "run job -- sh -c").arg(script))
    };
    let succeeds = |run: Running| {
        let said = run.end();
        assert_eq!(said.code(), 0, "{}: {said:?}", store.url());
    };
    for (holder, other) in [(a, b), (b, a)] {
        let holding = start(holder, &store.script());
        store.wait_begun();
        let waiting = start(other, "true");
        // SeaweedFS delays concurrent writes by seconds, which would use up the short wait.
        wait_until("it waits", || {
            store.url().starts_with("redlock") || store.waiters("job") == 1
        });
        let said = other.ask(store, "run job --wait 2s -- true");
        assert_eq!(said.code(), 124, "{}: {said:?}", store.url());
        store.let_end();
        [holding, waiting].into_iter().for_each(succeeds);
        store.begin_again();
    }
    let racing = [a, b, a, b, a, b].map(|cli| start(cli, "sleep 0.05"));
    racing.into_iter().for_each(succeeds);
    let tokens = fs::read_to_string(store.path().join("tokens")).unwrap();
    let tokens: Vec<u64> = tokens.lines().map(|it| it.parse().unwrap()).collect();
    let rising = tokens.is_sorted_by(|a, b| a < b);
    assert!(tokens.len() == 10 && rising, "{}: {tokens:?}", store.url());
}

pub(super) fn redlock(cli: &Cli) -> (Store, [RedisServer; 3]) {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let hosts = nodes.each_ref().map(|node| node.address().to_string());
    let store = Store::at(&format!("redlock://{}", hosts.join(",")));
    let said = cli.ask(&store, "first-start");
    assert_eq!(said.code(), 0, "{said:?}");
    (store, nodes)
}

/// One version of the CLI.
pub(super) struct Cli(PathBuf);

impl Cli {
    pub(super) fn current() -> Self {
        Self(env!("CARGO_BIN_EXE_leasehold").into())
    }

    fn previous() -> Self {
        Self(previous_cli())
    }

    pub(super) fn command(&self, store: &Store, arguments: &str) -> Command {
        let mut command = Command::new(&self.0);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("LEASEHOLD_URL", store.url())
            .current_dir(store.path())
            .stdin(std::process::Stdio::null())
            .args(arguments.split_whitespace());
        command
    }

    pub(super) fn ask(&self, store: &Store, arguments: &str) -> Said {
        finish(&mut self.command(store, arguments))
    }
}
