//! The digest login of a session.
//!
//! Servers check no password: each one is an identity of its own, which ACLs name. So the old one
//! still reconnects after a rotation, and the new one is added when a request is denied. A new
//! session inherits both, because nodes may still be restricted to the old one.

use std::{fmt, time::Duration};

use tokio::sync::Mutex;
use zookeeper_client::{Client, Connector};

use crate::backend::{
    Failure,
    common::password::{self, Password},
    zookeeper::Config,
};

pub(super) struct Login {
    user: String,
    source: Password,
    timeout: Duration,
    /// Each `user:password` that the session has shown.
    identities: Mutex<Vec<String>>,
}

impl Login {
    /// With the `inherited` identities, or else with the current password; `None` without a user.
    pub(super) async fn of(config: &Config, inherited: &[String]) -> Result<Option<Self>, Failure> {
        let (Some(user), Some(source)) = (&config.username, &config.password) else {
            return Ok(None);
        };
        let mut identities = inherited.to_vec();
        if identities.is_empty() {
            let current = password::current(Some(source), config.connect_timeout, &config.activity);
            identities.push(format!("{user}:{}", current.await?.unwrap_or_default()));
        }
        Ok(Some(Self {
            user: user.clone(),
            source: source.clone(),
            timeout: config.connect_timeout,
            identities: Mutex::new(identities),
        }))
    }

    pub(super) async fn identities(&self) -> Vec<String> {
        self.identities.lock().await.clone()
    }

    /// Adds the current password to the session. Returns whether it can have changed.
    pub(super) async fn refresh(&self, client: &Client) -> bool {
        let current = self.source.get(self.timeout).await;
        let (None, Ok(current)) = (self.source.as_fixed(), current) else {
            return false;
        };
        let digest = format!("{}:{current}", self.user);
        let mut identities = self.identities.lock().await;
        if !identities.contains(&digest) {
            if client.auth("digest", digest.as_bytes()).await.is_err() {
                return false;
            }
            identities.push(digest);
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
