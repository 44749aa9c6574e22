//! A Redis or Valkey primary with replicas, and the Sentinels that replace it when it fails.

use std::{fs, net::SocketAddr};

use super::{Data, Port, RedisServer, member::Member, ready::wait_until, redis::program, resp};

/// What the Sentinels call the primary.
const SERVICE: &str = "main";

/// Three servers, of which one is the primary, and three Sentinels.
#[derive(Debug)]
pub struct SentinelSet {
    sentinels: Vec<Sentinel>,
    servers: Vec<RedisServer>,
}

#[derive(Debug)]
struct Sentinel {
    process: Member,
    port: Port,
}

impl SentinelSet {
    /// Starts them, and waits until a failover is possible.
    #[must_use]
    pub fn start() -> Self {
        Self::of(3, 3)
    }

    /// So many servers and so many Sentinels.
    ///
    /// # Panics
    ///
    /// If they do not come to know each other within a minute.
    #[must_use]
    pub fn of(servers: usize, sentinels: usize) -> Self {
        let at_once = ["--repl-diskless-sync-delay", "0"];
        let primary = RedisServer::start_with(&at_once);
        let port = primary.address().port().to_string();
        let of = format!("127.0.0.1 {port}");
        let follow = [&at_once[..], &["--replicaof", "127.0.0.1", &port]].concat();
        let replicas = (1..servers).map(|_| RedisServer::start_with(&follow));
        let this = Self {
            servers: [primary].into_iter().chain(replicas).collect(),
            sentinels: (0..sentinels).map(|_| Sentinel::start(&of, "")).collect(),
        };
        this.wait_until_whole();
        this
    }

    /// A primary, two replicas and so many Sentinels, with the shipped timeouts and no append-only
    /// file. A failover always promotes server 1.
    ///
    /// # Panics
    ///
    /// If they are not ready for a failover within a minute.
    #[must_use]
    pub fn with_defaults(sentinels: usize) -> Self {
        let common = ["--repl-diskless-sync-delay", "0", "--appendonly", "no"];
        let mut servers = vec![RedisServer::start_with(&common)];
        let port = servers[0].address().port().to_string();
        for priority in ["100", "0"] {
            let follow = [
                "--replicaof",
                "127.0.0.1",
                &port,
                "--replica-priority",
                priority,
            ];
            let replica = RedisServer::start_with(&[&common[..], &follow].concat());
            assert!(wait_until(|| replica.cli(&["ROLE"]).contains("connected")));
            servers.push(replica);
        }
        let start = |_| Sentinel::start(&format!("127.0.0.1 {port}"), "");
        let this = Self {
            sentinels: (0..sentinels).map(start).collect(),
            servers,
        };
        this.tell_all(&[
            "SENTINEL",
            "SET",
            SERVICE,
            "down-after-milliseconds",
            "30000",
        ]);
        this.tell_all(&["SENTINEL", "SET", SERVICE, "failover-timeout", "180000"]);
        this.wait_until_whole();
        let are_known = |replicas: String| replicas.matches("master-link-status\nok").count() == 2;
        assert!(wait_until(|| this
            .ask(&["REPLICAS", SERVICE])
            .is_some_and(are_known)));
        this
    }

    /// A server that runs already, and a Sentinel that finds it under `host` and `port` and has
    /// these further lines in its file.
    #[must_use]
    pub fn over(server: RedisServer, host: &str, port: u16, lines: &str) -> Self {
        Self {
            sentinels: vec![Sentinel::start(&format!("{host} {port}"), lines)],
            servers: vec![server],
        }
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        let addresses: Vec<String> = self
            .sentinels
            .iter()
            .map(|it| it.port.address().to_string())
            .collect();
        format!("redis-sentinel://{}/{SERVICE}", addresses.join(","))
    }

    /// The server with this index.
    #[must_use]
    pub fn server(&self, index: usize) -> &RedisServer {
        &self.servers[index]
    }

    /// Kills the server with this index, and starts it again with its data.
    pub fn restart(&mut self, index: usize) {
        self.servers[index].restart(Data::Kept);
    }

    /// Gives the first Sentinel a command.
    ///
    /// # Panics
    ///
    /// If it refuses.
    pub fn tell(&self, words: &[&str]) {
        let told = resp::command(self.sentinels[0].port.address(), words);
        told.unwrap_or_else(|error| panic!("{words:?}: {error}"));
    }

