//! The password file of libpq. It is read for each connection, and no line of it is logged.

use std::{env, path::Path};

use super::{
    Server,
    security::{default_file, path_in},
};
use crate::backend::common::{login::files, warnings};

/// The password for `server` in the file that `PGPASSFILE` names, or else in the default one.
pub(super) fn lookup(server: &Server) -> Option<String> {
    let default = match cfg!(windows) {
        true => default_file("pgpass.conf"),
        false => env::home_dir().map(|it| it.join(".pgpass")),
    };
    let mut paths = path_in("PGPASSFILE").into_iter().chain(default);
    paths.find_map(|path| {
        let text = read(&path, &server.files)?;
        text.lines().find_map(|line| password(line, server))
    })
}

fn read(path: &Path, files: &files::Retained) -> Option<String> {
    #[cfg(unix)]
    if let Ok(metadata) = path.metadata()
        && std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 != 0
    {
        if path.is_file() {
            let warning = format!("ignoring {path:?}, which others can access: chmod 600 it");
            warnings::advise(warning);
        }
        return None;
    }
    let bytes = files.read(path);
    if let Err(failure) = &bytes
        && path.exists()
    {
        warnings::log_once(failure.to_string());
    }
    Some(files::text(&bytes.ok()?))
}

/// The password in `host:port:database:user:password`, if the line is for `server`.
fn password(line: &str, server: &Server) -> Option<String> {
    let mut rest = line;
    let host = server.host.as_str();
    let alias = match server.is_socket() {
        true => "localhost",
        false => host.trim_matches(['[', ']']),
    };
    let database = server.database.as_ref().unwrap_or(&server.user);
    let (port, user) = (server.port.to_string(), &server.user);
    for wanted in [&[host, alias][..], &[&port], &[database], &[user]] {
        let (field, after) = unescaped(rest, true);
        if !rest.starts_with("*:") && !wanted.contains(&&*field) {
            return None;
        }
        rest = after?;
    }
    Some(unescaped(rest, false).0)
}

/// `text` without its backslashes. With `splits` only up to the first colon, and what follows that.
fn unescaped(text: &str, splits: bool) -> (String, Option<&str>) {
    let (mut field, mut chars) = (String::new(), text.chars());
    while let Some(char) = chars.next() {
        match char {
            ':' if splits => return (field, Some(chars.as_str())),
            '\\' => field.push(chars.next().unwrap_or('\\')),
            _ => field.push(char),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::postgres::Config;

    #[test]
    fn a_line_counts_if_all_four_fields_match() {
        for (url, line, expected) in [
            ("al@h:7/shop", "h:7:shop:al:pw", Some("pw")),
            ("al@h:7/shop", r"*:*:*:*:p\:w\\:x", Some(r"p:w\:x")),
            ("al@h:7/shop", "h:8:shop:al:pw", None),
            ("al@h:7/shop", "h:7:shop:bo:pw", None),
            ("al@h:7/shop", r"\*:7:shop:al:pw", None),
            ("al@h:7/shop", "#h:7:shop:al:pw", None),
            ("al@h:7/shop", "h:7:shop:al", None),
            ("al@[::1]:7/shop", r"\:\:1:7:shop:al:pw", Some("pw")),
            ("al@%2Frun:7/shop", "localhost:7:shop:al:pw", Some("pw")),
        ] {
            let config = Config::from_url(&format!("postgres://{url}")).unwrap();
            let found = password(line, &config.server(0));
            assert_eq!(found.as_deref(), expected, "{url} {line}");
        }
    }
}
