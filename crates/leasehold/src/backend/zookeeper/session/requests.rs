//! The queue operations' requests, sent with the client library.

use std::sync::Arc;

use leasehold_core::Ttl;
use zookeeper_client::{CreateMode, Error, MultiReadResult, MultiWriteResult, Stat};

use super::{Session, Sessions};
use crate::backend::{
    Failure, ordered_queue,
    zookeeper::transport::{Reply, Requests, Transport, Tree},
};

impl Transport for Sessions {
    type Session = Arc<Session>;

    fn current(&self) -> impl Reply<Arc<Session>, Failure> {
        self.current()
    }
}

/// Entries are ephemeral: they end with the session that created them.
impl ordered_queue::Session for Arc<Session> {
    fn id(&self) -> i64 {
        self.id
    }

    fn in_effect(&self, ttl: Ttl) -> Ttl {
        self.effective(ttl)
    }

    fn serves(&self, _: Ttl) -> bool {
        true
    }

    fn is_over(&self) -> bool {
        self.client.state().is_terminated()
    }
}

impl Requests for Arc<Session> {
    fn timeout(&self) -> Ttl {
        Ttl::clamped(Session::timeout(self))
    }

    fn exists(&self, path: &str) -> impl Reply<Option<Stat>> {
        self.client.check_stat(path)
    }

    fn sync(&self, path: &str) -> impl Reply<()> {
        self.client.sync(path)
    }

    fn list(&self, path: &str) -> impl Reply<Vec<String>> {
        self.client.list_children(path)
    }

    fn list_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>> {
        let mut reader = self.client.new_multi_reader();
        let added = paths.iter().try_for_each(|it| reader.add_get_children(it));
        let reply = added.map(|()| reader.commit());
        async { reply?.await }
    }

    fn get_all(&self, paths: &[String]) -> impl Reply<Vec<MultiReadResult>> {
        let mut reader = self.client.new_multi_reader();
        let added = paths.iter().try_for_each(|it| reader.add_get_data(it));
        let reply = added.map(|()| reader.commit());
        async { reply?.await }
    }

    async fn get_and_watch(&self, path: &str) -> Result<(Vec<u8>, Stat, impl Future), Error> {
        let (data, stat, watch) = self.client.get_and_watch_data(path).await?;
        Ok((data, stat, watch.changed()))
    }

    async fn list_and_watch(&self, path: &str) -> Result<(Vec<String>, impl Future), Error> {
        let (children, watch) = self.client.list_and_watch_children(path).await?;
        Ok((children, watch.changed()))
    }

    fn create<'a>(&'a self, stem: &'a str, data: &[u8]) -> impl Reply<(String, Stat)> {
        let options = CreateMode::EphemeralSequential.with_acls(self.acls());
        let reply = self.client.create(stem, data, &options);
        async move {
            let (stat, number) = reply.await?;
            Ok((format!("{stem}{number}"), stat))
        }
    }

    async fn create_all(
        &self,
        nodes: &[(String, Vec<u8>)],
    ) -> Result<Vec<MultiWriteResult>, Error> {
        let options = CreateMode::EphemeralSequential.with_acls(self.acls());
        let mut writer = self.client.new_multi_writer();
        for (stem, data) in nodes {
            writer.add_create(stem, data, &options)?;
        }
        Ok(writer.commit().await?)
    }

    fn create_containers<'a>(&'a self, path: &'a str) -> impl Reply<(), Failure> {
        Session::create_containers(self, path)
    }

    async fn set(
        &self,
        (path, version): (&str, i32),
        data: &[u8],
        check: Option<(&str, i32)>,
    ) -> Result<Vec<MultiWriteResult>, Error> {
        let mut writer = self.client.new_multi_writer();
        if let Some((path, version)) = check {
            writer.add_check_version(path, version)?;
        }
        writer.add_set_data(path, data, Some(version))?;
        Ok(writer.commit().await?)
    }

    fn delete(&self, path: &str) -> impl Reply<()> {
        self.client.delete(path, None)
    }

    async fn check_window(&self, tree: &Tree) -> Result<(), Failure> {
        self.recheck(tree).await?;
        self.check_usable()
    }

    async fn check_node(&self, parent: &str, node: &ordered_queue::Entry) -> Result<(), Failure> {
        self.observe(node.created).await?;
        self.check_usable()?;
        self.is_guarded(parent, &node.key).await
    }

    async fn refresh_login(&self) -> bool {
        Session::refresh_login(self).await
    }
}