    /// Sends a command to every Sentinel.
    ///
    /// # Panics
    ///
    /// If one rejects it.
    pub fn tell_all(&self, words: &[&str]) {
        for address in self.sentinels() {
            resp::command(address, words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        }
    }

    /// The addresses of the Sentinels.
    pub fn sentinels(&self) -> impl Iterator<Item = SocketAddr> {
        self.sentinels.iter().map(|it| it.port.address())
    }

    /// Stops a Sentinel where it stands; connections stay open and silent.
    pub fn pause_sentinel(&self, index: usize) {
        self.sentinels[index].process.pause();
    }

    /// The index of the server that the first Sentinel that answers names as the primary.
    ///
    /// # Panics
    ///
    /// If none answers.
    #[must_use]
    pub fn primary(&self) -> usize {
        let named = self
            .ask(&["GET-MASTER-ADDR-BY-NAME", SERVICE])
            .expect("a Sentinel answers");
        let port = named.lines().nth(1).and_then(|port| port.parse().ok());
        let is_named = |server: &RedisServer| Some(server.address().port()) == port;
        let found = self.servers.iter().position(is_named);
        found.unwrap_or_else(|| panic!("not one of ours: {named}"))
    }

    /// Has the Sentinels put a replica in the primary's place, as an operator would, and waits
    /// until that is done.
    ///
    /// # Panics
    ///
    /// If that takes longer than a minute.
    pub fn fail_over(&self) {
        let before = self.primary();
        let begin = || {
            resp::command(
                self.sentinels[0].port.address(),
                &["SENTINEL", "FAILOVER", SERVICE],
            )
        };
        // The others may take the promoted replica back before they have heard of it.
        let replaced = wait_until(|| {
            let replaced = self.primary() != before;
            if !replaced {
                let _ = begin();
            }
            replaced
        });
        assert!(replaced, "no server takes the primary's place");
    }

    /// Kills the primary, waits until another server is in its place, and starts it again.
    pub fn kill_primary(&mut self) {
        let before = self.primary();
        self.servers[before].kill();
        self.wait_for_another(before);
        self.servers[before].start_again(Data::Kept);
    }

    /// Waits until every server and every Sentinel knows the others.
    ///
    /// # Panics
    ///
    /// If that takes longer than a minute.
    pub fn wait_until_whole(&self) {
        let replicas = self.servers.len() - 1;
        let says = |reply: &str, field: &str, value: &str| {
            let mut lines = reply.lines();
            lines.any(|line| line == field) && lines.next() == Some(value)
        };
        let knows_all = |sentinel: &Sentinel| {
            let words = ["SENTINEL", "MASTER", SERVICE];
            resp::command(sentinel.port.address(), &words).is_ok_and(|reply| {
                says(&reply, "flags", "master")
                    && says(
                        &reply,
                        "num-other-sentinels",
                        &(self.sentinels.len() - 1).to_string(),
                    )
                    && says(&reply, "num-slaves", &replicas.to_string())
            })
        };
        let follow = || {
            let info = self.servers[self.primary()].try_cli(&["INFO", "replication"]);
            info.is_ok_and(|info| info.matches("state=online").count() == replicas)
        };
        let ready = wait_until(|| self.sentinels.iter().all(knows_all) && follow());
        assert!(ready, "the servers do not come together");
    }

    fn wait_for_another(&self, before: usize) {
        assert!(
            wait_until(|| self.primary() != before),
            "no server takes the primary's place"
        );
    }

    fn ask(&self, words: &[&str]) -> Option<String> {
        let words = [&["SENTINEL"], words].concat();
        let mut sentinels = self.sentinels.iter();
        sentinels.find_map(|sentinel| resp::command(sentinel.port.address(), &words).ok())
    }
}

impl Sentinel {
    fn start(primary: &str, lines: &str) -> Self {
        let port = Port::reserve();
        let mut process = Member::new("sentinel-", false);
        let file = process.folder().join("sentinel.conf");
        let settings = format!(
            "port {}\nbind 127.0.0.1\nlogfile server.log\n{lines}\n\
             sentinel monitor {SERVICE} {primary} 2\n\
             sentinel down-after-milliseconds {SERVICE} 1000\n\
             sentinel failover-timeout {SERVICE} 3000\n",
            port.number()
        );
        fs::write(&file, settings).expect("a folder of ours");
        let words = [
            program().display().to_string(),
            file.display().to_string(),
            "--sentinel".into(),
        ];
        process.set_words(words.into());
        process.launch();
        let answers = || resp::command(port.address(), &["PING"]).is_ok();
        assert!(process.wait_until(answers), "no Sentinel starts");
        Self { process, port }
    }
}
