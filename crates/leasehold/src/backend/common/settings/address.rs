//! Splitting a URL, and finding the passwords in it even if they are not percent-encoded.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Options that are surely no piece of a password: they may follow one, or contain an `@`.
const PLAIN: &str = "application_name ca cacert cert channel_binding client_name db dbname host \
    key options password prefix replicas resp schema sentinel_password sentinel_user socket ssl-ca \
    ssl-cert ssl-key ssl-mode ssl_ca_certs ssl_certfile ssl_keyfile \
    sslcert sslkey sslmode sslrootcert user username";

/// The longest URL, in bytes.
pub(crate) const LONGEST: usize = 256 << 10;

/// `url` without its passwords, for messages and logs. Where a password is not percent-encoded,
/// everything that could be part of it is hidden.
#[must_use]
pub fn without_password(url: &str) -> String {
    if url.len() > LONGEST {
        return "***".into();
    }
    let parts = Parts::of(url);
    if parts.scheme == "file" {
        return trimmed(url).into();
    }
    let is_redis = parts.scheme.starts_with("redis") || parts.scheme.starts_with("valkey");
    let rest = match (parts.rest.split_once(':'), parts.rest.rsplit_once('@')) {
        (Some((user, _)), Some((hidden, after))) if parts.is_ambiguous() => {
            // The last `@` may itself be in the value of a password option.
            let after = if hidden.to_ascii_lowercase().contains("password=") {
                ""
            } else {
                after
            };
            format!("{user}:***@{after}")
        }
        _ => parts.map_nodes(
            |node| match (node.credentials(), node.text.split_once(':')) {
                ((user, Some(password)), _) if !password.is_empty() => node.with(user, "***"),
                // Cut off before the `@`, as by a `#` in an env file.
                (_, Some((user, _))) if !node.has_valid_hosts() => format!("{user}:***"),
                // For `redis-cli` a login without a colon is the password.
                ((user, None), _) if is_redis && !user.is_empty() => {
                    format!("***@{}{}", node.hosts, node.path)
                }
                _ => node.text.into(),
            },
        ),
    };
    let (address, query) = rest.split_once('?').unwrap_or((&rest, ""));
    let mut shown = format!("{}{address}", parts.head.to_ascii_lowercase());
    // A connection string of libpq or .NET in place of a URL.
    if let Some(at) = shown.to_ascii_lowercase().find("password=") {
        return format!("{}password=***", &shown[..at]);
    }
    if let (Some((key, _)), "") = (shown.split_once('='), parts.head) {
        return format!("{key}=***");
    }
    let (mut separator, mut follows_secret) = ('?', false);
    for (key, value) in options(query) {
        if !follows_secret || is_in(PLAIN, key) {
            follows_secret |= is_secret(key, value);
            let value = if is_secret(key, value) { "***" } else { value };
            shown.push_str(&format!("{separator}{key}={value}"));
            separator = '&';
        }
    }
    shown
}

/// The store that `url` names: its scheme in lower case, without variants such as `-cluster`.
#[must_use]
pub fn store_of(url: &str) -> String {
    Parts::of(url).store().into()
}

/// `url` with this password in place of any other; `None` if its store takes none.
pub(crate) fn with_password(url: &str, password: &str) -> Option<String> {
    let parts = Some(Parts::of(url)).filter(|it| !it.head.is_empty() && it.scheme != "file")?;
    if parts.scheme == "kubernetes" {
        return Some(url.into());
    }
    let password = utf8_percent_encode(password, NON_ALPHANUMERIC).to_string();
    let rest = parts.map_nodes(|node| node.with(node.credentials().0, &password));
    Some(format!("{}{rest}", parts.head))
}

/// `url` without what env files leave around a value: white space, a BOM, a pair of quotes.
pub(crate) fn trimmed(url: &str) -> &str {
    let url = url.trim_start_matches('\u{feff}').trim();
    let inside = |quote| url.strip_circumfix(quote, quote);
    inside('"').or(inside('\'')).map_or(url, str::trim)
}

/// The parts of a URL, still percent-encoded. Any string can be split.
#[derive(Clone)]
pub(crate) struct Parts<'a> {
    /// The whole URL, [`trimmed`].
    pub(crate) url: &'a str,
    /// In lower case, without `jdbc:` or a driver such as `+psycopg2`. Empty if there is none.
    pub(crate) scheme: String,
    /// The scheme as written with its `://`, or nothing.
    pub(crate) head: &'a str,
    rest: &'a str,
    /// One, except for Redlock.
    pub(crate) nodes: Vec<Node<'a>>,
    pub(crate) query: &'a str,
}

