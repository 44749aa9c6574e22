//! The URL parser of all stores. A store takes its options by name, and the rest is refused.
//!
//! Errors name the part that is wrong and never repeat a value.

use std::{fmt, time::Duration};

use percent_encoding::percent_decode_str;

use super::{
    address::{self, Parts, entries, host_and_port, is_in, is_secret},
    duration::{parse_duration, parse_seconds},
    prefix,
};
use crate::backend::{Cause, Failure, common::login::password::Password};

/// A URL that is being read. Lists of names are separated by spaces.
#[derive(Clone)]
pub(crate) struct Url<'a> {
    pub(crate) parts: Parts<'a>,
    /// Those not taken yet, still percent-encoded.
    pub(crate) options: Vec<(&'a str, &'a str)>,
    /// The options that the store has asked for.
    pub(crate) known: Vec<&'static str>,
}

impl<'a> Url<'a> {
    pub(crate) fn new(parts: Parts<'a>) -> Self {
        Self {
            options: address::options(parts.query).collect(),
            known: Vec::new(),
            parts,
        }
    }

    /// What `build` makes of `text`, which must have one of `schemes`.
    pub(crate) fn read<T>(
        text: &'a str,
        schemes: &str,
        build: impl FnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let parts = split(text)?;
        if parts.head.is_empty() || !is_in(schemes, &parts.scheme) {
            let hint = format!("start it with {}://", schemes.replace(' ', "://, "));
            return Err(Failure::invalid("the URL has no scheme of this store").with_hint(hint));
        }
        // A name may contain an `@`, as in `shop@primary`, but no address follows it then.
        let is_ambiguous = parts.is_ambiguous();
        let after = parts.nodes[0].path.split_once('@').unwrap_or_default().1;
        let is_address = after.contains([':', '/', ',']) && !parts.scheme.contains("unix");
        if text.contains('#') || is_ambiguous && (is_address || parts.nodes.len() > 1) {
            return Err(unencoded());
        }
        let mut url = Self::new(parts);
        let built = build(&mut url).and_then(|built| match url.options.first() {
            Some((key, _)) => Err(url.unsupported(key)),
            None => Ok(built),
        });
        built.map_err(|failure| if is_ambiguous { unencoded() } else { failure })
    }

    /// The user and the password: from before the `@`, or else from options.
    pub(crate) fn login(&mut self) -> Result<(Option<String>, Option<String>), Failure> {
        let (user, password) = self.parts.nodes[0].credentials();
        let user = Some(decoded(user)?).filter(|user| !user.is_empty());
        let password = password.map(decoded).transpose()?;
        let user = user.or(self.take("user username")?);
        Ok((user, password.or(self.take("password")?)))
    }

    /// At least one host, each with its own port or else `port`.
    pub(crate) fn hosts(&self, port: u16) -> Result<Vec<(&'a str, u16)>, Failure> {
        let is_odd = |c: char| c.is_control() || c.is_whitespace() || "%${}<>;\"()=".contains(c);
        let is_socket =
            |&(key, path): &(_, &str)| is_in("socket unix_socket", key) && !path.is_empty();
        // A socket needs no host, and `jdbc:mysql:///shop` is how the drivers spell this machine.
        let is_local = self.options.iter().any(is_socket)
            || self.parts.is_jdbc() && self.parts.nodes[0].hosts.is_empty();
        let host = |entry| match host_and_port(entry) {
            Some(("", own)) if is_local => Ok(("localhost", own.unwrap_or(port))),
            Some(("", _)) => Err(empty_host()),
            Some((host, own)) if !host.contains(is_odd) => Ok((host, own.unwrap_or(port))),
            _ => Err(invalid_host()),
        };
        entries(self.parts.nodes[0].hosts).map(host).collect()
    }

    /// The same as `host:port`.
    pub(crate) fn addresses(&self, port: u16) -> Result<Vec<String>, Failure> {
        let hosts = self.hosts(port)?.into_iter();
        Ok(hosts.map(|(host, port)| format!("{host}:{port}")).collect())
    }

