//! One table of spellings for every scheme. URLs are only parsed: nothing is dialed.

use leasehold::{
    ErrorKind,
    backend::{self, Failure, without_password},
};
use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};

/// Schemes, and what follows the hosts.
const SERVERS: [(&str, &str); 7] = [
    ("redis rediss valkey valkeys redlock redlocks", "/2"),
    (
        "redis-sentinel rediss-sentinel valkey-sentinel valkeys-sentinel",
        "/main",
    ),
    (
        "redis-cluster rediss-cluster valkey-cluster valkeys-cluster",
        "",
    ),
    ("postgres postgresql postgresql+psycopg2", "/shop"),
    ("mysql mariadb mysql+pymysql", "/shop"),
    ("etcd etcds", ""),
    ("zookeeper", "/app"),
];

const OTHERS: [&str; 9] = [
    "kubernetes://shop",
    "s3://b/x",
    "gs://b/x",
    "az://c/x?account_name=a",
    "redis+unix:///r.sock",
    "valkey+unix:///r.sock",
    "redis+socket:///r.sock",
    "unix:///r.sock",
    "file:/a/b.db",
];

fn servers(authority: &str) -> Vec<String> {
    let each = |(schemes, path): (&'static str, &'static str)| {
        schemes
            .split(' ')
            .map(move |it| format!("{it}://{authority}{path}"))
    };
    SERVERS.into_iter().flat_map(each).collect()
}

fn all() -> impl Iterator<Item = String> {
    servers("u:p@h:7").into_iter().chain(OTHERS.map(Into::into))
}

/// The configuration that `url` describes, as it is printed.
fn parse(url: &str) -> Result<String, Failure> {
    let scheme = url
        .trim_start_matches(|c: char| !c.is_ascii_alphabetic())
        .to_lowercase();
    Ok(match scheme.get(..4).unwrap_or("") {
        "s3:/" | "s3:b" | "gs:/" | "az:/" => {
            format!("{:?}", backend::bucket::Config::from_url(url)?)
        }
        "etcd" => format!("{:?}", backend::etcd::Config::from_url(url)?),
        "file" => format!("{:?}", backend::file::Config::from_url(url)?),
        "kube" => format!("{:?}", backend::kubernetes::Config::from_url(url)?),
        "mysq" | "mari" => format!("{:?}", backend::mysql::Config::from_url(url)?),
        "post" => format!("{:?}", backend::postgres::Config::from_url(url)?),
        "zook" => format!("{:?}", backend::zookeeper::Config::from_url(url)?),
        "redl" => {
            let nodes = backend::redlock::Config::from_url(url)?.nodes;
            nodes.iter().map(|it| parse(it)).collect::<Result<_, _>>()?
        }
        _ => format!("{:?}", backend::redis::Config::from_url(url)?),
    })
}

fn accepted(url: &str) -> String {
    parse(url).unwrap_or_else(|failure| panic!("{url:?}: {failure}"))
}

/// All that could be shown of `url`.
fn output(url: &str) -> String {
    let said = parse(url).unwrap_or_else(|it| format!("{it} {:?}", it.hint()));
    format!("{said} {}", without_password(url))
}

fn assert_refused(url: &str, cause: &str) {
    let failure = parse(url).expect_err(url);
    let said = format!("{failure} {:?}", failure.hint());
    assert_eq!(failure.kind(), ErrorKind::Invalid, "{url}");
    assert!(
        said.contains(cause) && !said.contains("hidden"),
        "{url}: {said}"
    );
}

fn with(url: &str, option: &str) -> String {
    format!("{url}{}{option}", if url.contains('?') { '&' } else { '?' })
}

#[test]
fn every_spelling_names_the_same_store_on_every_scheme() {
    for url in all() {
        let (scheme, rest) = url.split_once(':').unwrap();
        for spelling in [
            format!("{url}\r"),
            format!("{url}\r\n"),
            format!(" \t{url} "),
            format!("\u{feff}{url}"),
            format!("\"{url}\"\r"),
            format!("'{url}'"),
            format!("{}:{rest}", scheme.to_uppercase()),
        ] {
            assert_eq!(accepted(&spelling), accepted(&url), "{spelling:?}");
        }
    }
}

#[test]
fn an_empty_entry_in_a_host_list_is_never_this_machine() {
    for hosts in ["h:7,", ",h:7", "h:7, ,"] {
        for (url, plain) in servers(hosts).iter().zip(servers("h:7")) {
            if url.starts_with("redlock") {
                assert_refused(url, "empty entry");
            } else {
                assert_eq!(accepted(url), accepted(&plain), "{url}");
            }
        }
    }
}

#[test]
fn an_empty_host_is_refused_unless_it_is_the_idiom_of_a_driver() {
    for url in servers("u:hidden@:7") {
        assert_refused(&url, "no host");
    }
    accepted("postgres:///shop");
    accepted("mysql://:7/shop?socket=/m.sock");
    let lazy = |url: &str| leasehold::Client::builder().connect_lazy(url);
    for driver in ["mysql", "postgresql"] {
        lazy(&format!("jdbc:{driver}:///shop")).unwrap();
        let error = lazy(&format!("jdbc:{driver}://:7/shop")).unwrap_err();
        assert!(error.to_string().contains("no host"), "{error}");
    }
}

