//! Single keys, beside the locks: for the checking side.

use std::{iter::once, sync::Arc};

use leasehold_core::{Name, Owner};

use super::{
    config::Config,
    keys::Prefix,
    members::{Members, Reply},
    store::{get, put, range_of, revision, single, unchanged},
    wire::{KeyValue, TxnRequest, TxnResponse},
};
use crate::backend::Failure;

/// The keys of an etcd, each with a mark that is written together with it.
#[derive(Debug)]
pub(crate) struct Keyspace {
    members: Arc<Members>,
    prefix: Prefix,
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
    /// Asks a member for a sign of life.
    pub(crate) async fn connect(config: &Config) -> Result<Self, Failure> {
        let keyspace = Self {
            members: Members::new(config, config.random.bits())?,
            prefix: config.prefix.clone(),
        };
        keyspace.read("~").await?;
        Ok(keyspace)
    }

    /// The key of the mark of `key`.
    pub(crate) fn mark(&self, key: &str) -> Vec<u8> {
        self.prefix.mark(key)
    }

    /// The key by which `owner` holds `name` or waits for it.
    pub(crate) fn entry(&self, name: &Name, owner: &Owner) -> Vec<u8> {
        self.prefix.entry(name, owner)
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
        let answer: Reply<TxnResponse> = self.members.call("/etcdserverpb.KV/Txn", txn).await?;
        Ok(answer.value)
    }
}
