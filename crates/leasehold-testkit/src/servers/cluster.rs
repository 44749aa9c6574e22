//! A Redis or Valkey cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{Data, RedisServer, ready::wait_until, resp::Session};

/// How many slots there are.
const SLOTS: u16 = 16_384;

/// Primaries that have the slots among them, and a replica of each.
#[derive(Debug)]
pub struct RedisCluster {
    servers: Vec<RedisServer>,
    /// What the members call each other.
    ids: Vec<String>,
    replicas: usize,
}

impl RedisCluster {
    /// Three primaries with a replica each.
    #[must_use]
    pub fn start() -> Self {
        Self::of(3, 3)
    }

    /// So many primaries, and so many replicas in their order.
    ///
    /// # Panics
    ///
    /// If they do not come together within a minute.
    #[must_use]
    pub fn of(primaries: usize, replicas: usize) -> Self {
        let settings = [
            "--cluster-enabled",
            "yes",
            // No replica leaves its primary for another that has none.
            "--cluster-migration-barrier",
            "99",
            "--cluster-node-timeout",
            "1000",
            "--cluster-replica-validity-factor",
            "0",
            "--repl-diskless-sync-delay",
            "0",
        ];
        let servers = (0..primaries + replicas).map(|_| RedisServer::start_with(&settings));
        let servers: Vec<RedisServer> = servers.collect();
        let ids = servers
            .iter()
            .map(|server| server.cli(&["CLUSTER", "MYID"]));
        let this = Self {
            ids: ids.collect(),
            servers,
            replicas,
        };
        for (index, server) in this.servers.iter().enumerate() {
            server.cli(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            let port = server.address().port().to_string();
            this.servers[0].cli(&["CLUSTER", "MEET", "127.0.0.1", &port]);
        }
        for (index, server) in this.servers[..primaries].iter().enumerate() {
            let slots: Vec<String> = part(index, primaries)
                .map(|slot| slot.to_string())
                .collect();
            let words = ["CLUSTER", "ADDSLOTS"].into_iter();
            let words: Vec<&str> = words.chain(slots.iter().map(String::as_str)).collect();
            server.cli(&words);
        }
        let all = this.servers.len();
        let met = |server: &RedisServer| {
            let nodes = server.cli(&["CLUSTER", "NODES"]);
            nodes.lines().count() == all && !nodes.contains("handshake")
        };
        assert!(
            wait_until(|| this.servers.iter().all(met)),
            "they do not meet"
        );
        for replica in primaries..all {
            let of = &this.ids[(replica - primaries) % primaries];
            this.servers[replica].cli(&["CLUSTER", "REPLICATE", of]);
        }
        this.wait_until_whole();
        this
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        let addresses: Vec<String> = self
            .servers
            .iter()
            .map(|it| it.address().to_string())
            .collect();
        format!("redis-cluster://{}", addresses.join(","))
    }

    /// The server with this index.
    #[must_use]
    pub fn server(&self, index: usize) -> &RedisServer {
        &self.servers[index]
    }

    /// The index of the primary that has this key.
    ///
    /// # Panics
    ///
    /// If there is none.
    #[must_use]
    pub fn primary(&self, key: &str) -> usize {
        let slot = self.slot(key);
        self.owner(slot)
            .unwrap_or_else(|| panic!("nobody has slot {slot}"))
    }

    /// The slot of this key.
    ///
    /// # Panics
    ///
    /// If no server answers.
    #[must_use]
    pub fn slot(&self, key: &str) -> u16 {
        let mut servers = self.servers.iter();
        let slot = servers.find_map(|it| it.try_cli(&["CLUSTER", "KEYSLOT", key]).ok());
        slot.and_then(|slot| slot.parse().ok())
            .expect("a server answers")
    }

    /// Has its replica take the place of the primary that has this key, and waits until it has.
    ///
    /// # Panics
    ///
    /// If that takes longer than a minute.
    pub fn fail_over(&self, key: &str) {
        let former = self.primary(key);
        let replica = self.replica_of(former);
        let follows = self.servers[replica].cli(&["INFO", "replication"]);
        let words = ["CLUSTER", "FAILOVER", "FORCE"];
        // One that has lost its primary cannot come to terms with it.
        let words = if follows.contains("master_link_status:up") {
            &words[..2]
        } else {
            &words
        };
        self.servers[replica].cli(words);
        self.wait_for_another(key, former);
    }

    /// Kills the primary that has this key, waits until its replica is in its place, and starts it
    /// again.
    ///
    /// # Panics
    ///
    /// If that takes longer than a minute.
    pub fn kill_primary(&mut self, key: &str) {
        let former = self.primary(key);
        self.servers[former].kill();
        self.wait_for_another(key, former);
        self.servers[former].start_again(Data::Kept);
    }

    /// Begins to move a slot to another primary, and moves no key yet.
    pub fn begin_to_move(&self, slot: u16, to: usize) {
        let from = self.owner(slot).expect("somebody has it");
        self.set_slot(to, slot, &["IMPORTING", &self.ids[from]]);
        self.set_slot(from, slot, &["MIGRATING", &self.ids[to]]);
    }

    /// Moves slots, each to the primary with this index, one after another with all that is in it.
    ///
    /// # Panics
    ///
    /// If the servers refuse.
    pub fn move_slots(&self, moves: impl IntoIterator<Item = (u16, usize)>) {
        let ranges = self.ranges();
        let mut sessions: BTreeMap<usize, Session> = BTreeMap::new();
        for &(_, _, index) in &ranges {
            let address = self.servers[index].address();
            sessions
                .entry(index)
                .or_insert_with(|| Session::open(address).expect("it is there"));
        }
        let primaries: Vec<usize> = sessions.keys().copied().collect();
        let mut tell = |at: usize, words: &[&str]| {
            let session = sessions.get_mut(&at).expect("a primary");
            let told = session.ask(words);
            told.unwrap_or_else(|error| panic!("{words:?}: {error}"))
        };
        for (slot, to) in moves {
            let mut owners = ranges.iter();
            let owner = owners.find(|(from, to, _)| (*from..=*to).contains(&slot));
            let Some(from) = owner.map(|it| it.2).filter(|&from| from != to) else {
                continue;
            };
            let slot = slot.to_string();
            let port = self.servers[to].address().port().to_string();
            tell(
                to,
                &["CLUSTER", "SETSLOT", &slot, "IMPORTING", &self.ids[from]],
            );
            tell(
                from,
                &["CLUSTER", "SETSLOT", &slot, "MIGRATING", &self.ids[to]],
            );
            loop {
                let keys = tell(from, &["CLUSTER", "GETKEYSINSLOT", &slot, "10"]);
                if keys.is_empty() {
                    break;
                }
                let words = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"].into_iter();
                let words: Vec<&str> = words.chain(keys.lines()).collect();
                tell(from, &words);
            }
            // The new owner first: nobody is sent away before there is somebody to go to. All must
            // be told, since who has heard of another move first may not believe the others.
            let others = primaries.iter().filter(|&&it| it != to && it != from);
            for &at in [to, from].iter().chain(others) {
                tell(at, &["CLUSTER", "SETSLOT", &slot, "NODE", &self.ids[to]]);
            }
        }
    }

    /// Waits until all members serve, all primaries agree, and every replica follows its primary.
    ///
    /// # Panics
    ///
    /// If that takes longer than a minute.
    pub fn wait_until_whole(&self) {
        let serves = |server: &RedisServer| {
            let asked = |words: &[&str]| server.try_cli(words).unwrap_or_default();
            let (info, nodes) = (asked(&["CLUSTER", "INFO"]), asked(&["CLUSTER", "NODES"]));
            let follows = asked(&["INFO", "replication"]);
            info.contains("cluster_state:ok")
                && !nodes.contains("fail")
                && !follows.contains("master_link_status:down")
                && (self.replicas == 0
                    || follows.contains("role:slave")
                    || follows.contains("state=online"))
        };
        let agree = || {
            let primaries: BTreeSet<usize> = self.ranges().into_iter().map(|it| it.2).collect();
            let ask = |&at: &usize| self.servers[at].try_cli(&["CLUSTER", "NODES"]);
            let said = primaries.iter().map(ask);
            let mut said = said.map(|nodes| self.read(&nodes.unwrap_or_default()));
            let first = said.next();
            said.all(|it| Some(&it) == first.as_ref())
        };
        let whole = wait_until(|| self.servers.iter().all(serves) && agree());
        let nodes = || {
            self.servers
                .iter()
                .map(|it| it.try_cli(&["CLUSTER", "NODES"]))
        };
        assert!(
            whole,
            "the cluster is not whole: {:#?}",
            nodes().collect::<Vec<_>>()
        );
    }

    fn set_slot(&self, at: usize, slot: u16, words: &[&str]) {
        let slot = slot.to_string();
        self.servers[at].cli(&[&["CLUSTER", "SETSLOT", &slot], words].concat());
    }

    fn owner(&self, slot: u16) -> Option<usize> {
        let mut ranges = self.ranges().into_iter();
        ranges
            .find(|(from, to, _)| (*from..=*to).contains(&slot))
            .map(|it| it.2)
    }

    fn replica_of(&self, primary: usize) -> usize {
        let follows = format!("slave {} ", self.ids[primary]);
        let mut replica = None;
        let found = wait_until(|| {
            let nodes = self.servers[primary].cli(&["CLUSTER", "NODES"]);
            let line = nodes.lines().find(|line| line.contains(&follows));
            replica = line.and_then(|line| self.index(line.split(' ').next()?));
            replica.is_some()
        });
        assert!(found, "it has no replica");
        replica.expect("it was found")
    }

    fn index(&self, id: &str) -> Option<usize> {
        self.ids.iter().position(|it| it == id)
    }

    fn wait_for_another(&self, key: &str, former: usize) {
        let slot = self.slot(key);
        let replaced = wait_until(|| self.owner(slot).is_some_and(|owner| owner != former));
        assert!(replaced, "nobody takes the primary's place");
    }

    /// Which slots each primary has, by the word of the member that knows the latest epoch.
    fn ranges(&self) -> Vec<(u16, u16, usize)> {
        let epoch = |info: &str| {
            let line = info
                .lines()
                .find_map(|it| it.strip_prefix("cluster_current_epoch:"));
            line.and_then(|it| it.trim().parse::<u64>().ok())
        };
        let said = self.servers.iter().filter_map(|server| {
            let epoch = epoch(&server.try_cli(&["CLUSTER", "INFO"]).ok()?)?;
            Some((epoch, server.try_cli(&["CLUSTER", "NODES"]).ok()?))
        });
        let (_, nodes) = said.max_by_key(|it| it.0).expect("a member answers");
        self.read(&nodes)
    }

    /// The first and the last slot of each range, and its primary, by the word of one member.
    fn read(&self, nodes: &str) -> Vec<(u16, u16, usize)> {
        let mut ranges = Vec::new();
        for line in nodes
            .lines()
            .filter(|line| line.contains("master") && !line.contains("fail"))
        {
            let words: Vec<&str> = line.split(' ').collect();
            let Some(index) = self.index(words[0]) else {
                continue;
            };
            for range in words[8..].iter().filter(|it| !it.starts_with('[')) {
                let (from, to) = range.split_once('-').unwrap_or((range, range));
                let slot = |text: &str| text.parse().expect("a slot");
                ranges.push((slot(from), slot(to), index));
            }
        }
        ranges.sort_unstable();
        ranges
    }
}

/// The slots of one of several primaries at the beginning.
fn part(index: usize, of: usize) -> std::ops::Range<usize> {
    let slots = usize::from(SLOTS);
    index * slots / of..(index + 1) * slots / of
}
