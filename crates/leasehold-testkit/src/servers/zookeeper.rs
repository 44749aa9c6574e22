//! ZooKeeper: one server or several.

use std::{fmt::Write as _, fs, io, net::SocketAddr, path::Path, time::Duration};

use super::{
    Identity, Port, ask::ask, links::Links, member::Member, ready::wait_until, require, snapshot,
};

/// How an ensemble's servers are started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs)] // written by tests
pub struct ZooKeeperOptions {
    /// Milliseconds of the servers' unit of time. Sessions end at multiples of it.
    pub tick: u32,
    /// Ticks that a server may be silent to another.
    pub sync_limit: u32,
    /// The shortest session, in milliseconds.
    pub min_session: u32,
    /// The longest session, in milliseconds.
    pub max_session: u32,
    /// Further lines of the settings' file.
    pub settings: Vec<String>,
    /// Further arguments of java, such as `-Dznode.container.checkIntervalMs=500`.
    pub java: Vec<String>,
    /// Whether the ways between servers can be closed. The last server then does not lead at
    /// first: the votes of one with a lower number than another's cannot be held up, because the
    /// other calls back where that one listens.
    pub links: bool,
    /// Whether the servers live until the test program ends, and are never killed by a test.
    pub until_exit: bool,
}

impl Default for ZooKeeperOptions {
    fn default() -> Self {
        Self {
            tick: 250,
            sync_limit: 8,
            min_session: 500,
            max_session: 600_000,
            settings: Vec::new(),
            java: Vec::new(),
            links: false,
            until_exit: false,
        }
    }
}

impl ZooKeeperOptions {
    /// The settings of one server that also serves TLS on `port`, to clients with a certificate
    /// that a CA in the PEM file `trusted` has signed.
    #[must_use]
    pub fn tls(port: &Port, server: &Identity, trusted: &Path) -> Self {
        let settings = [
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".into(),
            format!("secureClientPort={}", port.number()),
            "secureClientPortAddress=127.0.0.1".into(),
            format!("ssl.keyStore.location={}", server.combined().display()),
            "ssl.keyStore.type=PEM".into(),
            format!("ssl.trustStore.location={}", trusted.display()),
            "ssl.trustStore.type=PEM".into(),
        ];
        Self {
            settings: settings.into(),
            ..Self::default()
        }
    }
}

/// Some servers that are one store, with data that survives a restart of each.
#[derive(Debug)]
pub struct ZooKeeperEnsemble {
    servers: Vec<Server>,
    options: ZooKeeperOptions,
    links: Option<Links>,
}

#[derive(Debug)]
struct Server {
    process: Member,
    client: Port,
    quorum: Port,
    election: Port,
    /// Where the others reach the two.
    ways: (SocketAddr, SocketAddr),
}

impl ZooKeeperEnsemble {
    /// Starts so many servers with the usual settings.
    #[must_use]
    pub fn start(servers: usize) -> Self {
        Self::start_with(servers, &ZooKeeperOptions::default())
    }

    /// Starts so many servers with these settings.
    #[must_use]
    pub fn start_with(servers: usize, options: &ZooKeeperOptions) -> Self {
        let mut ensemble = Self::draw_up(servers, options);
        // Of equals the last leads, unless it comes late.
        let late = servers - usize::from(options.links && servers > 2);
        let started = [0..late, late..servers].into_iter().all(|some| {
            some.clone().for_each(|at| ensemble.start_again(at));
            some.into_iter().all(|at| ensemble.is_ready(at))
        });
        assert!(started, "ZooKeeper does not start");
        ensemble
    }

    fn draw_up(servers: usize, options: &ZooKeeperOptions) -> Self {
        let mut ensemble = Self {
            servers: Vec::new(),
            options: options.clone(),
            links: options.links.then(Links::new),
        };
        ensemble.configure(servers);
        ensemble
    }

    /// Adds servers up to this number, and writes the settings of all.
    fn configure(&mut self, servers: usize) {
        let (links, options) = (&self.links, &self.options);
        let server = |at| {
            let (quorum, election) = (Port::reserve(), Port::reserve());
            let way = |target| links.as_ref().map_or(target, |it| it.open(at, target));
            let ways = (way(quorum.address()), way(election.address()));
            Server {
                process: Member::new("zookeeper-", options.until_exit),
                client: Port::reserve(),
                quorum,
                election,
                ways,
            }
        };
        self.servers
            .extend((self.servers.len()..servers).map(server));
        for at in 0..servers {
            self.write_settings(at);
            let words = self.words(at);
            self.servers[at].process.set_words(words);
        }
    }

