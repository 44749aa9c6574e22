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

/// Unless the program has installed a provider, installs `aws-lc-rs` if it has enabled that in
/// rustls, and `ring` otherwise. With both features, rustls would panic instead of choosing.
#[allow(
    unused_imports,
    dead_code,
    reason = "depends on the features of rustls"
)]
pub(crate) fn restore_default() {
    // No `cfg` shows another crate's features. If rustls has this module, it shadows this one.
    mod aws_lc_rs {
        pub(super) const fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }
    fn install(provider: impl Into<Option<CryptoProvider>>) {
        let _ = provider.into().map(CryptoProvider::install_default);
    }
    {
        use rustls::crypto::*;
        install(aws_lc_rs::default_provider());
    }
    install(ring::default_provider());
}

fn installed() -> Option<Arc<CryptoProvider>> {
    CryptoProvider::get_default().cloned()
}
