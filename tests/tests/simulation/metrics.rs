//! What a `metrics` recorder sees, in virtual time. These tests are not in the library, so that a
//! first `cargo test` need not compile `metrics-util`.

use std::time::Duration;

use leasehold::{Client, backend::memory::Memory};
use leasehold_testkit::UnlessBusy;
use metrics_util::debugging::{DebugValue, DebuggingRecorder};

#[tokio::test(start_paused = true)]
async fn a_million_invoices_are_one_series() {
    let recorder = DebuggingRecorder::new();
    let seen = recorder.snapshotter();
    let _records = metrics::set_default_local_recorder(&recorder);
    let group = |name: &str| name.split('/').next().unwrap_or_default().to_owned();
    let client = Client::builder().metrics_group(group).build(Memory::new());
    let client = client.expect("a runtime is there");
    for invoice in 0..20 {
        let lock = client.lock(format!("invoices/{invoice}"));
        let guard = lock.acquire().await.expect("free");
        let busy = lock.try_acquire().await.unless_busy().expect("answered");
        assert!(busy.is_none());
        tokio::time::sleep(Duration::from_secs(2)).await;
        guard.release().await.expect("held");
    }
    let seen: Vec<_> = seen.snapshot().into_vec();
    let value = |name: &str, label: (&str, &str)| {
        let one = seen.iter().find(|(key, ..)| {
            let labels = || key.key().labels().map(|it| (it.key(), it.value()));
            key.key().name() == name
                && labels().any(|it| it == label)
                && labels().any(|it| it == ("group", "invoices"))
        });
        match &one
            .unwrap_or_else(|| panic!("no {name} {label:?} in {seen:?}"))
            .3
        {
            DebugValue::Histogram(values) => (values.len(), values[0].into_inner()),
            DebugValue::Gauge(value) => (1, value.into_inner()),
            DebugValue::Counter(value) => (1, f64::from(u32::try_from(*value).expect("few"))),
        }
    };
    assert_eq!(
        value("leasehold_wait_seconds", ("outcome", "acquired")).0,
        20
    );
    assert_eq!(value("leasehold_wait_seconds", ("outcome", "busy")).0, 20);
    let (count, first) = value("leasehold_hold_seconds", ("group", "invoices"));
    assert!(
        count == 20 && (2.0..3.0).contains(&first),
        "{count} {first}"
    );
    assert_eq!(value("leasehold_held", ("group", "invoices")), (1, 0.0));
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_leaves_the_held_gauge_at_once_and_only_once() {
    let recorder = DebuggingRecorder::new();
    let _records = metrics::set_default_local_recorder(&recorder);
    let memory = Memory::new();
    let client = Client::new(memory.clone()).expect("a runtime is there");
    let lock = client.lock("job");
    let mut guards = Vec::new();
    for _ in 0..3 {
        let guard = lock.acquire().await.expect("free");
        memory.advance(Duration::from_secs(60));
        guards.push(guard);
    }
    guards[..2].iter().for_each(|it| assert!(!it.is_held()));
    // Lost and kept; lost and dropped; dropped before the loss was noticed.
    guards.truncate(1);
    let seen = recorder.snapshotter().snapshot().into_vec();
    let held = seen.iter().find(|it| it.0.key().name() == "leasehold_held");
    assert_eq!(held.expect("recorded").3, DebugValue::Gauge(0.0.into()));
}
