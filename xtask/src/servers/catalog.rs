//! The servers that tests start, and the packages that provide them.

/// A server, with the client programs that tests use.
#[derive(Debug)]
pub(crate) struct Server {
    /// The names that tests look for.
    pub(super) programs: &'static [&'static str],
    /// Debian packages, separated by spaces. Preferred when they can be installed.
    pub(super) debian: Option<&'static str>,
    /// A conda-forge package and its version.
    pub(super) conda: Option<&'static str>,
}

/// What the short tier needs.
pub(super) const SHORT: &[Server] = &[
    Server {
        programs: &["redis-server", "redis-cli"],
        debian: Some("redis-server"),
        conda: Some("redis-server=7.0"),
    },
    Server {
        programs: &["redis-server-6.2"],
        debian: None,
        conda: Some("redis-server=6.2"),
    },
    Server {
        programs: &["valkey-server"],
        debian: None,
        conda: Some("valkey-server=9.1"),
    },
    Server {
        programs: &[
            "postgres",
            "initdb",
            "pg_basebackup",
            "pg_ctl",
            "pg_dump",
            "pg_isready",
            "psql",
        ],
        debian: Some("postgresql"),
        conda: Some("postgresql=15"),
    },
    Server {
        programs: &["pgbouncer"],
        debian: Some("pgbouncer"),
        conda: None,
    },
    Server {
        programs: &["mariadbd", "mariadb", "mariadb-install-db"],
        debian: Some("mariadb-server"),
        conda: None,
    },
    Server {
        programs: &["etcd", "etcdctl"],
        debian: Some("etcd-server etcd-client"),
        conda: Some("etcd=3.4"),
    },
    Server {
        programs: &["kube-apiserver"],
        debian: None,
        conda: Some("kubernetes-server=1.34"),
    },
    Server {
        programs: &["weed"],
        debian: None,
        conda: Some("seaweedfs=4.18"),
    },
    Server {
        programs: &["java"],
        debian: None,
        conda: Some("openjdk=25"),
    },
    Server {
        programs: &["zookeeper.jar"],
        debian: Some("libzookeeper-java"),
        conda: None,
    },
];

/// What builds and tests the Python and Node.js packages. Debian 12's versions are too old.
pub(super) const INTERPRETERS: &[Server] = &[
    Server {
        programs: &["python3", "pip3"],
        debian: None,
        conda: Some("python=3.15"),
    },
    Server {
        programs: &["node", "npm"],
        debian: None,
        conda: Some("nodejs=26"),
    },
];

/// What builds and tests the Java package.
pub(super) const JAVA: &[Server] = &[Server {
    programs: &["mvn", "javac"],
    debian: None,
    conda: Some("maven=3.10"),
}];

/// What checks the helpers in `examples/hold`.
pub(super) const LINTERS: &[Server] = &[
    Server {
        programs: &["go", "gofmt"],
        debian: None,
        conda: Some("go-nocgo=1.27"),
    },
    Server {
        programs: &["rubocop"],
        debian: Some("rubocop"),
        conda: None,
    },
    Server {
        programs: &["phpcs"],
        debian: Some("php-codesniffer"),
        conda: None,
    },
];

/// What builds the static binary and the Debian package.
pub(super) const PACKAGING: Server = Server {
    programs: &["musl-gcc", "dpkg-deb"],
    debian: Some("musl-tools dpkg"),
    conda: None,
};

/// Built from its makers' Go module, at the version in `tests/servers/etcd/go.mod`.
pub(super) const CURRENT_ETCD: Server = Server {
    programs: &["etcd-3.7"],
    debian: None,
    conda: None,
};

