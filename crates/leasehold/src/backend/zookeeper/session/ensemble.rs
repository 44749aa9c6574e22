//! Checks that the servers of a URL are one ensemble. Two ensembles would each grant every lock.
//!
//! An ensemble has no ID, so each server is asked for a node that this session has just created.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use zookeeper_client::{CreateMode, Error};

use super::{
    Session,
    dialer::{Dialer, Refusals},
    login,
};
use crate::{
    backend::{
        Failure,
        zookeeper::{Config, failure::from_error},
    },
    task::JoinSet,
};

impl Session {
    /// Fails if a server that answers within a tenth of the connect timeout is of another ensemble.
    /// A user who may not create nodes cannot tell.
    pub(super) async fn compare_servers(&self, config: &Config) -> Result<(), Failure> {
        if !config.servers.contains(',') {
            return Ok(());
        }
        let (tree, client) = (config.tree()?, &self.client);
        let marker = tree.node(&format!("leasehold-{:x}-marker", self.id));
        let ephemeral = CreateMode::Ephemeral.with_acls(self.acls());
        let create = async {
            let created = client.create(&marker, &[], &ephemeral).await;
            if !matches!(created, Err(Error::NoNode)) {
                return created;
            }
            drop(self.create_containers(tree.root()));
            client.create(&marker, &[], &ephemeral).await
        };
        let limit = config.connect_timeout / 10;
        let (Ok(_), seen) = self.ask_each(config, &marker, limit, create).await else {
            return Ok(());
        };
        // Sent at once. Its reply is only needed as proof that the marker existed throughout.
        let deleted = client.delete(&marker, None);
        let Some((server, _)) = seen.iter().find(|it| matches!(it.1, Ok(false))) else {
            return Ok(());
        };
        match deleted.await {
            Ok(()) => Err(Failure::invalid(format!(
                "the URL names different ZooKeeper ensembles: {server} lacks a node that was \
                 created through another server"
            ))
            .with_hint("name only servers of one ensemble in the URL")),
            Err(_) => Ok(()),
        }
    }

    /// Whether each server of the URL has `node`, asked in a session of its own. The sessions open
    /// while `prepare` runs. The questions are sent, and `limit` starts, when it has returned.
    pub(crate) async fn ask_each<T: Send>(
        &self,
        config: &Config,
        node: &str,
        limit: Duration,
        prepare: impl Future<Output = T> + Send,
    ) -> (T, Vec<(String, Result<bool, Failure>)>) {
        let (identities, mut tasks) = (self.identities().await, JoinSet::new());
        let ready = CancellationToken::new();
        for server in config.servers.split(',').map(str::to_owned) {
            let (config, identities, node) = (config.clone(), identities.clone(), node.to_owned());
            let ready = ready.clone();
            tasks.spawn(async move {
                let asked = Box::pin(has_node(&config, &server, &identities, &node, &ready));
                let deadline = async {
                    ready.cancelled().await;
                    config
                        .clock
                        .sleep_until(config.clock.now().after(limit))
                        .await;
                };
                let answer = tokio::select! { biased;
                    answer = asked => answer,
                    () = deadline => Err(Failure::unavailable("no response")),
                };
                (server, answer)
            });
        }
        let prepared = prepare.await;
        ready.cancel();
        let mut answers = Vec::new();
        while let Some(done) = tasks.join_next().await {
            answers.extend(done.ok());
        }
        answers.sort_by(|a, b| a.0.cmp(&b.0));
        (prepared, answers)
    }
}

async fn has_node(
    config: &Config,
    server: &str,
    identities: &[String],
    node: &str,
    ready: &CancellationToken,
) -> Result<bool, Failure> {
    let dialer = Dialer::new(config, server, Refusals::new(1))?;
    let connector = || {
        login::with_identities(dialer.connector(), identities)
            .with_session_timeout(config.session_timeout)
    };
    let opened = dialer.try_connect(connector()).await;
    let is_early = !ready.is_cancelled();
    ready.cancelled().await;
    let client = match opened {
        // The server may have started since.
        Err(failure) if is_early && failure.is_transient() => {
            dialer.try_connect(connector()).await?
        }
        opened => opened?,
    };
    let (synced, stat) = tokio::join!(client.sync("/"), client.check_stat(node));
    Ok(synced.and(stat).map_err(from_error)?.is_some())
}
