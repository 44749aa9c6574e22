//! The table of what is measured, and the words that select a part of it.

use anyhow::{Result, ensure};
use leasehold_testkit::deployments::Kind;

use self::Growth::{Flat, Linear};
use super::{
    crowd::Member,
    store::Store,
    worker::Interface::{self, Cli, Java, Node, Python, Rust},
};

const ALL: &[Interface] = &[Rust, Python, Node, Java, Cli];
const LIBRARIES: &[Interface] = &[Rust, Python, Node, Java];

/// The jobs come last, because their records stay in the store.
pub(super) static CROWDS: [Crowd; 9] = [
    Crowd {
        name: "names",
        counts: "other held names",
        usual: 500,
        member: Some(Member::Name),
        scenes: &[
            scene("mutex", Flat, ALL),
            scene("read", Flat, ALL),
            scene("permit", Flat, ALL),
            scene("pair", Flat, ALL),
            scene("elect", Flat, ALL),
            scene("hand-over", Flat, ALL),
            scene("fence", Flat, LIBRARIES),
            scene("annotation", Flat, &[Java]),
            scene("inspect", Flat, ALL),
            scene("list", Linear, ALL),
        ],
    },
    Crowd {
        name: "children",
        counts: "held names below it",
        usual: 100,
        member: Some(Member::Child),
        scenes: &[scene("mutex", Flat, &[Rust])],
    },
    Crowd {
        name: "permits",
        counts: "permit holders",
        usual: 50,
        member: Some(Member::Permit),
        scenes: &[scene("permit", Flat, ALL), scene("inspect", Linear, ALL)],
    },
    Crowd {
        name: "readers",
        counts: "readers",
        usual: 50,
        member: Some(Member::Reader),
        scenes: &[scene("read", Flat, ALL), scene("try", Flat, ALL)],
    },
    Crowd {
        name: "waiters",
        counts: "waiters",
        usual: 20,
        member: Some(Member::Waiter),
        scenes: &[scene("try", Flat, ALL), scene("inspect", Linear, ALL)],
    },
    Crowd {
        name: "callers",
        counts: "callers at once",
        usual: 10,
        member: None,
        scenes: &[
            scene("queue", Linear, LIBRARIES),
            scene("spread", Linear, LIBRARIES),
        ],
    },
    Crowd {
        name: "parts",
        counts: "names in the lock",
        usual: 10,
        member: None,
        scenes: &[scene("multi", Linear, ALL)],
    },
    Crowd {
        name: "lines",
        counts: "crontab lines",
        usual: 100,
        member: None,
        scenes: &[
            scene("crontab-check", Linear, &[Cli]),
            scene("crontab-import", Linear, &[Cli]),
        ],
    },
    Crowd {
        name: "records",
        counts: "job records",
        usual: 50,
        member: Some(Member::Job),
        scenes: &[
            scene("job", Flat, ALL),
            scene("health", Flat, ALL),
            scene("jobs", Linear, ALL),
        ],
    },
];

/// What a size counts, and the scenes that are measured at such a size.
pub(super) struct Crowd {
    pub(super) name: &'static str,
    pub(super) counts: &'static str,
    usual: usize,
    /// What another client puts into the store. Without it, the size is that of the call itself.
    pub(super) member: Option<Member>,
    scenes: &'static [Scene],
}

impl Crowd {
    /// Kubernetes and buckets grant a few hundred locks a second, and are not meant for more.
    pub(super) fn usual_on(&self, store: Kind) -> usize {
        match store {
            Kind::Kubernetes | Kind::Bucket => (self.usual / 5).max(10),
            _ => self.usual,
        }
    }

    pub(super) const fn runs_on(&self, store: &Store) -> bool {
        match self.member {
            Some(Member::Permit) => store.capabilities.permits,
            Some(Member::Reader) => store.capabilities.shared,
            Some(Member::Waiter) => store.capabilities.fair,
            Some(Member::Job) => store.capabilities.min_hold,
            _ => true,
        }
    }
}

/// A call that the workers of the `interfaces` know by this name.
pub(super) struct Scene {
    pub(super) call: &'static str,
    pub(super) growth: Growth,
    interfaces: &'static [Interface],
}

const fn scene(call: &'static str, growth: Growth, interfaces: &'static [Interface]) -> Scene {
    Scene {
        call,
        growth,
        interfaces,
    }
}

