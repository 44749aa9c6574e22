//! Several roles and applications in one database, and passwords that change.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    process::{Command, Stdio},
};

use leasehold_testkit::servers::require;

use super::{
    await_waiters,
    job::{Job, leasehold, stderr, token, until},
    server, url,
};
use crate::harness::{cli, doctor, program};

#[test]
#[ignore = "slow"]
fn a_second_lock_table_is_reported() {
    let server = server(&[]);
    server.sql("GRANT CREATE ON SCHEMA public TO app");
    let url = url(&[server.address()]);
    let [public, own] = ["public", "leasehold"].map(|it| format!("{url}?leasehold_schema={it}"));
    token(&public, "invoice");
    assert_eq!(doctor(&public).warnings(), [""; 0]);
    let output = leasehold(&own, "run invoice -- true");
    assert!(stderr(&output).contains("public has a lock"), "{output:?}");
    assert_eq!(doctor(&public).warnings(), ["risk: schema"]);
    // The two default schemas are also reported to a role that can use only one.
    server.sql("ALTER TABLE leasehold.locks OWNER TO postgres");
    assert_eq!(doctor(&public).warnings(), ["risk: schema"]);
}

#[test]
#[ignore = "slow"]
fn a_url_that_prisma_shares_can_keep_locks_out_of_its_schema() {
    let server = server(&[]);
    server.sql("GRANT CREATE ON SCHEMA public TO app");
    let url = url(&[server.address()]);
    let prisma = format!("{url}?schema=public");
    let before = token(&format!("{url}?leasehold_schema=public"), "invoice");
    let advice = leasehold(&prisma, "doctor");
    let said = String::from_utf8_lossy(&advice.stdout);
    assert!(said.contains("LEASEHOLD_SCHEMA=leasehold"), "{said}");
    server.sql("DROP VIEW public.who; DROP TABLE public.locks; DROP SEQUENCE public.numbers");

    let under = |schema: &str, outer: &str| {
        let (mut command, _home) = cli(outer);
        command.env("LEASEHOLD_SCHEMA", schema);
        command.args(["run", "invoice", "--", "env", "-u", "LEASEHOLD_SCHEMA"]);
        command.arg(program());
        let status = command.args(["--url", &url, "status", "invoice"]).output();
        String::from_utf8(status.unwrap().stdout).unwrap()
    };
    let own_option = format!("{prisma}&leasehold_schema=leasehold");
    for status in [under("leasehold", &prisma), under("other", &own_option)] {
        assert!(status.contains("held"), "{status}");
    }
    assert!(token(&own_option, "invoice") > before);
    let advice = leasehold(&own_option, "doctor");
    assert!(!String::from_utf8_lossy(&advice.stdout).contains("schema"));
}

#[test]
#[ignore = "slow"]
fn projects_with_their_own_roles_and_schemas_get_no_warning() {
    let server = server(&[]);
    let default = url(&[server.address()]);
    token(&default, "deploy");
    let [one, two] = ["one", "two"].map(|it| {
        server.sql(&format!(
            "CREATE USER {it}; CREATE SCHEMA AUTHORIZATION {it}"
        ));
        format!("postgres://{it}@{}/postgres?schema={it}", server.address())
    });
    for url in [&one, &two, &default] {
        assert_eq!(stderr(&leasehold(url, "run deploy -- true")), "");
        assert_eq!(doctor(url).warnings(), [""; 0]);
    }
    server.sql("GRANT one TO two");
    let warning = stderr(&leasehold(&two, "run deploy -- true"));
    assert!(warning.contains("and one has a lock table"), "{warning}");
    assert!(!warning.contains("drop"), "{warning}");
}

#[test]
#[ignore = "slow"]
fn a_second_role_is_told_the_statements_that_let_it_in() {
    let server = server(&[]);
    server.sql("CREATE ROLE green LOGIN");
    let url = url(&[server.address()]);
    token(&url, "job");
    let url = url.replace("app@", "green@");
    let refusal = stderr(&leasehold(&url, "run job -- true"));
    let grants = refusal.lines().filter(|it| it.trim().starts_with("GRANT"));
    server.sql(&grants.collect::<String>());
    token(&url, "job");
}

#[test]
#[ignore = "slow"]
fn a_table_lock_is_named() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    token(&url, "job");
    let mut psql = Command::new(require("psql"));
    let lock = ["-c", "BEGIN; LOCK leasehold.locks", "-f", "-"];
    let psql = psql.arg("-Xq").args(lock).arg(server.url());
    let mut psql = psql.stdin(Stdio::piped()).spawn().unwrap();
    let locks = "SELECT mode FROM pg_locks WHERE relation = 'leasehold.locks'::regclass";
    until("it is locked", || server.sql(locks).contains("Exclusive"));
    let output = leasehold(&url, "run job --wait 8s -- true");
    assert!(stderr(&output).contains("pg_locks"), "{output:?}");
    psql.wait().unwrap();
    token(&url, "job");
}

#[test]
#[ignore = "slow"]
fn a_holder_and_a_waiter_survive_a_rotation_of_the_pgpass_file() {
    let server = server(&[]);
    server.set_access("host all app all scram-sha-256");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pgpass");
    let rotate = |password: &str| {
        server.sql(&format!("ALTER ROLE app PASSWORD '{password}'"));
        fs::write(
            &file,
            format!("malformed-{password}\n*:*:*:app:{password}\n"),
        )
        .unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    };
    let start = || {
        let (mut command, home) = cli(&url(&[server.address()]));
        command.env("PGPASSFILE", &file);
        Job::with((command, home), "job -vv --ttl 1min")
    };
    rotate("first-secret");
    let mut holder = start();
    holder.token();
    let waiter = start();
    await_waiters(&server, 1);
    rotate("second-secret");
    server.disconnect("app");
    assert!(!holder.read("stderr").contains("-secret"));
    assert!(holder.finish() < waiter.finish());

    let mut holder = start();
    holder.token();
    let waiter = start();
    await_waiters(&server, 1);
    fs::remove_file(&file).unwrap();
    server.disconnect("app");
    assert!(holder.finish() < waiter.finish());
}
