//! Harder conditions for the stores that use compare-and-swap.

use super::*;

table!(replies_after_the_timeout: swap);
table!(silent_pool: swap);

/// Replies take 7 s, which is more than the default timeouts.
async fn replies_after_the_timeout(store: Deployment) {
    let client = connect_with_defaults(&store.url).await;
    let kept = hold(&client, "kept", LONG_TTL).await;
    store.each_proxy(|it| it.delay(Duration::from_millis(3500)));
    let loss = timeout(LONG_TTL * 3 / 2, kept.lost()).await;
    assert!(loss.is_err(), "{loss:?}");
}

/// A full pool goes silent, with more renewals than it has connections.
async fn silent_pool(store: Deployment) {
    let client = connect(&store.url).await;
    let acquire = |name: u32| {
        let client = client.clone();
        async move { hold(&client, &name.to_string(), SHORT_TTL * 2).await }
    };
    let guards = (0..80)
        .map(acquire)
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
    store.each_proxy(Proxy::lose_server);
    sleep(SHORT_TTL * 2).await;
    for guard in guards {
        within(BRIEF, "the release", guard.release()).await.unwrap();
    }
}