    /// Restarts a standalone server, with its data and with other settings.
    pub fn restart_with(&mut self, options: &ZooKeeperOptions) {
        self.options = options.clone();
        self.configure(1);
        self.restart(0);
    }

    /// Restarts a standalone server, with its data, as the leader of an ensemble of three.
    pub fn grow(&mut self) {
        self.kill(0);
        self.configure(3);
        // The two empty servers must not form a quorum of their own.
        for some in [0..2, 2..3] {
            some.clone().for_each(|at| self.start_again(at));
            let started = some.into_iter().all(|at| self.is_ready(at));
            assert!(started, "the ensemble does not start");
        }
    }

    /// Where to connect to, as a URL with all servers.
    #[must_use]
    pub fn url(&self) -> String {
        format!("zookeeper://{}", self.connect_string())
    }

    /// Where to connect to, as ZooKeeper's own clients write it.
    #[must_use]
    pub fn connect_string(&self) -> String {
        let addresses: Vec<String> = self.addresses().map(|it| it.to_string()).collect();
        addresses.join(",")
    }

    /// Where clients connect to, server by server.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.servers.iter().map(|server| server.client.address())
    }

    /// Where clients of one server connect to.
    #[must_use]
    pub fn address(&self, server: usize) -> SocketAddr {
        self.servers[server].client.address()
    }

    /// For how long a server that is cut off from the others may go on answering its clients:
    /// `(2 syncLimit + 1) tickTime`; a single one is cut off from nobody.
    #[must_use]
    pub fn sync_window(&self) -> Duration {
        let ticks = if self.servers.len() > 1 {
            2 * self.options.sync_limit + 1
        } else {
            0
        };
        Duration::from_millis(u64::from(ticks * self.options.tick))
    }

    /// What a server answers to a word of four letters, such as `srvr` or `dump`.
    ///
    /// # Errors
    ///
    /// No connection, or no answer within 2 s.
    pub fn ask(&self, server: usize, word: &str) -> io::Result<String> {
        ask(self.servers[server].client.address(), word.as_bytes())
    }

    /// Which server leads, once one says so; of one server: itself.
    #[must_use]
    pub fn leader(&self) -> usize {
        let mut leader = None;
        let found = wait_until(|| {
            let leads = |mode: &str| mode == "leader" || mode == "standalone";
            leader = (0..self.servers.len()).find(|&at| self.mode(at).is_some_and(|it| leads(&it)));
            leader.is_some()
        });
        assert!(found, "no server leads");
        leader.expect("it was found")
    }

    /// Stops a server where it stands; connections stay open and silent.
    pub fn pause(&self, server: usize) {
        self.servers[server].process.pause();
    }

    /// Lets a paused server go on.
    pub fn resume(&self, server: usize) {
        self.servers[server].process.resume();
    }

    /// Kills a server at once, as a crash does.
    pub fn kill(&mut self, server: usize) {
        self.servers[server].process.kill();
    }

    /// Starts a killed server again, on its ports and with its data, without waiting for it.
    pub fn start_again(&mut self, server: usize) {
        let process = &mut self.servers[server].process;
        process.launch();
        if let Some(links) = &self.links {
            links.set_process(server, process.pid());
        }
    }

    /// Kills a server and starts it again with its data; returns when it serves.
    pub fn restart(&mut self, server: usize) {
        self.kill(server);
        self.start_again(server);
        assert!(self.is_ready(server), "the server does not start again");
    }

    /// Makes the only server believe that a node has had so many children, by which it numbers the
    /// next one. It is stopped meanwhile.
    pub fn set_counter(&mut self, node: &str, count: i32) {
        // It writes all it has when it starts.
        self.restart(0);
        self.kill(0);
        snapshot::set_counter(self.servers[0].process.folder(), node, count);
        self.restart(0);
    }

    /// Lets nothing through between a server and the others, but for votes; clients reach it. A
    /// leader that had more to say than the others may so be elected again. Needs
    /// [`ZooKeeperOptions::links`].
    pub fn isolate(&self, server: usize) {
        for other in (0..self.servers.len()).filter(|other| *other != server) {
            self.close(server, other);
            self.close(other, server);
        }
    }

    /// Lets nothing through from one server to another; the other way is open.
    pub fn close(&self, from: usize, to: usize) {
        let links = self.links.as_ref();
        links.expect("an ensemble with links").close(from, to);
    }

    /// Opens every way between servers again.
    pub fn heal(&self) {
        let links = self.links.as_ref();
        links.expect("an ensemble with links").open_all();
    }

    /// Waits until a server serves, which needs a majority; `false` if its process ended.
    #[must_use]
    pub fn is_ready(&self, server: usize) -> bool {
        let process = &self.servers[server].process;
        process.wait_until(|| self.mode(server).is_some())
    }

    /// `leader`, `follower` or `standalone`; none while it serves nobody.
    fn mode(&self, server: usize) -> Option<String> {
        let said = self.ask(server, "srvr").ok()?;
        let mode = said.lines().find_map(|line| line.strip_prefix("Mode: "));
        mode.map(str::to_owned)
    }

    fn write_settings(&self, at: usize) {
        let (server, options) = (&self.servers[at], &self.options);
        let folder = server.process.folder();
        let port = server.client.number();
        let mut lines = format!(
            "tickTime={}\ninitLimit={}\nsyncLimit={}\nminSessionTimeout={}\nmaxSessionTimeout={}\n\
             dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\n\
             admin.enableServer=false\n4lw.commands.whitelist=*\nforceSync=no\n",
            options.tick,
            // Ten seconds to find together; who missed the others asks anew after that.
            (10_000 / options.tick).max(options.sync_limit),
            options.sync_limit,
            options.min_session,
            options.max_session,
            folder.display(),
        );
        if self.servers.len() > 1 {
            for (to, other) in self.servers.iter().enumerate() {
                // A server listens where its own settings have it.
                let (quorum, election) = if to == at {
                    (other.quorum.address(), other.election.address())
                } else {
                    other.ways
                };
                let line = format!("server.{}={quorum}:{}", to + 1, election.port());
                writeln!(lines, "{line}").expect("a string takes it");
            }
            fs::write(folder.join("myid"), (at + 1).to_string()).expect("a folder of ours");
        }
        for line in &options.settings {
            writeln!(lines, "{line}").expect("a string takes it");
        }
        fs::write(folder.join("zoo.cfg"), lines).expect("a folder of ours");
    }

    fn words(&self, at: usize) -> Vec<String> {
        let folder = self.servers[at].process.folder();
        let java = require("java");
        let mut words = vec![java.display().to_string()];
        words.extend(JAVA.iter().map(|&word| word.to_owned()));
        words.extend(self.options.java.iter().cloned());
        words.extend(["-cp".into(), class_path()]);
        words.push("org.apache.zookeeper.server.quorum.QuorumPeerMain".into());
        words.push(folder.join("zoo.cfg").display().to_string());
        words
    }
}

