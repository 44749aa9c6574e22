//! Chooses the HTTP proxy by kubectl's rules, which differ from those of the HTTP client.

use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;

use super::credentials::Access;
use crate::backend::Failure;

/// The cluster's `proxy-url`, or else the proxy that the variables name for its server.
pub(super) fn select(access: &Access) -> Result<Option<Url>, Failure> {
    let name = format!("{}_PROXY", access.server.scheme().to_uppercase());
    let port = access.server.port_or_known_default().unwrap_or(0);
    let is_exempt = is_exempt(
        access.host(),
        port,
        &variable("NO_PROXY").unwrap_or_default(),
    );
    let (source, text) = match (&access.proxy, variable(&name).filter(|_| !is_exempt)) {
        (Some(text), _) => (format!("the proxy-url of {}", access.origin), text.clone()),
        (None, Some(text)) if text.contains("://") => (name, text),
        (None, Some(text)) => (name, format!("http://{text}")),
        (None, None) => return Ok(None),
    };
    match Url::parse(&text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
        _ => Err(Failure::invalid(format!("{source} is not an HTTP(S) URL"))
            .with_hint("write http://HOST:PORT; SOCKS proxies are not supported")),
    }
}

fn variable(name: &str) -> Option<String> {
    let set = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
    set(name).or_else(|| set(&name.to_lowercase()))
}

fn is_exempt(host: &str, port: u16, no_proxy: &str) -> bool {
    let address = host.parse::<IpAddr>().ok();
    let matches = |entry: &str| {
        if let Ok(network) = entry.parse::<IpNet>() {
            return address.is_some_and(|it| network.contains(&it));
        }
        let pattern = entry.trim_suffix(&format!(":{port}"));
        if address.is_some() {
            return [entry, pattern.trim_matches(['[', ']'])]
                .iter()
                .any(|it| it.parse().ok() == address);
        }
        match pattern.strip_prefix("*.").or(pattern.strip_prefix('.')) {
            Some(domain) => host.ends_with(&format!(".{domain}")),
            None => format!(".{host}").ends_with(&format!(".{pattern}")),
        }
    };
    let no_proxy = no_proxy.to_lowercase();
    let mut entries = no_proxy
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty());
    host == "localhost"
        || address.is_some_and(|it| it.is_loopback())
        || entries.any(|it| it == "*" || matches(it))
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_proxy_matches_domains_addresses_and_ports() {
        for (host, exempting, others) in [
            (
                "api.test",
                "API.test,test, .test,*.test,test:443",
                ",.api.test,pi.test,test:80",
            ),
            (
                "fd00::1",
                "*,fd00:0::1,[fd00::1]:443,fd00::/8",
                "[fd00::1]:80,0.0.0.0/0",
            ),
        ] {
            for entry in exempting.split(',') {
                assert!(super::is_exempt(host, 443, entry), "{entry}");
            }
            assert!(!super::is_exempt(host, 443, others), "{others}");
        }
    }
}
