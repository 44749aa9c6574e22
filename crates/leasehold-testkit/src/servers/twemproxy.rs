//! twemproxy, a Redis proxy that closes the connection at a command that it does not know.

use std::{fs, net::SocketAddr};

use super::{Port, member::Member, require, resp};

/// A twemproxy in front of one server.
#[derive(Debug)]
pub struct Twemproxy {
    _process: Member,
    ports: [Port; 2],
}

impl Twemproxy {
    /// Starts it.
    ///
    /// # Panics
    ///
    /// If it does not answer within a minute.
    #[must_use]
    pub fn start(server: SocketAddr) -> Self {
        let ports = [Port::reserve(), Port::reserve()];
        let (listen, stats) = (ports[0].address(), ports[1].number().to_string());
        let mut process = Member::new("twemproxy-", false);
        let pool = format!("a:\n  listen: {listen}\n  redis: true\n  servers:\n   - {server}:1\n");
        fs::write(process.folder().join("pool.yml"), pool).expect("a folder of ours");
        let program = require("nutcracker").display().to_string();
        let words = [&*program, "-c", "pool.yml", "-a", "127.0.0.1", "-s", &stats];
        process.set_words(words.map(String::from).into());
        process.launch();
        let answers = || resp::command(listen, &["PING"]).is_ok();
        assert!(process.wait_until(answers), "twemproxy does not start");
        Self {
            _process: process,
            ports,
        }
    }

    /// Where to connect to, as a URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://{}", self.ports[0].address())
    }
}
