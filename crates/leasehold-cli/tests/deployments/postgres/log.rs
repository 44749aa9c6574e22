//! What clients leave in the server's log.

use leasehold_testkit::servers::Authority;

use super::{
    job::{leasehold, token, until},
    server, url,
};

#[test]
#[ignore = "slow"]
fn ordinary_commands_leave_no_error_and_no_abandoned_session() {
    let server = server(&["logging_collector=on", "log_line_prefix=<%u>"]);
    let issuer = Authority::new();
    server.use_certificate(&issuer.server(), &issuer.ca());
    server.sql("CREATE ROLE app_monitor LOGIN IN ROLE pg_read_all_data");
    for mode in ["require", "disable"] {
        let url = format!("{}?sslmode={mode}", url(&[server.address()]));
        token(&url, "job");
        server.sql("GRANT USAGE ON leasehold.numbers TO app_monitor");
        let monitor = url.replace("app@", "app_monitor@");
        for (url, arguments, code) in [
            (&url, "run job -- false", 1),
            (&url, "list", 0),
            (&monitor, "list", 0),
        ] {
            let output = leasehold(url, arguments);
            assert_eq!(output.status.code(), Some(code), "{output:?}");
        }
    }
    let sessions = "SELECT pid FROM pg_stat_activity WHERE starts_with(usename, 'app')";
    until("all have ended", || server.sql(sessions).trim().is_empty());
    server.sql("DO $$ BEGIN RAISE LOG 'the end'; END $$");
    let log = || server.sql("SELECT pg_read_file(pg_current_logfile())");
    until("the log is complete", || log().contains("the end"));
    assert!(!log().contains("<app"), "{}", log());
    let abandoned = server.sql("SELECT sum(sessions_abandoned) FROM pg_stat_database");
    assert_eq!(abandoned.trim(), "0");
}
