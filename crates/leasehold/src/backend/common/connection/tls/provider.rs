//! Chooses the cryptography of all TLS connections.

#![allow(deprecated, reason = "DESIGN.md says why TLS uses ring")]

use std::sync::Arc;

use rustls::{
    NamedGroup,
    crypto::{CryptoProvider, ring},
};

/// The process's provider, unchanged, or else `ring`. That would begin with P-384, which is slow.
pub(crate) fn current() -> Arc<CryptoProvider> {
    preferring(NamedGroup::X25519)
}

/// The same, but `ring` sends its first key share for `group`.
pub(super) fn preferring(group: NamedGroup) -> Arc<CryptoProvider> {
    CryptoProvider::get_default().cloned().unwrap_or_else(|| {
        let mut provider = ring::default_provider();
        provider.kx_groups.sort_by_key(|it| it.name() != group);
        provider.into()
    })
}
