//! Prisma's `?schema=public` and the plain URL name the same locks.

use super::*;

const TABLES: &str = "SELECT string_agg(schemaname, ' ') FROM pg_tables WHERE tablename = 'locks'";

impl Database {
    /// The plain URL, and Prisma's.
    fn spellings(&self) -> [String; 2] {
        [self.url.clone(), format!("{}?schema=public", self.url)]
    }

    async fn schemas_with_a_table(&mut self) -> String {
        let row = sqlx::query(TABLES).fetch_one(&mut self.admin).await;
        row.unwrap().get(0)
    }
}

#[tokio::test]
async fn both_spellings_use_the_lock_table_that_exists() {
    for (case, (first, schema)) in [
        ("", "leasehold"),
        ("?schema=public", "leasehold"),
        ("?leasehold_schema=public", "public"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut db = Database::new(&format!("first_client_{case}")).await;
        let holder = connect(&format!("{}{first}", db.url)).await;
        let _held = holder.lock("x").acquire().await.unwrap();
        for url in db.spellings() {
            let second = connect(&url).await;
            let refusal = second.lock("x").try_acquire().await.unwrap_err();
            assert_eq!(refusal.kind(), ErrorKind::Busy, "{refusal}");
            lock_and_release(&second, "y").await;
        }
        assert_eq!(db.schemas_with_a_table().await, schema);
    }
}

#[tokio::test]
async fn prisma_s_url_leaves_the_application_s_own_table_named_locks_alone() {
    let mut db = Database::new("own_locks").await;
    db.run("CREATE TABLE public.locks (door text)").await;
    let [_, prisma] = db.spellings();
    lock_and_release(&connect(&prisma).await, "x").await;
    assert_eq!(db.number("SELECT count(*) FROM public.locks").await, 0);
}

#[tokio::test]
async fn a_role_that_may_only_create_in_public_is_told_to_choose_a_schema() {
    let mut db = Database::new("only_public").await;
    db.run("CREATE ROLE prisma LOGIN; GRANT CREATE ON SCHEMA public TO prisma")
        .await;
    let [_, url] = db.spellings().map(|it| it.replace("postgres@", "prisma@"));
    let error = patient().connect(&url).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    let hint = error.hint().unwrap();
    assert!(hint.contains("LEASEHOLD_SCHEMA"), "{hint}");
    connect(&format!("{url}&leasehold_schema=public")).await;
    lock_and_release(&connect(&url).await, "x").await;
    // An empty schema that the role may not use changes nothing.
    db.run("CREATE SCHEMA leasehold").await;
    lock_and_release(&connect(&url).await, "x").await;
    assert_eq!(db.schemas_with_a_table().await, "public");
}

#[tokio::test]
async fn first_clients_with_both_spellings_create_one_lock_table() {
    let mut db = Database::new("first_clients").await;
    // Each creation lasts long enough for the other spelling to begin its own.
    db.run(
        "CREATE FUNCTION slow() RETURNS event_trigger LANGUAGE plpgsql \
         AS 'BEGIN PERFORM pg_sleep(0.5); END'; \
         CREATE EVENT TRIGGER slow ON ddl_command_end WHEN TAG IN ('CREATE VIEW') \
         EXECUTE FUNCTION slow()",
    )
    .await;
    let start = |url: String| async move { connect(&url).await.ping().await.unwrap() };
    let urls = db.spellings().into_iter().cycle().take(4);
    urls.map(start).collect::<JoinSet<_>>().join_all().await;
    assert_eq!(db.schemas_with_a_table().await, "leasehold");
}

#[tokio::test]
async fn two_lock_tables_are_refused_at_the_start_until_one_is_chosen() {
    let mut db = Database::new("two_tables").await;
    let running = connect(&db.url).await;
    let held = running.lock("x").acquire().await.unwrap();
    let chosen = format!("{}?leasehold_schema=public", db.url);
    lock_and_release(&connect(&chosen).await, "x").await;
    for url in db.spellings() {
        let error = patient().connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
        assert!(
            error.hint().unwrap().contains("LEASEHOLD_SCHEMA"),
            "{error}"
        );
    }
    db.run(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE datname = current_database() AND pid <> pg_backend_pid()",
    )
    .await;
    lock_and_release(&running, "after a reconnect").await;
    held.release().await.unwrap();
}
