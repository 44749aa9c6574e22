//! Reads and validates the PEM files. No error repeats their content.

use std::{
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use leasehold_core::Instant;
use rustls::{
    ClientConfig, RootCertStore,
    client::{Resumption, danger::ServerCertVerifier},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{
    Tls, Verify, provider,
    verifier::{Verifier, public_key_info},
};
use crate::{
    backend::{
        Failure,
        common::{connection::net, login::files},
    },
    clock::Clock,
    sync::Mutex,
};

/// The validated content of the files, for a client library that sets up TLS by itself.
#[derive(Clone, Default, PartialEq, Eq)]
#[allow(dead_code)] // not every store needs it
pub(crate) struct Pem {
    pub(crate) ca: Option<Vec<u8>>,
    pub(crate) cert: Option<Vec<u8>>,
    pub(crate) key: Option<Vec<u8>>,
}

/// The last valid CA file, and the last valid pair of certificate and key, which a rotation replaces
/// one after the other.
#[derive(Clone, Default)]
pub(super) struct Cache(Arc<AssertUnwindSafe<[Slot; 2]>>);

#[derive(Default)]
struct Slot {
    last: Mutex<Option<Loaded>>,
    /// Held during a read, which began at `reading_since`.
    reading: Mutex<()>,
    reading_since: Mutex<Option<Instant>>,
}

#[derive(Clone)]
struct Loaded {
    paths: Paths,
    pem: Pem,
    authorities: Vec<CertificateDer<'static>>,
    identity: Option<Arc<CertifiedKey>>,
}

/// CA, certificate and key.
type Paths = [Option<PathBuf>; 3];

/// The settings, and their verifier.
type Built = (ClientConfig, Arc<dyn ServerCertVerifier>);

impl Tls {
    /// The settings for one connection, without ALPN.
    pub(crate) async fn client_config(&self) -> Result<ClientConfig, Failure> {
        let tls = self.clone();
        net::off_runtime(move || Ok(tls.build(tls.load()?)?.0)).await
    }

    /// The files for one connection.
    #[allow(dead_code)] // not every store needs it
    pub(crate) async fn pem(&self) -> Result<Pem, Failure> {
        let tls = self.clone();
        net::off_runtime(move || Ok(tls.load()?.pem)).await
    }

    fn build(&self, loaded: Loaded) -> Result<Built, Failure> {
        let Loaded {
            authorities,
            identity,
            ..
        } = loaded;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        if self.verify != Verify::None && (self.ca.is_none() || self.system_roots) {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let provider = match self.prefers_p256 {
            true => provider::preferring(rustls::NamedGroup::secp256r1),
            false => provider::current(),
        };
        let verifier: Arc<dyn ServerCertVerifier> = Arc::new(Verifier {
            level: self.verify,
            aliases: (self.aliases.iter())
                .filter_map(|it| it.clone().try_into().ok())
                .collect(),
            roots,
            pinned: authorities,
            algorithms: provider.signature_verification_algorithms,
        });
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| Failure::invalid(format!("cannot set up TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier));
        let mut config = match identity.map(SingleCertAndKey::from) {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(identity)),
            None => builder.with_no_client_auth(),
        };
        // A resumed session would outlive a rotated certificate.
        config.resumption = Resumption::disabled();
        Ok((config, verifier))
    }

    fn load(&self) -> Result<Loaded, Failure> {
        let ca = self.ca.clone().filter(|_| self.verify != Verify::None);
        let [trust, identity] = &self.last.0.0;
        let trust = trust.load([ca, None, None])?;
        let mut loaded = identity.load([None, self.cert.clone(), self.key.clone()])?;
        (loaded.pem.ca, loaded.authorities) = (trust.pem.ca, trust.authorities);
        Ok(loaded)
    }
}

impl Slot {
    fn load(&self, paths: Paths) -> Result<Loaded, Failure> {
        // Fixed, because it fails nothing: it only selects the last valid files.
        const STALLED: Duration = Duration::from_millis(500);
        let last = || self.last.lock().clone().filter(|last| last.paths == paths);
        let now = Clock::system().now();
        // A hung network file system blocks one attempt, not all that follow.
        let is_stalled = self
            .reading_since
            .lock()
            .is_some_and(|since| now - since > STALLED);
        if let Some(last) = last().filter(|_| is_stalled) {
            return Ok(last);
        }
        let _reading = self.reading.lock();
        *self.reading_since.lock() = Some(now);
        // A pipe can be read only once.
        let is_pipe = |path: &PathBuf| path.metadata().is_ok_and(|it| !it.is_file());
        let loaded = match last() {
            None => read(paths.clone(), read_pem),
            Some(last) if paths.iter().flatten().any(is_pipe) => Ok(last),
            Some(last) => read(paths.clone(), read_pem).or_else(|error| {
                tracing::warn!(%error, "using the last valid TLS files");
                Ok(last)
            }),
        };
        *self.reading_since.lock() = None;
        loaded.inspect(|loaded| *self.last.lock() = Some(loaded.clone()))
    }
}

/// The settings for PEM text from a kubeconfig, whose field names the errors use. It may block.
#[cfg(feature = "kubernetes")]
pub(crate) fn config_from_pem(pem: &Pem, verify: Verify) -> Result<Built, Failure> {
    let fields = [
        ("certificate-authority", &pem.ca),
        ("client-certificate", &pem.cert),
        ("client-key", &pem.key),
    ];
    let paths = fields.map(|(name, text)| text.as_ref().map(|_| PathBuf::from(name)));
    let content = |path: &Path| {
        let field = fields.iter().find(|it| Path::new(it.0) == path);
        Ok(field.and_then(|it| it.1.clone()).unwrap_or_default())
    };
    let tls = Tls {
        ca: paths[0].clone(),
        verify,
        ..Tls::default()
    };
    tls.build(read(paths, content)?)
}

fn read(
    paths: Paths,
    read_pem: impl Fn(&Path) -> Result<Vec<u8>, Failure>,
) -> Result<Loaded, Failure> {
    let (mut pem, mut authorities, mut identity) = (Pem::default(), Vec::new(), None);
    let [ca, cert, key] = &paths;
    if let Some(path) = ca {
        authorities = certificates(path, pem.ca.insert(read_pem(path)?))?;
        let (valid, _) = RootCertStore::empty().add_parsable_certificates(authorities.clone());
        if valid == 0 {
            return Err(no_certificate(path));
        }
    }
    if let Some(path) = cert {
        let text = pem.cert.insert(read_pem(path)?);
        let chain = certificates(path, text)?;
        let key_path = key.as_ref().unwrap_or(path);
        let key = match key_path == path {
            true => text.clone(),
            false => read_pem(key_path)?,
        };
        let certified = certified_key(path, chain, key_path, pem.key.insert(key))?;
        identity = Some(Arc::new(certified));
    }
    Ok(Loaded {
        paths,
        pem,
        authorities,
        identity,
    })
}

fn read_pem(path: &Path) -> Result<Vec<u8>, Failure> {
    let text = inline(path).map_or_else(|| files::read(path), |it| Ok(it.into()))?;
    Ok(files::text(&text).into_bytes())
}

/// The settings of a `sqlx` pool can hold the PEM text in place of a path.
fn inline(path: &Path) -> Option<&str> {
    path.to_str().filter(|it| it.contains("-----BEGIN"))
}

fn shown(path: &Path) -> String {
    inline(path).map_or_else(|| format!("{path:?}"), |_| "the PEM text".into())
}

/// At least one.
fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(text)
        .map(Result::ok)
        .collect();
    all.filter(|all| !all.is_empty())
        .ok_or_else(|| no_certificate(path))
}

fn no_certificate(path: &Path) -> Failure {
    Failure::invalid(format!("no valid certificate in {}", shown(path)))
        .with_hint("use a PEM file, with a BEGIN CERTIFICATE section")
}

/// `CertifiedKey::from_der` would refuse X.509 v1, which `openssl x509 -req` writes by default.
fn certified_key(
    cert_path: &Path,
    chain: Vec<CertificateDer<'static>>,
    path: &Path,
    text: &[u8],
) -> Result<CertifiedKey, Failure> {
    let expected = public_key_info(&chain[0]).ok_or_else(|| no_certificate(cert_path))?;
    let key = PrivateKeyDer::from_pem_slice(text).map_err(|_| {
        if String::from_utf8_lossy(text).contains("ENCRYPTED") {
            Failure::invalid(format!("the private key in {} is encrypted", shown(path)))
                .with_hint("decrypt it: openssl pkey -in ENCRYPTED_KEY -out KEY")
        } else {
            Failure::invalid(format!("no private key in {}", shown(path))).with_hint(
                "name the key of the client certificate: a PKCS#8, PKCS#1 or SEC1 PEM file",
            )
        }
    })?;
    let key = provider::current().key_provider.load_private_key(key);
    let key = key.map_err(|_| {
        Failure::invalid(format!(
            "the private key in {} is damaged or unsupported",
            shown(path)
        ))
        .with_hint("use RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519")
    })?;
    if key.public_key().is_some_and(|it| it.as_ref() != expected) {
        let message = format!(
            "the key in {} does not match the certificate in {}",
            shown(path),
            shown(cert_path)
        );
        return Err(Failure::invalid(message)
            .with_hint("use the key of this certificate, which must be the first in its file"));
    }
    Ok(CertifiedKey::new(chain, key))
}
