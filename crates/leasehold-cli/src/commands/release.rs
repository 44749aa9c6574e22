//! `leasehold release LEASE` and `leasehold release --force NAME`

use leasehold::{Client, Holder, HolderKind, Lease};
use serde_json::{Map, Value};

use super::{eviction, lease, show};
use crate::{
    check,
    cli::{Global, Release, Waiting},
    exit::{Exit, Problem},
    output::{self, Level, Reporter, lock, with_name, word},
    store::Store,
    wait::not_a_lock,
};

/// Releases a lock.
///
/// # Errors
///
/// It was not held any more, or the store does not answer.
pub(crate) async fn run(
    args: &Release,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let given = args.lease.as_deref().map(given).transpose()?;
    let store = Store::find(global)?;
    let client = store.wait_for(Waiting::NOT, reporter).await?;
    if let Some(name) = &args.force {
        return force(&client, &store, name, args, global.json, reporter).await;
    }
    if let Some(given) = given {
        let released = client.release(given).await;
        released?;
    }
    if global.json {
        output::json(Map::from_iter([("released".into(), true.into())]))?;
    }
    Ok(Exit::YES)
}

/// Reads the lease. Who gives a name instead means the lock, whoever holds it.
fn given(text: &str) -> Result<Lease, Problem> {
    lease::read(text).map_err(|problem| {
        if text == "-" || text.starts_with("lease1:") || check::name(text).is_err() {
            return problem;
        }
        let command = with_name("leasehold release --force NAME --yes", text);
        let name = word(text);
        problem.hint(format!(
            "to force-release the lock {name}, which stops its holder: {command}"
        ))
    })
}

/// Ends what holds `name`, and says whom that hit.
async fn force(
    client: &Client,
    store: &Store,
    name: &str,
    args: &Release,
    json: bool,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let holders = client.inspect(name).await?.holders;
    if holders.iter().any(|it| it.kind == HolderKind::WrongType) {
        return Err(not_a_lock(name, &holders));
    }
    let mut hit = Vec::new();
    let mut ended = |victim: &Holder| {
        let message = format!("{}: force-released {victim}", lock(name));
        // Nothing in the store tells a holder that has stopped from one whose lease has ended.
        let hint = "its work may still be running, so check that it has stopped";
        let may_run = victim.kind != HolderKind::Kept;
        reporter.say_hinted(Level::Note, &message, may_run.then_some(hint));
        hit.push(Value::from(victim.value.as_str()));
    };
    let victims = choose(&holders, name, args)?;
    let say = |level, text| reporter.say(level, text);
    eviction::evict_all(client, name, &victims, &say, &mut ended).await?;
    let exit = if hit.is_empty() { Exit::NO } else { Exit::YES };
    if exit == Exit::NO {
        let how = match show::held(&holders) {
            Some(held) if args.owner.is_some() => format!("{held}, and not by that owner"),
            _ => format!("not held in {store}"),
        };
        reporter.say(Level::Note, format!("{} is {how}", lock(name)));
    }
    if json {
        output::json(Map::from_iter([
            ("released".into(), (exit == Exit::YES).into()),
            ("owners".into(), hit.into()),
        ]))?;
    }
    Ok(exit)
}

/// Whom it is to hit.
fn choose<'a>(
    holders: &'a [Holder],
    name: &str,
    args: &Release,
) -> Result<Vec<&'a Holder>, Problem> {
    if let Some(owner) = &args.owner {
        return Ok(holders
            .iter()
            .filter(|holder| holder.value == *owner)
            .collect());
    }
    if holders.len() > 1 && !args.all {
        let message = format!("{} has {} holders", lock(name), holders.len());
        let hint = "select one with --owner (see leasehold status -v), or use --all";
        return Err(Problem::usage(message).hint(hint));
    }
    Ok(holders.iter().collect())
}
