//! `leasehold status NAME`

use super::show;
use crate::{
    cli::{Global, Status},
    exit::{Exit, Problem},
    output::{self, Level, Talk},
    store::Store,
};

/// Shows who holds a lock and who waits for it.
///
/// # Errors
///
/// It cannot be found out.
pub(crate) async fn run(args: &Status, global: &Global, talk: &Talk) -> Result<Exit, Problem> {
    let store = Store::find(global, talk)?;
    let client = store.connect().await?;
    let status = client.inspect(&args.name).await;
    let status = status?;
    if global.json {
        let mut object = store.object();
        object.extend(show::object(&status));
        output::json(object)?;
    } else {
        talk.say(Level::Info, format!("asked {store}"));
        output::data(&show::text(&status, &store, global.verbose > 0))?;
    }
    Ok(if status.is_free() {
        Exit::NO
    } else {
        Exit::YES
    })
}
