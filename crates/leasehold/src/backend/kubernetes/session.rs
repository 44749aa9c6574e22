//! A connection pool with the credentials of one moment.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use leasehold_core::Instant;
use reqwest::{Client, Method, Proxy, RequestBuilder, Url, dns, header::HOST, redirect::Policy};
use rustls::ClientConfig;

use super::{
    config::Config,
    credentials::{self, Access, Source},
    exec::{Credential, Plugin},
};
use crate::backend::{
    Failure,
    common::{fetcher::share_of, net, password, tls},
    register::http::{self, Pools},
};

/// The kubelet replaces a token at least two minutes before it expires.
const RELOAD_EVERY: Duration = Duration::from_secs(60);

/// The shortest time between scheduled reloads. A plugin may repeat a token until it has expired.
pub(super) const RELOAD_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Session {
    pub(super) access: Access,
    pub(super) reload_at: Instant,
    source: Source,
    pub(super) pools: Arc<Pools>,
}

/// Looks up a host, or always this one: the URL has the `tls-server-name` then.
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
        let token = password::current(config.password.as_ref(), config.connect_timeout).await?;
        if token.is_some() && access.server.scheme() == "https" {
            (access.token, access.pem.cert, access.pem.key) = (token, None, None);
        } else if let Some(plugin) = access.plugin.take() {
            let login = log_in(config, plugin, &access.server, last).await?;
            (access.token, access.pem.cert, access.pem.key) = (login.token, login.cert, login.key);
            let left = login.expiry.map(|it| time_until(it, config));
            let left = left.unwrap_or(RELOAD_EVERY * 60 * 24);
            lifetime = left.saturating_sub(RELOAD_PAUSE * 3).max(RELOAD_PAUSE);
        }
        let (pem, verify) = (access.pem.clone(), access.verify);
        let tls = read_files(config, move || tls::config_from_pem(&pem, verify)).await;
        let tls = tls.inspect_err(|_| config.plugins.reset())?;
        Ok(Self {
            pools: pools(access.clone(), tls)?,
            reload_at: config.clock.now().after(lifetime),
            access,
            source,
        })
    }

    /// An authenticated request for `path`, which may have a query.
    pub(super) fn request(&self, http: &Client, method: Method, path: &str) -> RequestBuilder {
        let server = &self.access.server;
        let mut base = server.clone();
        if let Some(name) = server_name(&self.access) {
            // `client` has checked the name.
            let _ = base.set_host(Some(name));
        }
        let url = format!("{}{path}", base.as_str().trim_end_matches('/'));
        let request = http.request(method, url);
        let request = request.header(HOST, server.authority());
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
    let call = fetcher.call(config.connect_timeout, plugin.run());
    call.wait(limit).await
}

fn time_until(expiry: SystemTime, config: &Config) -> Duration {
    let now = UNIX_EPOCH + Duration::from_micros(config.clock.wall_micros());
    expiry.duration_since(now).unwrap_or_default()
}

fn pools(access: Access, tls: ClientConfig) -> Result<Arc<Pools>, Failure> {
    let build = move || client(&access, tls.clone());
    Ok(Arc::new(Pools::new(build()?, move || build().ok())))
}

fn client(access: &Access, tls: ClientConfig) -> Result<Client, Failure> {
    let invalid = |problem: &str| {
        Failure::invalid(format!("{}: {problem}", access.origin))
            .with_hint("correct the cluster's settings in the kubeconfig")
    };
    let (host, alias) = (host(&access.server), server_name(access));
    let mut client = Client::builder()
        .tls_backend_preconfigured(tls)
        .dns_resolver(Resolver(alias.map(|_| host.into())))
        .user_agent(concat!("leasehold/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        // Load balancers commonly drop a connection after a minute.
        .pool_idle_timeout(Duration::from_secs(50))
        // A silent connection then costs one request, and not all that share it.
        .http1_only();
    if let Some(name) = alias {
        let mut url = access.server.clone();
        if url.set_host(Some(name)).is_err() || url.domain().is_none() || access.proxy.is_some() {
            return Err(invalid(
                "tls-server-name must be a DNS name, without a proxy-url",
            ));
        }
    }
    if let Some(proxy) = &access.proxy {
        let proxy = Proxy::all(proxy).ok().filter(|_| proxy.starts_with("http"));
        client = client.proxy(proxy.ok_or_else(|| invalid("proxy-url is not an HTTP(S) URL"))?);
    } else if alias.is_some() || is_loopback(host) {
        client = client.no_proxy();
    }
    client.build().map_err(|error| invalid(&error.to_string()))
}

fn host(server: &Url) -> &str {
    server.host_str().unwrap_or("").trim_matches(['[', ']'])
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

/// The name in the server's certificate, if it differs from the host.
fn server_name(access: &Access) -> Option<&str> {
    let name = access.server_name.as_deref();
    name.filter(|name| *name != host(&access.server))
}

impl dns::Resolve for Resolver {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        let host = self.0.clone().unwrap_or_else(|| name.as_str().into());
        Box::pin(async move { Ok(Box::new(http::resolve(&host).await?.into_iter()) as _) })
    }
}
