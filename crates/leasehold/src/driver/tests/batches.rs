//! Stores that refuse a whole batch of renewals because of one name.

use std::time::Duration;

use tokio::time::sleep;

use super::shaky::Shaky;
use crate::{Client, Guard, backend::memory::Memory, random::Random};

async fn hold(names: &[&str], each: u32) -> (Shaky, Vec<Guard>) {
    let store = Shaky::new(&Memory::new());
    let builder = Client::builder().random(Random::seeded(1));
    let (client, mut guards) = (builder.build(store.clone()).expect("a runtime"), Vec::new());
    for number in 0..each {
        for name in names {
            let lock = client.lock(format!("{name} {number}"));
            guards.push(lock.acquire().await.expect("free"));
        }
    }
    (store, guards)
}

#[tokio::test(start_paused = true)]
async fn denied_names_cost_no_other_its_lock() {
    let (store, guards) = hold(&["allowed", "denied"], 50).await;
    store.deny("denied");
    sleep(Duration::from_secs(60)).await;
    for guard in guards {
        let name = guard.name().as_str();
        assert_eq!(guard.is_held(), name.starts_with("allowed"), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_denies_all_names_is_not_asked_for_each() {
    let (store, _guards) = hold(&["any"], 500).await;
    store.deny("");
    sleep(Duration::from_secs(30)).await;
    assert!(store.renewal_calls() < 250, "{}", store.renewal_calls());
}