#[test]
fn options_and_hosts_follow_the_same_rules_on_every_scheme() {
    for url in all().filter(|it| !it.starts_with("file")) {
        for limit in ["connect_timeout=120", "connect_timeout=2min"] {
            assert!(accepted(&with(&url, limit)).contains("120s"), "{url}");
        }
        assert!(
            accepted(&with(&url, "prefix=a%2Db@c")).contains("a-b@c"),
            "{url}"
        );
        assert_refused(&with(&url, "colour=hidden"), "colour");
        assert_refused(&with(&url, "connect_timeout=hidden"), "connect_timeout");
        assert_refused(&with(&url, "prefix=%ff"), "UTF-8");
        assert_refused(&with(&url, "prefix='hidden'"), "quotes");
    }
    for host in [
        "h:0",
        "h:99999",
        "h:hidden",
        "u:hidden:x",
        "[::1",
        "a b",
        "${HOST}",
    ] {
        servers(host)
            .iter()
            .for_each(|url| assert_refused(url, "host or port"));
    }
    for login in ["u:17/hidden", "u:a#hidden", "u:17?hidden", "u:a@b/hidden"] {
        servers(&format!("{login}@h:7"))
            .iter()
            .for_each(|url| assert_refused(url, "%2F"));
    }
}

#[test]
fn a_lazy_client_checks_the_login_and_takes_the_timeout_of_its_url() {
    let lazy = |url| leasehold::Client::builder().connect_lazy(url);
    for url in [
        "redis://u@h",
        "redlock://u@h",
        "etcd://u@h",
        "zookeeper://h?acl=creator",
    ] {
        assert_eq!(lazy(url).expect_err(url).kind(), ErrorKind::Invalid);
    }
    // The password may still come from the builder, so the URL alone is accepted.
    let error = lazy("zookeeper://hidden@a").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    let said = format!("{error} {:?}", error.hint());
    assert!(said.contains("login") && !said.contains("hidden"), "{said}");
    let slow = lazy("redis://h?connect_timeout=8").unwrap();
    assert_eq!(slow.connect_timeout().as_secs(), 8);
}

/// The two columns of a table.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().filter_map(|row| row.split_once(" -> "))
}

#[test]
fn urls_of_other_clients_name_the_same_store() {
    for (url, address) in rows(include_str!("urls/accepted.txt")) {
        let config = accepted(url);
        assert!(config.contains(&format!("{address:?}")), "{url}: {config}");
    }
    let home = std::env::home_dir().unwrap().join("l.db");
    assert!(accepted("file:~/l.db").contains(&format!("{home:?}")));
}

#[test]
fn b19_a_refusal_names_its_cause_and_no_secret() {
    for (url, cause) in rows(include_str!("urls/refused.txt")) {
        assert_refused(url, cause);
    }
}

#[test]
fn no_output_contains_a_piece_of_any_password() {
    // The pieces look like hosts, ports and names, and are joined by any other characters.
    let passwords = "([/?#@:,&=%]|[/?@:,]|[ -/:-@\\[-`{-~é\n]|zq|4711){1,9}";
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    // A case parses some eighty URLs.
    let cases = if leasehold_tests::is_deep() {
        1000
    } else {
        100
    };
    let config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(cases)
    };
    let checked = TestRunner::new_with_rng(config, seeded).run(&passwords, |password| {
        let encoded: String = password.bytes().map(|it| format!("%{it:02X}")).collect();
        let mut urls = servers(&format!("u:{encoded}@h:7"));
        prop_assert!(urls.iter().all(|url| parse(url).is_ok()));
        urls.extend(servers(&format!("u:{password}@h:7")));
        urls.extend(
            servers("h:7")
                .iter()
                .map(|it| format!("{it}?password={password}")),
        );
        for form in [
            "postgres://u:*@h",
            "zookeeper://u:*@h",
            "redis+unix://:*@/r.sock",
            "s3://u:*@b",
            "kubernetes://u:*@shop",
            "redlock://:*@a,:*@b",
            "redis-sentinel://h/m?sentinel_password=*",
            "u:x*@h",
            "host=h password=*",
        ] {
            urls.push(form.replace('*', &password));
        }
        // With `,` and then `:` a password can spell a valid list of nodes.
        let is_list = password
            .split_once(',')
            .is_some_and(|it| it.1.contains(':'));
        for url in urls
            .iter()
            .filter(|it| !(is_list && it.starts_with("redlock")))
        {
            let said = output(url);
            prop_assert!(
                !said.contains("zq") && !said.contains("4711") && !said.contains("%7A%71"),
                "{url}: {said}"
            );
        }
        Ok(())
    });
    checked.unwrap();
}
