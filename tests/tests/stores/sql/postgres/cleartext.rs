//! A server that asks for the password itself, as for an LDAP or IAM login.

use leasehold_testkit::servers::Authority;
use sqlx::PgPool;

use super::*;
use crate::common::assert_error;

const PASSWORD: &str = "not-for-everybody";

/// A server that has the user `app`, with the part of its URLs that follows the scheme.
fn with_cleartext_login(server: &PostgresServer) -> String {
    server.sql(&format!(
        "CREATE ROLE app SUPERUSER LOGIN PASSWORD '{PASSWORD}'"
    ));
    server.set_access("host all app all password");
    format!("//app:{PASSWORD}@{}/postgres", server.address())
}

#[tokio::test]
async fn a_cleartext_password_needs_an_sslmode_or_a_verified_server() {
    let authority = Authority::new();
    let identity = authority.server();
    for server in [PostgresServer::start(), PostgresServer::with_tls(&identity)] {
        let place = with_cleartext_login(&server);
        let is_refused = async || {
            patient()
                .connect(&format!("postgres:{place}"))
                .await
                .is_err()
        };
        until("the server has read its new rules", is_refused).await;
        for scheme in ["postgres", "jdbc:postgresql"] {
            let url = format!("{scheme}:{place}");
            let error = patient().connect(&url).await.unwrap_err();
            assert_error(&error, ErrorKind::Denied, "cleartext password");
            assert!(error.hint().unwrap().contains("sslmode="), "{error:?}");
            for mode in ["disable", "prefer"] {
                connect(&format!("{url}?sslmode={mode}")).await;
            }
        }
        let pool = PgPool::connect_lazy(&format!("postgres:{place}")).unwrap();
        let failure = Postgres::connect(Config::from_pool(&pool))
            .await
            .unwrap_err();
        assert!(failure.message().contains("cleartext"), "{failure}");
        if server.sql("SHOW ssl").trim() == "on" {
            let ca = authority.ca();
            connect(&format!("postgres:{place}?sslrootcert={}", ca.display())).await;
        }
    }
}
