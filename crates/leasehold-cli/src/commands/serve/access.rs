//! Who may see the locks, and who may end a lease.

use std::net::IpAddr;

use axum::http::{
    HeaderMap,
    header::{AUTHORIZATION, HOST},
    uri::Authority,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use percent_encoding::percent_decode;
use subtle::ConstantTimeEq;

/// Carries the secret, plain or percent-encoded, when a proxy uses `Authorization` itself.
const SECRET: &str = "x-leasehold-secret";

/// What a request has to show.
#[derive(Debug)]
pub(super) struct Access {
    /// Without one, the server listens only on loopback.
    secret: Option<String>,
}

impl Access {
    pub(super) const fn new(secret: Option<String>) -> Self {
        Self { secret }
    }

    /// Whether this request may see the locks. A secret is always required, because a proxy makes
    /// every request look local. Without one, the host's name keeps out DNS rebinding.
    pub(super) fn may_see(&self, headers: &HeaderMap) -> bool {
        if self.has_secret() {
            return self.knows(headers, true);
        }
        let host = (headers.get(HOST)).and_then(|it| Authority::try_from(it.as_bytes()).ok());
        let name = host.as_ref().map_or("", Authority::host);
        let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
        name == "localhost" || address.is_ok_and(|it| it.is_loopback())
    }

    /// Whether this request may end a lease. A browser adds a password that it remembers to every
    /// request, also to those of other pages, and so it does not count here.
    pub(super) fn may_end(&self, headers: &HeaderMap) -> bool {
        self.knows(headers, false)
    }

    pub(super) const fn has_secret(&self) -> bool {
        self.secret.is_some()
    }

    /// Why a refused request's secret is wrong, unless it has sent none.
    pub(super) fn mistake(&self, headers: &HeaderMap, as_password: bool) -> Option<&'static str> {
        let secret = self.secret.as_ref()?.trim().as_bytes();
        let shown = Self::shown(headers, as_password);
        let is_close = |text: &Vec<u8>| {
            let text = String::from_utf8_lossy(text);
            bool::from(text.trim().as_bytes().ct_eq(secret))
        };
        if shown.iter().any(is_close) {
            return Some(
                "the secret differs from --secret-file in white space at its start or end",
            );
        }
        (!shown.is_empty()).then_some("the secret is wrong")
    }

    fn knows(&self, headers: &HeaderMap, as_password: bool) -> bool {
        let Some(secret) = &self.secret else {
            return false;
        };
        let shown = Self::shown(headers, as_password);
        shown.iter().any(|it| it.ct_eq(secret.as_bytes()).into())
    }

    /// Everything in `headers` that may be meant as the secret.
    fn shown(headers: &HeaderMap, as_password: bool) -> Vec<Vec<u8>> {
        let header = |name: &str| headers.get(name).map(|value| value.as_bytes());
        let scheme = |name: &[u8]| header(AUTHORIZATION.as_str())?.strip_prefix(name);
        let basic = scheme(b"Basic ").filter(|_| as_password);
        let basic = basic.and_then(|it| BASE64_STANDARD.decode(it).ok());
        // The user name does not matter.
        let password = basic
            .as_ref()
            .and_then(|it| it.splitn(2, |&byte| byte == b':').nth(1));
        let unescaped: Option<Vec<u8>> = header(SECRET).map(|it| percent_decode(it).collect());
        let shown = [
            scheme(b"Bearer "),
            password,
            header(SECRET),
            unescaped.as_deref(),
        ];
        shown.into_iter().flatten().map(Vec::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &str, authorization: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().expect("a host"));
        if !authorization.is_empty() {
            let shown = authorization.parse().expect("a header");
            headers.insert(AUTHORIZATION, shown);
        }
        headers
    }

    #[test]
    fn a_page_of_another_name_sees_nothing_without_the_secret() {
        let open = Access::new(None);
        assert!(open.may_see(&headers("127.0.0.1:7420", "")));
        assert!(open.may_see(&headers("[::1]:7420", "")));
        assert!(open.may_see(&headers("localhost", "")));
        assert!(!open.may_see(&headers("evil.example:7420", "")));
        let guarded = Access::new(Some("a:b".into()));
        assert!(!guarded.may_see(&headers("127.0.0.1:7420", "")));
        assert!(!guarded.may_see(&headers("locks.internal", "Bearer a:c")));
        assert!(guarded.may_see(&headers("locks.internal", "Bearer a:b")));
        // me:a:b
        assert!(guarded.may_see(&headers("locks.internal", "Basic bWU6YTpi")));
    }

    #[test]
    fn a_lease_is_ended_only_by_who_gives_the_secret_for_it() {
        let headers = |shown| headers("127.0.0.1", shown);
        let open = Access::new(None);
        assert!(!open.may_end(&headers("Bearer ")));
        let guarded = Access::new(Some("a:b".into()));
        assert!(!guarded.may_end(&headers("")));
        assert!(!guarded.may_end(&headers("Basic bWU6YTpi")));
        assert!(guarded.may_end(&headers("Bearer a:b")));
    }
}
