//! The memory store behind a faulty wire.

use leasehold::backend::memory::Memory;

use super::{
    plan::Event,
    stage::{Setting, Stage},
    wire::Wire,
};

/// The memory store, and a way to it for each client that loses, delays and repeats messages.
pub(crate) struct SimNetwork {
    store: Memory,
    setting: Setting,
}

impl SimNetwork {
    pub(crate) fn new(setting: &Setting) -> Self {
        Self {
            store: Memory::with_clock(setting.clocks[0].clone()),
            setting: setting.clone(),
        }
    }
}

impl Stage for SimNetwork {
    type Way = Wire;

    async fn enter(&self, client: usize) -> Wire {
        Wire::new(client, &self.store, &self.setting)
    }

    async fn befall(&self, event: &Event) -> Vec<String> {
        let name = match event {
            Event::Vanish(name) => {
                self.store.lose(name);
                name
            }
            Event::Revoke(name) => {
                self.store.revoke(name);
                name
            }
            _ => return Vec::new(),
        };
        vec![(*name).to_owned()]
    }

    async fn trouble(&self) {}

    fn clear(&self) {
        self.setting.weather.clear();
    }

    async fn left(&self) -> Vec<(String, String)> {
        let entries = crate::scan_all(&self.store, "").await.unwrap();
        let found = entries.into_iter();
        found
            .map(|entry| {
                let value = format!("{:?} {:?}", entry.holders, entry.waiters);
                (entry.name, value)
            })
            .collect()
    }
}
