//! The digest login of a session.
//!
//! Servers check no password: each one is an identity of its own, which ACLs name. So the old one
//! still reconnects after a rotation, and the new one is added when a request is denied. A new
//! session begins with the current one alone, so that new processes can use its nodes. It adds the
//! earlier ones when a request is denied, because other nodes may still be restricted to them.

use std::{fmt, time::Duration};

use tokio::sync::Mutex;
use zookeeper_client::{Client, Connector};

use crate::backend::{
    Failure,
    common::login::password::{self, Password},
    zookeeper::Config,
};

pub(super) struct Login {
    user: String,
    source: Password,
    timeout: Duration,
    /// Those of the client's earlier sessions.
    inherited: Vec<String>,
    /// Each `user:password` that the session has shown.
    identities: Mutex<Vec<String>>,
}

impl Login {
    /// With the current password; `None` without a user.
    pub(super) async fn of(config: &Config, inherited: &[String]) -> Result<Option<Self>, Failure> {
        let (Some(user), Some(source)) = (&config.username, &config.password) else {
            return Ok(None);
        };
        let current = password::current(Some(source), config.connect_timeout, &config.activity);
        let digest = format!("{user}:{}", current.await?.unwrap_or_default());
        Ok(Some(Self {
            user: user.clone(),
            source: source.clone(),
            timeout: config.connect_timeout,
            inherited: inherited.to_vec(),
            identities: Mutex::new(vec![digest]),
        }))
    }

    pub(super) async fn identities(&self) -> Vec<String> {
        self.identities.lock().await.clone()
    }

    /// The identities for the next session to inherit, whether this one has shown them or not.
    pub(super) async fn known(&self) -> Vec<String> {
        let mut known = self.identities().await;
        known.retain(|it| !self.inherited.contains(it));
        known.extend_from_slice(&self.inherited);
        known
    }

    /// Adds the current password and the inherited ones to the session. Returns whether the password
    /// can have changed.
    pub(super) async fn refresh(&self, client: &Client) -> bool {
        let current = self.source.get(self.timeout).await;
        let (None, Ok(current)) = (self.source.as_fixed(), current) else {
            return false;
        };
        let current = format!("{}:{current}", self.user);
        let mut identities = self.identities.lock().await;
        for digest in self.inherited.iter().chain([&current]) {
            if !identities.contains(digest) {
                if client.auth("digest", digest.as_bytes()).await.is_err() {
                    return false;
                }
                identities.push(digest.clone());
            }
        }
        true
    }
}

/// `connector` with some [`Login::identities`].
pub(super) fn with_identities(connector: Connector, identities: &[String]) -> Connector {
    (identities.iter()).fold(connector, |it, digest| {
        it.with_auth("digest", digest.as_bytes())
    })
}

/// Without the password.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Login").field(&self.user).finish()
    }
}
