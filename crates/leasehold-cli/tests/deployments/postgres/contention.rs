//! A lock whose every write loses to a concurrent one.

use super::{
    job::{leasehold, stderr, token},
    server, url,
};

#[test]
fn a_contended_lock_has_the_status_of_a_busy_one() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    token(&url, "first");
    // To a client, a write that changes no row has lost its compare-and-swap.
    server.sql(
        "CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER lose BEFORE INSERT OR UPDATE ON leasehold.locks FOR EACH ROW \
         WHEN (NEW.name = 'hot') EXECUTE FUNCTION lose()",
    );
    let output = leasehold(&url, "run hot --wait 2s -- true");
    assert!(stderr(&output).contains("concurrent one"), "{output:?}");
    assert_eq!(output.status.code(), Some(124), "{output:?}");
}