/// Small and quick to start.
const JAVA: [&str; 6] = [
    "-Xmx96m",
    "-Xshare:auto",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.logFile=server.log",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// Debian's jar names its other dependencies itself, except some that TLS needs.
fn class_path() -> String {
    let jar = require("zookeeper.jar");
    let names =
        "zookeeper slf4j-simple netty-codec netty-resolver netty-transport-native-unix-common";
    let path = |name| {
        jar.with_file_name(format!("{name}.jar"))
            .display()
            .to_string()
    };
    Vec::from_iter(names.split(' ').map(path)).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_keeps_its_data_over_a_restart() {
        let mut ensemble = ZooKeeperEnsemble::start(1);
        let nodes = |ensemble: &ZooKeeperEnsemble| ensemble.ask(0, "srvr").unwrap();
        assert!(nodes(&ensemble).contains("Mode: standalone"));
        ensemble.restart(0);
        ensemble.pause(0);
        ensemble.resume(0);
        assert_eq!(ensemble.leader(), 0);
    }

    #[test]
    fn another_server_leads_when_the_leader_is_killed() {
        let mut ensemble = ZooKeeperEnsemble::start(3);
        let leader = ensemble.leader();
        ensemble.kill(leader);
        assert_ne!(ensemble.leader(), leader);
        ensemble.restart(leader);
    }

    #[test]
    fn a_leader_that_is_cut_off_from_the_others_is_replaced() {
        let options = ZooKeeperOptions {
            links: true,
            ..ZooKeeperOptions::default()
        };
        let ensemble = ZooKeeperEnsemble::start_with(3, &options);
        let leader = ensemble.leader();
        assert_ne!(leader, 2);
        ensemble.isolate(leader);
        let others = [0, 1, 2].into_iter().filter(|at| *at != leader);
        let is_led = || {
            let mut modes = others.clone().map(|at| ensemble.mode(at));
            modes.any(|mode| mode.as_deref() == Some("leader"))
        };
        assert!(wait_until(is_led), "the others elect one of them");
        ensemble.heal();
        assert!(ensemble.is_ready(leader));
        assert_ne!(ensemble.leader(), leader);
    }
}
