//! A connection pool with the credentials of one moment.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::Instant;
use reqwest::{Client, Method, Proxy, RequestBuilder, Url, dns, header::HOST, redirect::Policy};
use rustls::ClientConfig;
use tower::layer::layer_fn;

use super::{
    config::Config,
    credentials::{self, Access, Source},
    exec::{Credential, Plugin},
    proxy, server_name,
};
use crate::backend::{
    Failure,
    common::{
        connection::{net, tls},
        login::{fetcher::share_of, password},
    },
    register::http::{self, Limited, Pools},
};

/// The kubelet replaces a token at least two minutes before it expires.
const RELOAD_EVERY: Duration = Duration::from_secs(60);

/// Load balancers commonly drop a connection after a minute.
const MAX_IDLE: Duration = Duration::from_secs(50);

/// The shortest time between scheduled reloads. A plugin may repeat a token until it has expired.
pub(super) const RELOAD_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Session {
    pub(super) access: Access,
    pub(super) reload_at: Instant,
    source: Source,
    /// The server's URL, possibly with its `tls-server-name` as the host.
    base: Url,
    pub(super) pools: Arc<Pools>,
    /// A watch keeps its connection, so it must not take the one that the next request needs.
    pub(super) watch_pools: Arc<Pools>,
    pools_created: Instant,
}

/// What an HTTP client is built from.
#[derive(Clone)]
struct Transport {
    tls: ClientConfig,
    proxy: Option<Url>,
    resolver: Resolver,
    idle_timeout: Duration,
}

/// Looks up a host, or always this one: the URL has the `tls-server-name` then.
#[derive(Clone)]
struct Resolver(Option<String>);

impl Session {
    /// Reads the credentials, from the same source as `last` if there is one.
    pub(super) async fn load(config: &Config, last: Option<&Self>) -> Result<Self, Failure> {
        let (own, source) = (config.clone(), last.map(|it| it.source.clone()));
        let (mut access, source) = read_files(config, move || {
            let is_first = source.is_none();
            let mut source = source.map_or_else(|| Source::find(&own), Ok)?;
            let mut access = source.read()?;
            if is_first {
                access.namespace = credentials::namespace(&own, &access)?;
            }
            Ok((access, source))
        })
        .await?;
        // The previous kubeconfig is no fallback if its token file has become invalid.
        if last.is_some_and(|it| it.access.server != access.server) {
            let message = format!("{} now names another server", access.origin);
            return Err(Failure::invalid(message).with_hint("restart this program"));
        }
        let mut lifetime = RELOAD_EVERY;
        let token = password::current(
            config.password.as_ref(),
            config.connect_timeout,
            &config.activity,
        )
        .await?;
        if token.is_some() && access.server.scheme() == "https" {
            (access.token, access.pem.cert, access.pem.key) = (token, None, None);
        } else if let Some(plugin) = access.plugin.take() {
            let login = log_in(config, plugin, &access.server, last).await?;
            (access.token, access.pem.cert, access.pem.key) = (login.token, login.cert, login.key);
            let left = login.expiry.map(|it| time_until(it, config));
            let left = left.unwrap_or(RELOAD_EVERY * 60 * 24);
            lifetime = left.saturating_sub(RELOAD_PAUSE * 3).max(RELOAD_PAUSE);
        }
        // A server that refuses a token would otherwise get a handshake for each request.
        let is_recent = |it: &Self| config.clock.now() - it.pools_created < RELOAD_PAUSE;
        if let Some(last) = last.filter(|it| is_recent(it) && it.access.connects_like(&access)) {
            return Ok(Self {
                reload_at: config.clock.now().after(lifetime),
                access,
                source,
                ..last.clone()
            });
        }
        let own = access.clone();
        let transport = read_files(config, move || Transport::new(&own)).await;
        let (mut transport, base) = transport.inspect_err(|_| config.plugins.reset())?;
        transport.idle_timeout = MAX_IDLE.min(config.idle_timeout.unwrap_or(MAX_IDLE));
        Ok(Self {
            base,
            pools: transport.clone().pools()?,
            watch_pools: transport.pools()?,
            pools_created: config.clock.now(),
            reload_at: config.clock.now().after(lifetime),
            access,
            source,
        })
    }

