//! A lock whose every write loses to a concurrent one.

use super::{
    job::{leasehold, stderr},
    server, url,
};

/// The call gives up by itself. If a wait ended first, the verdict would depend on how recently the
/// server had answered, and so on the machine's load.
#[test]
#[ignore = "slow"]
fn a_contended_lock_has_the_status_of_a_busy_one() {
    let server = server(&[]);
    let url = url(&[server.address()]);
    assert!(leasehold(&url, "run hot -- true").status.success());
    // The trigger plays a rival whose write always comes first.
    server.sql(
        "CREATE FUNCTION overtake() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         UPDATE leasehold.locks SET version = nextval('leasehold.numbers') WHERE name = 'hot'; \
         RETURN NULL; END $$; \
         CREATE TRIGGER overtake BEFORE UPDATE ON leasehold.locks FOR EACH ROW \
         WHEN (NEW.name = 'hot' AND pg_trigger_depth() = 0) EXECUTE FUNCTION overtake()",
    );
    let output = leasehold(&url, "run hot --no-wait --call-timeout 1m -- true");
    assert!(stderr(&output).contains("concurrent one"), "{output:?}");
    assert_eq!(output.status.code(), Some(124), "{output:?}");
}