impl Scene {
    pub(super) fn runs_on(&self, store: &Store) -> bool {
        match self.call {
            "read" => store.capabilities.shared,
            "permit" => store.capabilities.permits,
            "hand-over" => store.capabilities.detach,
            "elect" => store.capabilities.notes,
            // The fenced data is in the same server.
            "fence" => store.kind == Kind::Redis,
            // These use no store, so one row is enough.
            "crontab-check" | "crontab-import" => store.kind == Kind::File,
            _ => true,
        }
    }
}

/// How a call's cost should depend on the size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    Flat,
    Linear,
}

impl Growth {
    /// How many things a call is about at this `size`.
    pub(super) const fn at(self, size: usize) -> usize {
        match self {
            Flat => 1,
            Linear => size,
        }
    }
}

/// The command line after `width`. An empty list selects everything of its kind.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) factor: usize,
    calls: Vec<&'static str>,
    crowds: Vec<&'static str>,
    stores: Vec<&'static str>,
    interfaces: Vec<&'static str>,
}

impl Selection {
    pub(super) fn parse(words: &[String]) -> Result<Self> {
        let scenes = CROWDS.iter().flat_map(|it| it.scenes);
        let mut known = [
            Vec::from_iter(scenes.map(|it| it.call)),
            Vec::from_iter(CROWDS.iter().map(|it| it.name)),
            Vec::from_iter(Kind::with("any").map(Kind::name)),
            Vec::from_iter(ALL.iter().map(|it| it.name())),
        ];
        for names in &mut known {
            names.sort_unstable();
            names.dedup();
        }
        let mut factor = 10;
        for word in words {
            match word.strip_prefix('x').and_then(|it| it.parse().ok()) {
                Some(number @ 1..) => factor = number,
                _ => ensure!(
                    known.iter().flatten().any(|it| it == word),
                    "unknown word {word:?}; `width` takes a factor such as x30, and {}",
                    known.concat().join(", ")
                ),
            }
        }
        let [calls, crowds, stores, interfaces] = known.map(|mut names| {
            names.retain(|name| words.iter().any(|it| it == name));
            names
        });
        Ok(Self {
            factor,
            calls,
            crowds,
            stores,
            interfaces,
        })
    }

    /// What to measure beside `crowd` on `store`. The interfaces share the stores' code, so all but
    /// Rust run only on Redis, unless both they and another store are named. The CLI also runs on
    /// its default store.
    pub(super) fn of(&self, crowd: &Crowd, store: Kind) -> Vec<(&'static Scene, Interface)> {
        let has = |names: &[&str], name| names.is_empty() || names.contains(&name);
        let are_both_named = !self.stores.is_empty() && !self.interfaces.is_empty();
        let scenes = crowd.scenes.iter();
        let pairs = scenes.flat_map(|scene| scene.interfaces.iter().map(move |it| (scene, *it)));
        let is_selected = |(scene, interface): &(&Scene, Interface)| {
            has(&self.calls, scene.call)
                && has(&self.crowds, crowd.name)
                && has(&self.stores, store.name())
                && has(&self.interfaces, interface.name())
                && (are_both_named
                    || matches!(
                        (interface, store),
                        (Rust, _) | (_, Kind::Redis) | (Cli, Kind::File)
                    ))
        };
        pairs.filter(is_selected).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &str) -> Result<Selection> {
        Selection::parse(&Vec::from_iter(words.split(' ').map(String::from)))
    }

    fn selected(words: &str, store: Kind) -> String {
        let selection = parse(words).unwrap();
        let scenes = CROWDS.iter().flat_map(|it| selection.of(it, store));
        let names = scenes.map(|(scene, interface)| format!("{}/{}", scene.call, interface.name()));
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn words_of_one_kind_add_scenes_and_those_of_another_narrow_them() {
        let both = selected("list health node", Kind::Redis);
        assert_eq!(both, "list/node health/node");
        assert_eq!(selected("permits", Kind::Etcd), "permit/rust inspect/rust");
        assert_eq!(selected("list etcd cli", Kind::Etcd), "list/cli");
        assert_eq!(selected("list etcd cli", Kind::Redis), "");
    }

    #[test]
    fn a_factor_is_read_and_an_unknown_word_is_refused() {
        assert_eq!(parse("mutex").unwrap().factor, 10);
        assert_eq!(parse("mutex x30").unwrap().factor, 30);
        assert!(parse("x0").is_err());
        assert!(parse("mutx").unwrap_err().to_string().contains("mutex"));
    }
}