    /// What the server checks at a login.
    pub(super) fn secret(&self) -> String {
        let token = self.access.token.clone().unwrap_or_default();
        token + &String::from_utf8_lossy(self.access.pem.cert.as_deref().unwrap_or_default())
    }

    /// An authenticated request for `path`, which may have a query.
    pub(super) fn request(&self, http: &Client, method: Method, path: &str) -> RequestBuilder {
        let url = format!("{}{path}", self.base.as_str().trim_end_matches('/'));
        let request = http.request(method, url);
        let request = request.header(HOST, self.access.server.authority());
        match &self.access.token {
            Some(token) => request.bearer_auth(token.trim()),
            None => request,
        }
    }
}

async fn read_files<T: Send + 'static>(
    config: &Config,
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let limit = config.connect_timeout;
    let result = config
        .clock
        .within(limit, Box::pin(net::off_runtime(read)))
        .await;
    result.unwrap_or_else(|| {
        let message = format!("reading the kubeconfig and its files took over {limit:?}");
        let hint = "check their file system or pipe, or raise the connect timeout";
        Err(Failure::unavailable(message).with_hint(hint))
    })
}

/// Runs `plugin`, unless an earlier run has left a credential that `last` has not used.
async fn log_in(
    config: &Config,
    plugin: Plugin,
    server: &Url,
    last: Option<&Session>,
) -> Result<Credential, Failure> {
    let fetcher = config.plugins.of(&plugin, server, &config.clock);
    let used = last.map(|it| (&it.access.token, &it.access.pem.cert));
    if let Some(login) = fetcher.last().map(|it| it.value)
        && used != Some((&login.token, &login.cert))
        && login
            .expiry
            .is_none_or(|it| !time_until(it, config).is_zero())
    {
        return Ok(login);
    }
    // A running client has no other way to go on, so it waits until the plugin is cancelled.
    let limit = last.map_or(share_of(config.connect_timeout), |_| Duration::MAX);
    let call = fetcher.call(config.connect_timeout, move || plugin.clone().run());
    call.wait(limit).await
}

fn time_until(expiry: SystemTime, config: &Config) -> Duration {
    let now = UNIX_EPOCH + Duration::from_micros(config.clock.wall_micros());
    expiry.duration_since(now).unwrap_or_default()
}

impl Transport {
    /// Also returns the URL to send requests to. It may block.
    fn new(access: &Access) -> Result<(Self, Url), Failure> {
        let proxy = proxy::select(access)?;
        let (mut tls, verifier) = tls::config_from_pem(&access.pem, access.verify)?;
        let base = server_name::apply(access, proxy.is_some(), &mut tls, verifier)?;
        let resolver = Resolver((base != access.server).then(|| access.host().into()));
        Ok((
            Self {
                tls,
                proxy,
                resolver,
                idle_timeout: MAX_IDLE,
            },
            base,
        ))
    }

    fn pools(self) -> Result<Arc<Pools>, Failure> {
        let first = self.client().map_err(|error| {
            Failure::invalid(format!("cannot set up HTTP: {}", error.without_url()))
                .with_hint("correct the cluster's settings in the kubeconfig")
        })?;
        Ok(Arc::new(Pools::new(first, move || self.client().ok())))
    }

    fn client(&self) -> reqwest::Result<Client> {
        let client = Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .dns_resolver(self.resolver.clone())
            .connector_layer(layer_fn(Limited))
            .user_agent(concat!("leasehold/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .pool_idle_timeout(self.idle_timeout)
            // A silent connection then costs one request, and not all that share it.
            .http1_only();
        match &self.proxy {
            Some(proxy) => client.proxy(Proxy::all(proxy.clone())?).build(),
            None => client.no_proxy().build(),
        }
    }
}

impl dns::Resolve for Resolver {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        let host = self.0.clone().unwrap_or_else(|| name.as_str().into());
        Box::pin(async move { Ok(Box::new(http::resolve(&host).await?.into_iter()) as _) })
    }
}
