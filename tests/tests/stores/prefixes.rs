//! A name that was copied from another program's key, and so repeats the store's prefix.

use leasehold_testkit::{UnlessBusy, deployments::Kind, on_deployments};

use crate::common::{SOON, connect, cycle, logger};

on_deployments! {
    #[ignore = "slow"]
    a_name_that_repeats_the_prefix_gets_one_warning: network => run;
    except: bucket kubernetes mysql postgres => "they have no default prefix";
}

#[tokio::main(flavor = "current_thread")]
async fn run(kind: Kind) {
    let (servers, (logger, log)) = (kind.start(), logger());
    let _logging = tracing::dispatcher::set_default(&logger);
    let warnings = || log().matches("begins with the store's prefix").count();
    // The process warns once for each prefix.
    let (url, prefix) = (servers.url(), format!("/{}", kind.name()));
    let separator = if url.contains('?') { '&' } else { '?' };
    let url = format!("{url}{separator}prefix={prefix}");
    if kind == Kind::Redlock {
        crate::common::patient().first_start(&url).await.unwrap();
    }
    let client = connect(&url).await;
    let quiet = connect(&format!("{url}&acknowledge=double-prefix")).await;
    let name = format!("{prefix}/a");
    cycle(&quiet.lock(&name)).await;
    let _plain = client.lock("/a").acquire().await.unwrap();
    cycle(&client.lock(format!("{prefix}mith"))).await;
    assert_eq!(warnings(), 0, "{}", log());
    assert!(client.lock(&name).try_acquire().await.was_granted());
    cycle(&client.lock(format!("{prefix}/b"))).await;
    assert_eq!(warnings(), 1, "{}", log());
    // On ZooKeeper, the name without its prefix is `a`, not `/a`.
    assert_eq!(
        log().contains(&format!("prefix \"{prefix}/\"")),
        kind == Kind::ZooKeeper
    );
    if kind.has("jobs") {
        let client = connect(&url.replace(&format!("={prefix}"), "=leasehold-")).await;
        let job = client.lock("a").once_per(SOON * 100).with_record(true);
        job.run_fallible(async |guard| guard.check()).await.unwrap();
        assert_eq!(warnings(), 1, "{}", log());
    }
    let findings = quiet.diagnose().await;
    assert!(findings.iter().all(|it| it.topic != "acknowledge"));
}
