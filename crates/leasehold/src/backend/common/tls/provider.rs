//! Chooses the cryptography of all TLS connections.

#![allow(deprecated, reason = "aws-lc needs more build tools than ring")]

use std::sync::Arc;

use rustls::{
    NamedGroup,
    crypto::{CryptoProvider, ring},
};

/// The process's provider, unchanged, or else `ring`.
pub(crate) fn current() -> Arc<CryptoProvider> {
    installed().unwrap_or_else(|| ring::default_provider().into())
}

/// The same, but `ring` sends its first key share for P-256.
pub(super) fn preferring_p256() -> Arc<CryptoProvider> {
    installed().unwrap_or_else(|| {
        let mut provider = ring::default_provider();
        (provider.kx_groups).sort_by_key(|it| it.name() != NamedGroup::secp256r1);
        provider.into()
    })
}

fn installed() -> Option<Arc<CryptoProvider>> {
    CryptoProvider::get_default().cloned()
}