/// `[login@]hosts[/path]`
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    pub(crate) text: &'a str,
    login: &'a str,
    pub(crate) hosts: &'a str,
    /// With its leading slash.
    pub(crate) path: &'a str,
}

impl<'a> Parts<'a> {
    pub(crate) fn of(url: &'a str) -> Self {
        let url = trimmed(url);
        let fits = |c: char| c.is_ascii_alphanumeric() || "+-._".contains(c);
        let plain = without_jdbc(url).unwrap_or(url);
        let split = plain.split_once(':').filter(|it| it.0.chars().all(fits));
        let (scheme, rest) = split.unwrap_or_default();
        let rest = rest.strip_prefix("//").unwrap_or(url);
        let mut scheme = scheme.to_ascii_lowercase();
        if let Some((store, _)) = scheme.split_once('+')
            && is_in("postgres postgresql mysql mariadb", store)
        {
            scheme = store.into();
        }
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        let nodes = address.split(|c| c == ',' && scheme.starts_with("redlock"));
        Self {
            nodes: nodes.map(Node::of).collect(),
            head: &url[..url.len() - rest.len()],
            url,
            scheme,
            rest,
            query,
        }
    }

    /// As [`store_of`].
    pub(crate) fn store(&self) -> &str {
        self.scheme.split(['+', '-']).next().unwrap_or_default()
    }

    /// Whether its options are those of a JDBC driver.
    #[allow(dead_code)] // without the SQL stores
    pub(crate) fn is_jdbc(&self) -> bool {
        without_jdbc(self.head).is_some()
    }

    /// Whether a password may contain an unencoded delimiter, so that any part may be a piece of
    /// it: a `:` comes before an `@` that does not end a login.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let first = self.nodes[0];
        let lacks_password = |it: &Node<'_>| it.text.contains('@') && !it.login.contains(':');
        let is_cut = |it: &Node<'_>| {
            let is_number = it.path.chars().skip(1).all(|c| c.is_ascii_digit());
            let is_whole = is_number && !it.hosts.is_empty() && it.has_valid_hosts();
            !is_whole || lacks_password(it) && !lacks_password(&first)
        };
        let is_stray = |(key, value): (&str, &str)| {
            key.contains('@') || value.contains('@') && !is_in(PLAIN, key)
        };
        let has_later_login = self.nodes[1..].iter().any(|it| it.text.contains('@'));
        let has_colon = |it: &Node<'_>| it.login.contains(':') || it.hosts.contains(':');
        self.nodes.iter().any(has_colon)
            && (first.path.contains('@')
                || options(self.query).any(is_stray)
                || has_later_login && self.nodes.iter().any(is_cut))
    }

    /// All after the scheme, with each node changed.
    fn map_nodes(&self, change: impl Fn(&Node<'_>) -> String) -> String {
        let nodes: Vec<String> = self.nodes.iter().map(change).collect();
        nodes.join(",") + self.rest.find('?').map_or("", |at| &self.rest[at..])
    }
}

impl<'a> Node<'a> {
    fn of(text: &'a str) -> Self {
        let text = text.trim_start();
        let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        Self {
            text,
            login,
            hosts,
            path,
        }
    }

    /// The user and the password.
    pub(crate) fn credentials(&self) -> (&'a str, Option<&'a str>) {
        let split = self.login.split_once(':');
        split.map_or((self.login, None), |(user, secret)| (user, Some(secret)))
    }

    fn has_valid_hosts(&self) -> bool {
        entries(self.hosts).all(|entry| host_and_port(entry).is_some())
    }

    fn with(&self, user: &str, password: &str) -> String {
        format!("{user}:{password}@{}{}", self.hosts, self.path)
    }
}

/// What follows `jdbc:`, if that is the URL of a store.
fn without_jdbc(url: &str) -> Option<&str> {
    let (jdbc, rest) = url.split_once(':')?;
    let driver = rest.split_once("://")?.0.to_ascii_lowercase();
    (jdbc.eq_ignore_ascii_case("jdbc") && is_in("postgresql mysql mariadb", &driver))
        .then_some(rest)
}

