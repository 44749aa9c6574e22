//! The chaos driver on a cluster.

use std::{path::Path, thread::sleep, time::Duration};

use leasehold_testkit::{proxy::Proxy, sim::dice::Dice};
use tokio::runtime::Runtime;

use super::Cluster;
use crate::chaos::{Actors, Chaos, Fault, dice, now, span};

/// Runs `program`, an `actor`, under faults of processes, the network and one server at a time.
/// `ttl` is for a store with one session timeout. A failed run leaves its history in `folder`.
pub fn at<C: Cluster>(mut cluster: C, ttl: Duration, program: &'static str, folder: &Path) {
    let (dice, runtime) = (dice(), Runtime::new().expect("threads"));
    let proxies: Vec<Proxy> = (0..cluster.size())
        .map(|at| runtime.block_on(Proxy::start(cluster.address(at))))
        .collect();
    let addresses: Vec<_> = proxies.iter().map(Proxy::address).collect();
    let mut actors = Actors::start(program, &cluster.url_of(&addresses, ttl), 3, dice.split());
    let chaos = Chaos {
        faults: &[
            Fault::Kill,
            Fault::Pause,
            Fault::Network(Proxy::cut),
            Fault::Network(Proxy::swallow_replies),
            Fault::Network(Proxy::black_hole),
            Fault::Partition,
            Fault::Server,
            Fault::Server,
        ],
        proxies: &proxies,
        span: span(),
        ttl_ms: 2000,
        resets: false,
    };
    chaos.run(&mut actors, |fault| {
        if matches!(fault, Fault::Server) {
            disrupt(&mut cluster, &dice);
        }
    });
    actors.check(&runtime, now(), folder);
}

/// Restarts, pauses or isolates a server, the leader more often than not.
fn disrupt<C: Cluster>(cluster: &mut C, dice: &Dice) {
    let server = if dice.chance(600) {
        cluster.leader()
    } else {
        dice.pick(&Vec::from_iter(0..cluster.size()))
    };
    match dice.below(if cluster.size() == 1 { 2 } else { 3 }) {
        0 => cluster.restart(server),
        1 => {
            cluster.pause(server);
            sleep(dice.millis(3000));
            cluster.resume(server);
        }
        _ => {
            cluster.isolate(server);
            sleep(dice.millis(3000));
            cluster.heal();
        }
    }
}
