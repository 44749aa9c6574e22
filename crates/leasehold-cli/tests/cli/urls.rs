//! URLs, prefixes and passwords as env files and consoles deliver them.

use std::{fs, net::TcpListener};

use leasehold_testkit::servers::{redis::RedisServer, refusing_address};

use super::kit::{Store, finish};

#[test]
fn a_line_ending_selects_no_other_file() {
    let store = Store::new();
    assert_eq!(store.ask(["acquire", "j", "--ttl", "5 min"]).code(), 0);
    assert!(Store::at(&format!("{}\r", store.url())).is_held("j"));
    assert_eq!(Store::at("MEMORY:\r").ask(["list"]).code(), 2);
}

#[test]
fn an_empty_or_padded_prefix_is_refused_unless_it_is_explicit() {
    let store = Store::new();
    for (prefix, as_variable, as_option) in [
        ("", "is set and empty", ""),
        ("\"a\"", "quotes", "quotes"),
        ("a ", "white space", "white space"),
        ("a\r", "white space", "white space"),
        ("a b", "", ""),
    ] {
        let variable = finish(store.command(["list"]).env("LEASEHOLD_PREFIX", prefix));
        let option = store.ask(["list", "--prefix", prefix]);
        for (said, cause) in [(variable, as_variable), (option, as_option)] {
            assert_eq!(
                said.code(),
                if cause.is_empty() { 0 } else { 2 },
                "{said:?}"
            );
            assert!(said.stderr.contains(cause), "{said:?}");
        }
    }
}

#[cfg(feature = "system-tests")]
#[test]
fn no_setting_that_asks_for_tls_connects_without() {
    let server = leasehold_testkit::servers::PostgresServer::start();
    let url = server.url().split('?').next().unwrap().to_owned();
    for (options, variable, value, cause) in [
        ("", "PGSSLMODE", "prefer", ""),
        ("", "PGSSLMODE", "verify-full\r", "TLS"),
        ("", "PGSSLMODE", "verify", "PGSSLMODE"),
        ("", "PGCHANNELBINDING", "require", "TLS"),
        ("channel_binding=require", "PGSSLMODE", "", "TLS"),
        ("sslmode=require&ssl_mode=disable", "PGSSLMODE", "", "TLS"),
    ] {
        let store = Store::at(&format!("{url}?{options}"));
        let said = finish(store.command(["list"]).env(variable, value));
        assert_eq!(said.code() == 0, cause.is_empty(), "{options} {value}");
        assert!(said.stderr.contains(cause), "{said:?}");
    }
}

#[test]
fn an_unencoded_password_is_in_no_output() {
    // The user and the start of the password read as an address.
    let login = format!("{}/S3cr3t", refusing_address());
    for scheme in [
        "redis",
        "redis-sentinel",
        "redlock",
        "postgres",
        "mysql",
        "etcd",
        "zookeeper",
    ] {
        for rest in ["db", "db/shop"] {
            let store = Store::at(&format!("{scheme}://{login}@{rest}"));
            let said = store.ask(["-vv", "doctor", "--json", "--connect-timeout", "100ms"]);
            let said = format!("{said:?}");
            assert!(!said.contains("S3cr3t"), "{said}");
            assert!(
                said.contains("%2F") || said.contains("built without"),
                "{said}"
            );
        }
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Redis")]
fn a_password_file_may_come_from_any_editor() {
    let server = RedisServer::start();
    server.cli(&["CONFIG", "SET", "requirepass", "pw"]);
    let store = Store::at(&format!("{}?password=old", server.url()));
    let file = store.path().join("password");
    for (text, code, words) in [
        ("\u{feff}pw\r\n".as_bytes(), 0, ""),
        (b"\xff\xfep\0w\0\r\0\n\0", 0, ""),
        (b"\xfe\xff\0p\0w", 0, ""),
        (b"pw\r", 0, ""),
        (b"pw\n# caf\xe9", 0, ""),
        (b"caf\xe9", 2, "not UTF-8"),
        (b"pw \n", 2, "white space"),
        (&vec![b'x'; 70_000], 2, "64 KiB"),
    ] {
        fs::write(&file, text).unwrap();
        let said = finish(store.command(["list", "--password-file"]).arg(&file));
        assert!(
            said.code() == code && said.stderr.contains(words),
            "{said:?}"
        );
    }
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs Redis")]
fn white_space_around_a_commands_password_is_named_as_the_cause() {
    let server = RedisServer::start();
    server.cli(&["CONFIG", "SET", "requirepass", "pw"]);
    let store = Store::at(&server.url());
    for (command, is_named) in [("echo 'pw '", true), ("echo other", false)] {
        let said = store.ask(["list", "--password-command", command]);
        assert_eq!(said.code(), 2, "{said:?}");
        assert_eq!(said.stderr.contains("white space"), is_named, "{said:?}");
    }
}

#[test]
fn the_wait_bounds_the_first_connection() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let store = Store::at(&format!("redis://{}", silent.local_addr().unwrap()));
    let said = store.ask([
        "run",
        "j",
        "--wait",
        "1s",
        "--connect-timeout",
        "1h",
        "--",
        "true",
    ]);
    assert_eq!(said.code(), 122, "{said:?}");
}
