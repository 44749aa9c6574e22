//! Single keys, beside the locks: for the checking side.

use std::iter::once;

use leasehold_core::{Name, Owner};

use super::{
    config::Config,
    store::{Store, get, put, range_of, revision, single, unchanged},
    transport::Transport as _,
    wire::{KeyValue, TxnRequest, TxnResponse},
};
use crate::{
    backend::{CallContext, Failure},
    clock::Clock,
};

/// The keys of an etcd, each with a mark that is written together with it.
#[derive(Debug)]
pub(crate) struct Keyspace {
    store: Store,
}

/// A key and its mark.
#[derive(Debug)]
pub(crate) struct Marked {
    /// When the mark was last written; 0: never.
    pub(crate) modified: i64,
    pub(crate) mark: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl Keyspace {
    /// Checks that a member responds.
    pub(crate) async fn connect(config: &Config) -> Result<Self, Failure> {
        let store = Store::new(config)?;
        let began = Clock::system().now();
        store.members.first_login(CallContext::NORMAL).await?;
        let keyspace = Self { store };
        let read = async { keyspace.read("~").await.map(drop) };
        let store = &keyspace.store;
        Box::pin(
            store
                .clusters
                .compare(CallContext::NORMAL, &store.members, began, read),
        )
        .await?;
        Ok(keyspace)
    }

    /// The key of the mark of `key`.
    pub(crate) fn mark(&self, key: &str) -> Vec<u8> {
        self.store.prefix.mark(key)
    }

    /// The key by which `owner` holds `name` or waits for it.
    pub(crate) fn entry(&self, name: &Name, owner: &Owner) -> Vec<u8> {
        self.store.prefix.entry(name, owner)
    }

    /// What `key` and its mark have, as a majority knows it now.
    pub(crate) async fn read(&self, key: &str) -> Result<Marked, Failure> {
        let both = TxnRequest {
            success: vec![get(single(&self.mark(key))), get(single(key.as_bytes()))],
            ..TxnRequest::default()
        };
        let answer = self.transact(&both).await?;
        let found = |at| {
            let kvs = &range_of(&answer.responses, at)?.kvs;
            Ok::<_, Failure>(kvs.first().cloned().unwrap_or_default())
        };
        let KeyValue {
            modified, value, ..
        } = found(0)?;
        Ok(Marked {
            modified,
            mark: value,
            value: found(1)?.value,
        })
    }

    /// Writes the mark of `key`, and the key if there is a value, unless the mark was written since
    /// `modified`. Answers when it was written now.
    pub(crate) async fn replace(
        &self,
        key: &str,
        modified: i64,
        mark: &str,
        value: Option<&[u8]>,
    ) -> Result<Option<i64>, Failure> {
        let place = self.mark(key);
        let value = value.map(|value| put(key.as_bytes(), value.into(), 0));
        let both = TxnRequest {
            compare: vec![unchanged(&place, modified)],
            success: once(put(&place, mark.into(), 0)).chain(value).collect(),
            failure: Vec::new(),
        };
        let answer = self.transact(&both).await?;
        let now = revision(answer.header.as_ref())?;
        Ok(answer.succeeded.then_some(now))
    }

    async fn transact(&self, txn: &TxnRequest) -> Result<TxnResponse, Failure> {
        Ok(self.store.txn(CallContext::NORMAL, txn).await?.value)
    }
}