/// The entries of a host list that are not empty; one empty entry if there are none.
pub(crate) fn entries(list: &str) -> impl Iterator<Item = &str> {
    let mut entries = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    std::iter::once(entries.next().unwrap_or("")).chain(entries)
}

/// Splits `host[:port]`. An IPv6 address keeps its brackets.
pub(crate) fn host_and_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = text.split_at(match text.starts_with('[') {
        true => text.find(']')? + 1,
        false => text.find(':').unwrap_or(text.len()),
    });
    if matches!(port, "" | ":") {
        return Some((host, None));
    }
    let port = port.strip_prefix(':')?.parse().ok()?;
    (port != 0).then_some((host, Some(port)))
}

/// The names and values in a query.
pub(crate) fn options(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let options = query.split('&').filter(|option| !option.is_empty());
    options.map(|option| option.split_once('=').unwrap_or((option, "")))
}

/// Whether this option is a credential, or a URL that contains one.
pub(crate) fn is_secret(key: &str, value: &str) -> bool {
    let words = ["pass", "pwd", "secret", "token", "key"];
    let key = key.to_ascii_lowercase();
    // In a bucket's URL a bare `key` would be the secret itself.
    let is_key_file = key == "key" && (value.ends_with(".key") || value.ends_with(".pem"));
    let is_path = is_key_file || is_in("sslkey ssl-key ssl_key ssl_keyfile", &key);
    words.iter().any(|word| key.contains(word)) && !is_path
        || key == "sig"
        || value.contains("BEGIN")
        || value.contains("password=")
        || (value.contains('@') || value.contains("%40")) && !is_in(PLAIN, &key)
}

/// Whether `word` is in the space-separated `list`.
pub(crate) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_shown_without_their_passwords() {
        for (url, shown) in [
            ("redis://h:1", "redis://h:1"),
            ("postgres://u@h", "postgres://u@h"),
            ("redis://p@h", "redis://***@h"),
            ("Server=h;Pwd=p", "Server=***"),
            (
                "jdbc:mariadb://h:1/d?Password=p@tail",
                "jdbc:mariadb://h:***@",
            ),
            ("mysql://h?prefix=x?password=p", "mysql://h?prefix=***"),
            ("redis://u:p@h:1/2", "redis://u:***@h:1/2"),
            ("redis://:p@h:1/2", "redis://:***@h:1/2"),
            ("redis://u:p@q@h/x@y", "redis://u:***@y"),
            (
                "redlock://:p@a:1,b/2,u:q@c/3?db=1",
                "redlock://:***@a:1,b/2,u:***@c/3?db=1",
            ),
            (
                "redis-sentinel://:p@a,b/main?sentinel_password=q&db=1",
                "redis-sentinel://:***@a,b/main?sentinel_password=***&db=1",
            ),
            (
                "postgres://h?sslkey=-----BEGIN%20X",
                "postgres://h?sslkey=***",
            ),
            ("file:/a:b@c", "file:/a:b@c"),
            (
                "jdbc:mysql://h:1/d?user=u&password=p",
                "jdbc:mysql://h:1/d?user=u&password=***",
            ),
        ] {
            assert_eq!(without_password(url), shown);
        }
    }

    #[test]
    fn the_store_is_the_scheme_without_its_variant() {
        for (url, store) in [
            ("file:", "file"),
            ("\u{feff}'Redlock://a,b'\r", "redlock"),
            ("rediss-cluster://h", "rediss"),
            ("postgresql+psycopg2://h", "postgresql"),
            ("jdbc:mysql://h", "mysql"),
            ("/locks.db", ""),
        ] {
            assert_eq!(store_of(url), store);
        }
    }

    #[test]
    fn a_password_of_any_characters_is_put_in() {
        for (url, whole) in [
            ("redis://h:1/2", "redis://:p%40%2F@h:1/2"),
            ("redis://u@h", "redis://u:p%40%2F@h"),
            ("redis://u:old@h", "redis://u:p%40%2F@h"),
            (
                "redlock://a:1,u@b,v:old@c/2?db=1",
                "redlock://:p%40%2F@a:1,u:p%40%2F@b,v:p%40%2F@c/2?db=1",
            ),
        ] {
            assert_eq!(with_password(url, "p@/").expect("takes one"), whole);
        }
        assert!(with_password("file:/a", "p").is_none());
    }
}
