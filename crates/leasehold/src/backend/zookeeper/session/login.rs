//! The digest login of a session.
//!
//! Servers check no password: each one is an identity of its own, which ACLs name. So the old one
//! still reconnects after a rotation, and the new one is added when a request is denied.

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
    /// The last password that the session has shown.
    password: Mutex<String>,
}

impl Login {
    /// With the current password; `None` without a user.
    pub(super) async fn of(config: &Config) -> Result<Option<Self>, Failure> {
        let (Some(user), Some(source)) = (&config.username, &config.password) else {
            return Ok(None);
        };
        let current = password::current(Some(source), config.connect_timeout, &config.activity);
        Ok(Some(Self {
            user: user.clone(),
            source: source.clone(),
            timeout: config.connect_timeout,
            password: Mutex::new(current.await?.unwrap_or_default()),
        }))
    }

    /// `user:password`
    pub(super) async fn digest(&self) -> String {
        format!("{}:{}", self.user, self.password.lock().await)
    }

    /// Adds the current password to the session. Returns whether it can have changed.
    pub(super) async fn refresh(&self, client: &Client) -> bool {
        let current = self.source.get(self.timeout).await;
        let (None, Ok(current)) = (self.source.as_fixed(), current) else {
            return false;
        };
        let mut password = self.password.lock().await;
        if *password != current {
            let digest = format!("{}:{current}", self.user);
            if client.auth("digest", digest.as_bytes()).await.is_err() {
                return false;
            }
            *password = current;
        }
        true
    }
}

/// `connector` with a [`Login::digest`], if there is one.
pub(super) fn with_digest(connector: Connector, digest: Option<&str>) -> Connector {
    match digest {
        Some(digest) => connector.with_auth("digest", digest.as_bytes()),
        None => connector,
    }
}

/// Without the password.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Login").field(&self.user).finish()
    }
}
