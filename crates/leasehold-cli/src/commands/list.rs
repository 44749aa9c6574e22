//! `leasehold list [PREFIX]`

use leasehold::{Holder, HolderKind, JobRecord, Mode, Overview, Status};
use serde_json::Value;

use super::{show, table::table};
use crate::{
    cli::{Global, List},
    duration,
    exit::{Exit, Problem},
    output::{self, Level, Reporter, escape, word},
    records,
    store::Store,
};

/// Lists what is held or waited for.
///
/// # Errors
///
/// It cannot be found out.
pub(crate) async fn run(
    args: &List,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let store = Store::find(global)?;
    let client = store.connect().await?;
    let prefix = &args.prefix_of_names;
    let Overview {
        locks,
        jobs,
        incomplete: missing,
        ..
    } = client.overview(prefix).await?;
    if global.json {
        let object = |lock: &Status| show::object(lock, records::find(&jobs, &lock.name));
        let locks: Vec<Value> = locks.iter().map(object).map(Value::Object).collect();
        let mut object = store.object();
        object.insert("locks".into(), locks.into());
        if let Some(error) = &missing {
            object.insert("incomplete".into(), error.to_string().into());
        }
        output::json(object)?;
    } else if locks.is_empty() && missing.is_none() {
        let which = match prefix.as_str() {
            "" => String::new(),
            prefix => format!(" that begins with {}", word(prefix)),
        };
        output::data(&format!(
            "no lock{which} is held or waited for in {store}\n"
        ))?;
    } else if !locks.is_empty() {
        reporter.say(Level::Info, format!("locks in {store}"));
        output::data(&text(&locks, &jobs, global.verbose > 0))?;
    }
    missing.map_or(Ok(Exit::YES), |error| {
        Err(Problem::from(error).hint("the list is incomplete: locks in these slots are not shown"))
    })
}

/// A line for each holder: name, how it is held, what is left, since when, how many wait, who.
fn text(locks: &[Status], jobs: &[JobRecord], owners: bool) -> String {
    let mut rows = Vec::new();
    for lock in locks {
        let (name, waiting) = (word(&lock.name), lock.waiting().to_string());
        if lock.holders.is_empty() {
            let none = || "-".to_owned();
            let (run, owner) = (String::new(), String::new());
            rows.push([
                name.clone(),
                none(),
                none(),
                String::new(),
                waiting.clone(),
                none(),
                run,
                owner,
            ]);
        }
        for holder in &lock.holders {
            let left = holder.remaining;
            let job = records::find(jobs, &lock.name);
            let run = records::run_of(holder, job);
            rows.push([
                name.clone(),
                mode(holder),
                left.map_or_else(|| "for ever".into(), duration::show),
                show::age(holder, job),
                waiting.clone(),
                holder.to_string(),
                run.map(records::outcome).unwrap_or_default(),
                if owners {
                    escape(&holder.value)
                } else {
                    String::new()
                },
            ]);
        }
    }
    let head = [
        "NAME", "MODE", "LEFT", "HELD FOR", "WAITING", "HOLDER", "JOB", "OWNER",
    ];
    table("", head, &rows)
}

/// How it is held, in one word.
fn mode(holder: &Holder) -> String {
    match (holder.kind, holder.mode) {
        (HolderKind::Kept, _) => "kept".into(),
        (HolderKind::WrongType, _) => "no lock".into(),
        (_, Mode::Exclusive) => "exclusive".into(),
        (_, Mode::Read) => "read".into(),
        (_, Mode::Permit { limit, weight }) => format!("{weight}/{limit}"),
        _ => "?".into(),
    }
}
