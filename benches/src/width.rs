//! How the cost of each feature grows, through each interface, from a usual size to a large one.
//!
//! `RESULTS.md` describes the method, and [`worker`] the protocol of the measured processes.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::deployments::Kind;

use self::{
    cost::{Cost, Row},
    crowd::Gathering,
    scenes::{CROWDS, Crowd, Scene, Selection},
    store::Store,
    worker::{Interface, Worker},
};
use crate::report::Report;

pub(crate) mod cli;
mod cost;
mod crowd;
pub(crate) mod rust;
mod scenes;
mod store;
mod worker;

/// The lock that every worker's calls are about.
const NAME: &str = "orders";

/// What the names of a crowd's locks and jobs begin with.
const OTHERS: &str = "users/";

/// The limit of the semaphore, which no crowd reaches.
const PERMITS: u32 = 1_000_000;

/// Measures the scenes that `words` select, or all of them.
pub(crate) async fn measure(words: &[String], report: &mut Report) -> Result<()> {
    let selection = Selection::parse(words)?;
    let (mut rows, mut failures) = (Vec::new(), 0);
    println!("{}", cost::HEADER);
    for kind in Kind::with("any") {
        let mut crowds = Vec::from_iter(CROWDS.iter().map(|it| (it, selection.of(it, kind))));
        crowds.retain(|(_, scenes)| !scenes.is_empty());
        if crowds.is_empty() {
            continue;
        }
        let store = Store::start(kind).await?;
        for (crowd, scenes) in crowds {
            let sizes = [1, selection.factor].map(|it| it * crowd.usual_on(kind));
            for row in beside(crowd, sizes, &scenes, &store, report.rounds).await {
                match row {
                    Ok(row) => {
                        println!("{row}");
                        rows.push(row);
                    }
                    Err(error) => {
                        println!("{}, {}: {error:#}", kind.name(), crowd.name);
                        failures += 1;
                    }
                }
            }
        }
    }
    println!("\nThe worst first:\n\n{}", cost::HEADER);
    rows.sort_by(|a, b| b.excess().total_cmp(&a.excess()));
    for row in &rows {
        println!("{row}");
    }
    ensure!(failures == 0, "{failures} measurements failed; see above");
    ensure!(!rows.is_empty(), "no scene matches all of {words:?}");
    println!("\nThe worst of each scene:");
    for (at, row) in rows.iter().enumerate() {
        if !rows[..at].iter().any(|worse| worse.is_of_scene(row)) {
            report.row("width", cost::HEADER, &row.to_string());
        }
    }
    Ok(())
}

/// Measures the `scenes` beside one crowd, which grows from the first size to the second.
async fn beside(
    crowd: &'static Crowd,
    sizes: [usize; 2],
    scenes: &[(&'static Scene, Interface)],
    store: &Store,
    rounds: usize,
) -> Vec<Result<Row>> {
    let mut scenes = scenes.to_vec();
    scenes.retain(|(scene, _)| crowd.runs_on(store) && scene.runs_on(store));
    if scenes.is_empty() {
        return Vec::new();
    }
    let at_both_sizes = async {
        let mut gathering = Gathering::new(crowd.member, &store.direct_url).await?;
        let mut costs = [Vec::new(), Vec::new()];
        for (size, costs) in sizes.into_iter().zip(&mut costs) {
            gathering.grow_to(size).await?;
            costs.extend(scenes.iter().map(|&(scene, interface)| {
                let worker = Worker::start(interface, &store.url, scene, size);
                let cost = worker.and_then(|it| Cost::measure(it, store, rounds));
                cost.with_context(|| format!("{} in {} at {size}", scene.call, interface.name()))
            }));
        }
        gathering.disperse().await?;
        anyhow::Ok(costs)
    };
    let [usual, large] = match at_both_sizes.await {
        Ok(costs) => costs,
        Err(error) => return vec![Err(error.context("the crowd failed"))],
    };
    let row = |((scene, interface), (usual, large)): (_, (Result<Cost>, Result<Cost>))| {
        Ok(Row {
            scene,
            crowd,
            store: store.kind,
            interface,
            sizes,
            costs: [usual?, large?],
        })
    };
    let costs = usual.into_iter().zip(large);
    scenes.into_iter().zip(costs).map(row).collect()
}