    /// The path without its leading slash, still percent-encoded.
    pub(crate) fn path(&self) -> &'a str {
        self.parts.nodes[0].path.get(1..).unwrap_or("")
    }

    /// Takes all values of an option, still percent-encoded. The first of `names` is its own, the
    /// others are aliases.
    pub(crate) fn take_all(&mut self, names: &'static str) -> Vec<&'a str> {
        self.known.extend(names.split(' ').next());
        let taken = self.options.extract_if(.., |(key, _)| is_in(names, key));
        taken.map(|(_, value)| value).collect()
    }

    /// Takes an option. Its last value counts.
    pub(crate) fn take(&mut self, names: &'static str) -> Result<Option<String>, Failure> {
        self.take_all(names).pop().map(decoded).transpose()
    }

    /// Takes an option that `parse` must accept.
    pub(crate) fn parsed<T>(
        &mut self,
        names: &'static str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let Some(value) = self.take(names)? else {
            return Ok(None);
        };
        let name = names.replace(' ', " or ");
        let invalid = Failure::invalid(format!("invalid value for the URL option {name}"));
        let invalid = || invalid.with_hint(format!("expected {expected}"));
        parse(&value).map(Some).ok_or_else(invalid)
    }

    /// Takes an option that is one of `choices`, each with its aliases, in any case.
    pub(crate) fn choice<T: Copy>(
        &mut self,
        names: &'static str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Failure> {
        let words: Vec<_> = choices
            .iter()
            .flat_map(|it| it.0.split(' ').next())
            .collect();
        self.parsed(names, &words.join(" or "), |value| {
            let value = value.to_ascii_lowercase();
            Some(choices.iter().find(|it| is_in(it.0, &value))?.1)
        })
    }

    /// Takes a duration from `least` milliseconds to a day.
    pub(crate) fn span(
        &mut self,
        name: &'static str,
        least: u128,
    ) -> Result<Option<Duration>, Failure> {
        let fits = |span: &Duration| (least..=86_400_000).contains(&span.as_millis());
        let expected = format!("a duration from {least}ms to 24h, such as 30s");
        self.parsed(name, &expected, |it| parse_duration(it).ok().filter(fits))
    }

    /// Takes `prefix`. White space and quotes around it count as intended if they are encoded.
    pub(crate) fn prefix(&mut self) -> Result<Option<String>, Failure> {
        let given = self.take_all("prefix").pop();
        let read = |it| prefix::check("the URL option prefix", it).and_then(|()| decoded(it));
        given.map(read).transpose()
    }

    /// Takes `idle_timeout`, where a bare number is seconds.
    pub(crate) fn idle_timeout(&mut self) -> Result<Option<Duration>, Failure> {
        let fits = |span: &Duration| (1000..=86_400_000).contains(&span.as_millis());
        let expected = "seconds or a duration, from 1s to 24h";
        self.parsed("idle_timeout", expected, |it| {
            parse_seconds(it).ok().filter(fits)
        })
    }

    /// Takes `grace`, the length of the grace period.
    pub(crate) fn grace(&mut self) -> Result<Option<Duration>, Failure> {
        let fits = |span: &Duration| *span <= Duration::from_secs(60);
        self.parsed("grace", "a duration of up to a minute, or 0", |it| {
            parse_seconds(it).ok().filter(fits)
        })
    }

    /// Takes `connect_timeout`. As in libpq, a bare number is seconds and zero sets nothing.
    pub(crate) fn connect_timeout(&mut self) -> Result<Option<Duration>, Failure> {
        let parse = |it: &str| {
            parse_duration(it)
                .or(parse_duration(&format!("{it}s")))
                .ok()
        };
        let limit = self.parsed("connect_timeout socket_connect_timeout", "seconds", parse)?;
        Ok(limit.filter(|limit| !limit.is_zero()))
    }

    /// Drops options that are meant for other clients. Each is `name`, or `name=value` if only
    /// that value is harmless.
    pub(crate) fn ignore(&mut self, list: &str) {
        let is_listed = |&mut (key, value): &mut (&str, &str)| {
            is_in(list, key) || is_in(list, &format!("{key}={}", value.to_ascii_lowercase()))
        };
        for (key, _) in self.options.extract_if(.., is_listed) {
            tracing::debug!("ignoring the URL option {key}");
        }
    }

    fn unsupported(&self, key: &str) -> Failure {
        let mut before = address::options(self.parts.query).take_while(|it| it.0 != key);
        let name = match before.any(|(key, value)| is_secret(key, value)) {
            true => "after the password (in a password, write & as %26)".into(),
            false => format!("{:?}", key.chars().take(60).collect::<String>()),
        };
        let is_key_prefix = is_in("keyprefix key_prefix key-prefix", &key.to_ascii_lowercase());
        let hint = match is_key_prefix && self.known.contains(&"prefix") {
            true => "use prefix=, which replaces the default prefix: prefix plus name must equal \
                     the old lock's full key, as prefix=app:lock: and report do for app:lock:report"
                .into(),
            false => format!("remove it; supported options: {}", self.known.join(", ")),
        };
        Failure::invalid(format!("unsupported URL option {name}")).with_hint(hint)
    }
}

