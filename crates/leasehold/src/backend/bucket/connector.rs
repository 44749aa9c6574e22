//! The way to the provider: HTTP, with the provider's time kept from each answer.

use std::{
    error::Error,
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

use async_trait::async_trait;
use chrono::DateTime;
use object_store::{
    ClientConfigKey as Key, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
};
use reqwest::{NoProxy, Proxy, dns, header::HeaderValue};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use tower::layer::layer_fn;

use crate::backend::{
    common::{
        connection::tls::provider,
        settings::{
            address::is_in,
            duration::{parse_duration, parse_seconds},
        },
        warnings,
    },
    register::http::{self, Limited, Pools},
};

/// Makes connections that do TLS with `ring`, as all of this crate does, and trust whom the system
/// trusts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Connector {
    /// To the bucket. A request's timeout covers its connecting.
    Objects,
    /// To whoever issues credentials.
    Credentials,
}

/// What the provider's clock showed when it answered, in seconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredAt(pub(super) i64);

/// A machine without a role has nobody who would give it credentials, and waits for them in vain.
/// This is fixed, so that the error names them before the store's connect timeout has passed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whom the system trusts. Reading it takes long, and each bucket needs it several times.
static TRUSTED: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(trusted)
});

/// The connections to one host.
struct Connections(Pools);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let (connector, options) = (*self, options.clone());
        let first = client(connector, &options).map_err(|source| object_store::Error::Generic {
            store: "HTTP",
            source,
        })?;
        let pools = Pools::new(first, move || client(connector, &options).ok());
        Ok(HttpClient::new(Connections(pools)))
    }
}

impl dns::Resolve for Connector {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        Box::pin(async move { Ok(Box::new(http::resolve(name.as_str()).await?.into_iter()) as _) })
    }
}

fn client(
    connector: Connector,
    options: &ClientOptions,
) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
    let defaults = ClientOptions::new();
    let get = |key| {
        options
            .get_config_value(&key)
            .filter(|it| Some(it) != defaults.get_config_value(&key).as_ref())
    };
    let is_on = |key| get(key).is_some_and(|it| is_in("1 true on yes y", &it.to_lowercase()));
    let span = |key| get(key).map(|it| parse_duration(&it)).transpose();
    for key in [Key::AllowInvalidCertificates, Key::Http2Only] {
        if is_on(key) {
            warnings::advise(format!("the option {} is not supported", key.as_ref()));
        }
    }
    let mut trusted = match is_on(Key::NoSystemCertificates) {
        true => RootCertStore::empty().into(),
        false => Arc::clone(&TRUSTED),
    };
    let pem = get(Key::ProxyCaCertificate).unwrap_or_default();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        Arc::make_mut(&mut trusted).add(certificate?)?;
    }
    let tls = ClientConfig::builder_with_provider(provider::current())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(trusted)
        .with_no_client_auth();
    let mut client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .https_only(!is_on(Key::AllowHttp))
        .dns_resolver(connector)
        .user_agent(get(Key::UserAgent).as_deref().unwrap_or("leasehold"))
        // One that goes silent then costs one request, and not all that share it.
        .http1_only();
    if matches!(connector, Connector::Objects) {
        client = client.connector_layer(layer_fn(Limited));
    }
    let default = matches!(connector, Connector::Credentials).then_some(CONNECT_TIMEOUT);
    if let Some(limit) = span(Key::ConnectTimeout)?.or(default) {
        client = client.connect_timeout(limit);
    }
    if let Some(proxy) = get(Key::ProxyUrl) {
        let excluded = get(Key::ProxyExcludes).and_then(|it| NoProxy::from_string(&it));
        let proxy = Proxy::all(proxy).map_err(|_| "proxy_url is not a URL")?;
        client = client.proxy(proxy.no_proxy(excluded));
    }
    if let Some(limit) = span(Key::Timeout)?.or(span(Key::ReadTimeout)?) {
        client = client.timeout(limit);
    }
    if let Some(limit) = get(Key::PoolIdleTimeout) {
        client = client.pool_idle_timeout(parse_seconds(&limit)?);
    }
    if let Some(count) = get(Key::PoolMaxIdlePerHost) {
        client = client.pool_max_idle_per_host(count.parse()?);
    }
    // Any crate in the program can enable decompression, which removes `Content-Length`.
    Ok(client
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate()
        .build()?)
}

/// Without the options: a proxy's URL may contain a password.
impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connections")
    }
}

#[async_trait]
impl HttpService for Connections {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == "GET" {
            // A caching proxy would answer with an old version of the lock.
            let fresh = HeaderValue::from_static("no-cache");
            request.headers_mut().insert("cache-control", fresh);
        }
        let checkout = self.0.checkout(&|| ());
        let answer = checkout.client.call(request).await;
        let is_reset =
            |it: &HttpError| !matches!(it.kind(), HttpErrorKind::Connect | HttpErrorKind::Timeout);
        checkout.finish(&answer, is_reset);
        let mut answer = answer?;
        let date = answer.headers().get("date");
        let date = date.and_then(|it| DateTime::parse_from_rfc2822(it.to_str().ok()?).ok());
        if let Some(date) = date {
            answer.extensions_mut().insert(AnsweredAt(date.timestamp()));
        }
        Ok(answer)
    }
}