/// What only the deep tier needs.
pub(super) const DEEP: &[Server] = &[
    Server {
        programs: &["mysqld-8.4"],
        debian: None,
        conda: Some("mysql-server=8.4"),
    },
    Server {
        programs: &["mysqld-9.6"],
        debian: None,
        conda: Some("mysql-server=9.6"),
    },
    Server {
        programs: &["postgres-18"],
        debian: None,
        conda: Some("postgresql=18"),
    },
    Server {
        programs: &["redis-server-8.8"],
        debian: None,
        conda: Some("redis-server=8.8"),
    },
    CURRENT_ETCD,
    Server {
        programs: &["python3.14t"],
        debian: None,
        conda: Some("python-freethreading=3.14"),
    },
    Server {
        programs: &["lintian"],
        debian: Some("lintian"),
        conda: None,
    },
    Server {
        programs: &["mysql-8.4"],
        debian: None,
        conda: Some("mysql-client=8.4"),
    },
    Server {
        programs: &["sqlite3"],
        debian: Some("sqlite3"),
        conda: Some("sqlite=3"),
    },
    Server {
        programs: &["promtool"],
        debian: Some("prometheus"),
        conda: None,
    },
    Server {
        programs: &["jq"],
        debian: Some("jq"),
        conda: Some("jq=1.8"),
    },
    Server {
        programs: &["faketime"],
        debian: Some("faketime"),
        conda: None,
    },
    Server {
        programs: &["systemd-analyze"],
        debian: Some("systemd"),
        conda: None,
    },
    Server {
        programs: &["cron"],
        debian: Some("cron"),
        conda: None,
    },
    Server {
        programs: &["kubectl-1.34"],
        debian: None,
        conda: Some("kubernetes-client=1.34"),
    },
    Server {
        programs: &["nutcracker"],
        debian: Some("nutcracker"),
        conda: None,
    },
    Server {
        programs: &["ruby"],
        debian: Some("ruby"),
        conda: None,
    },
    Server {
        // The linter installs PHP without these libraries.
        programs: &[
            "php",
            "/usr/share/php/Symfony/Component/Lock/autoload.php",
            "/usr/share/php/Illuminate/Redis/autoload.php",
        ],
        debian: Some(
            "php-cli php-redis php-symfony-lock php-illuminate-cache php-illuminate-redis",
        ),
        conda: None,
    },
    Server {
        programs: &["strace"],
        debian: Some("strace"),
        conda: None,
    },
    Server {
        programs: &["valgrind"],
        debian: Some("valgrind"),
        conda: None,
    },
    Server {
        programs: &["libnss_wrapper.so"],
        debian: Some("libnss-wrapper"),
        conda: None,
    },
    Server {
        programs: &["chromium"],
        debian: Some("chromium"),
        conda: None,
    },
    PACKAGING,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_conda_package_has_the_version_that_its_installer_needs() {
        let groups = [SHORT, INTERPRETERS, JAVA, LINTERS, DEEP];
        for package in groups.into_iter().flatten().filter_map(|it| it.conda) {
            assert!(package.contains('='), "{package}");
        }
    }

    /// Servers that only Debian provides have no version here.
    #[test]
    fn the_documented_versions_are_those_of_the_catalog() {
        let etcd = CURRENT_ETCD.programs[0].split_once('-').unwrap();
        let module = include_str!("../../../tests/servers/etcd/go.mod");
        assert!(module.contains(&format!("server/v3 v{}.", etcd.1)));
        let packages = SHORT
            .iter()
            .chain(DEEP)
            .filter_map(|it| it.conda?.split_once('='));
        let packages: Vec<_> = packages.chain([etcd]).collect();
        let page = include_str!("../../../docs/guarantees.md");
        for (title, package) in [
            ("Redis", "redis-server"),
            ("Valkey", "valkey-server"),
            ("PostgreSQL", "postgresql"),
            ("MySQL", "mysql-server"),
            ("SeaweedFS", "seaweedfs"),
            ("kube-apiserver", "kubernetes-server"),
            ("etcd", "etcd"),
        ] {
            let versions = packages.iter().filter(|it| it.0 == package);
            let mut versions: Vec<_> = versions.map(|it| it.1).collect();
            versions.sort_unstable();
            let item = format!(" {title} {}", versions.join(", "));
            let is_listed = [";", " |"]
                .iter()
                .any(|end| page.contains(&format!("{item}{end}")));
            assert!(is_listed, "docs/guarantees.md must list{item}");
        }
    }
}