/// The parts of a URL that is not oversized.
pub(crate) fn split(url: &str) -> Result<Parts<'_>, Failure> {
    check_length(url).map(|()| Parts::of(url))
}

/// Refuses an oversized URL, before anything else looks at it.
pub(crate) fn check_length(url: &str) -> Result<(), Failure> {
    if url.len() <= address::LONGEST {
        return Ok(());
    }
    Err(Failure::invalid("the URL exceeds 256 KiB")
        .with_hint("check where it comes from; name certificates and passwords by their files"))
}

pub(crate) fn decoded(text: &str) -> Result<String, Failure> {
    let text = percent_decode_str(text).decode_utf8().map(Into::into);
    text.map_err(|_| Failure::invalid("the URL is not UTF-8").with_hint("write % as %25"))
}

/// [`decoded`] for a value in which `+` is a space, as in an HTML form.
pub(crate) fn form_decoded(text: &str) -> Result<String, Failure> {
    decoded(&text.replace('+', " "))
}

/// Writes the address of a store. What precedes an `@` in it may be a piece of a password.
pub(crate) fn show(f: &mut fmt::Formatter<'_>, scheme: &str, address: &str) -> fmt::Result {
    match address.rsplit_once('@') {
        Some((_, after)) => write!(f, "{scheme}://***@{after}"),
        None => write!(f, "{scheme}://{address}"),
    }
}

/// The URL does not have the `form` of its store.
pub(crate) fn malformed(what: &str, form: &str) -> Failure {
    Failure::invalid(format!("the URL {what}")).with_hint(format!("write {form}"))
}

/// Refuses a user without a password: a client library would log in as the default user.
pub(crate) fn check_login(
    user: Option<&String>,
    password: Option<&Password>,
) -> Result<(), Failure> {
    match (user, password) {
        (Some(_), None) => Err(Failure::invalid("a user is given without a password")
            .with_hint("write USER:PASSWORD@HOST, or :PASSWORD@HOST for the default user")
            .with_cause(Cause::MissingPassword)),
        _ => Ok(()),
    }
}

/// An unset variable leaves a host empty. If that meant this machine, hosts would share no locks.
pub(crate) fn empty_host() -> Failure {
    Failure::invalid("the URL has no host")
        .with_hint("check for an unset variable; for a server on this machine, write localhost")
}

pub(crate) fn invalid_host() -> Failure {
    let form = "HOST:PORT or [IPV6]:PORT, with a port from 1 to 65535";
    malformed("has an invalid host or port", form)
}

pub(crate) fn unencoded() -> Failure {
    let form = "/ as %2F, ? as %3F, # as %23, @ as %40 and , as %2C in passwords, names and values";
    malformed("has a special character that is not percent-encoded", form)
}
