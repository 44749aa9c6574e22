//! A simulated store as a [`Network`].

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use leasehold::{Client, ClientBuilder, random::Random};

use super::{Condition, Network, Routes, Symptom};
use crate::sim::{Faults, Plan, Setting, Stage};

const CLIENTS: usize = 16;

/// A [`Stage`] without random faults, for one rule. It needs a runtime whose time is paused.
#[derive(Debug)]
pub struct Simulated<S> {
    stage: S,
    setting: Setting,
    clients: AtomicUsize,
}

impl<S: Stage> Simulated<S> {
    /// `stage` makes the store.
    pub fn new(seed: u64, stage: impl FnOnce(&Setting) -> S) -> Self {
        let mut plan = Plan::new(seed);
        (plan.clients, plan.faults) = (CLIENTS, Faults::default());
        (plan.ttls, plan.call_timeout) = (vec![60_000], Duration::from_secs(5));
        let setting = Setting::new(&plan);
        Self {
            stage: stage(&setting),
            setting,
            clients: AtomicUsize::new(0),
        }
    }
}

impl<S: Stage> Routes for Simulated<S> {
    async fn connect_apart(&self, builder: ClientBuilder) -> (Client, impl Fn(Duration) + Send) {
        let client = self.connect(builder).await;
        let (number, weather) = (self.clients.load(Relaxed), &self.setting.weather);
        (client, move |round_trip| {
            weather.set_distance(number, round_trip / 2);
        })
    }
}

impl<S: Stage> Network for Simulated<S> {
    async fn connect(&self, builder: ClientBuilder) -> Client {
        let number = self.clients.fetch_add(1, Relaxed) + 1;
        let builder = builder.random(Random::seeded(self.setting.plan.seed << 8 | number as u64));
        let client = builder.build(self.stage.enter(number).await);
        // This ends at once without faults, and tells the stage that the schedule has begun.
        tokio::select! { biased; () = self.stage.trouble() => {} () = async {} => {} }
        client.expect("a runtime")
    }

    /// The simulation knows no symptoms: a client that is cut off loses its messages.
    fn set(&self, condition: Condition) {
        let weather = &self.setting.weather;
        weather.clear();
        let (lag, cut) = match condition {
            Condition::Healthy => (Duration::ZERO, 0),
            Condition::Slow(round_trip) => (round_trip / 2, 0),
            Condition::Dropped(Symptom::Reset) => (Duration::ZERO, 1),
            Condition::Dropped(Symptom::Silence) => (Duration::ZERO, 500),
            Condition::Outage(_) | Condition::Stalled => (Duration::ZERO, 3_600_000),
        };
        weather.set_lag(lag);
        (1..=CLIENTS).for_each(|it| weather.cut_off(it, Duration::from_millis(cut)));
    }

    fn traffic(&self) -> (u64, u64) {
        (0, self.setting.weather.messages() / 2)
    }
}
