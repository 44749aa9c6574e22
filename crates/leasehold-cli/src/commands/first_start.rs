//! `leasehold first-start`

use crate::{
    cli::Global,
    exit::{Exit, Problem},
    output::{Level, Reporter},
    store::Store,
};

/// Declares that the nodes of a `redlock://` URL have just been started for the first time.
///
/// # Errors
///
/// One of them is unavailable, or has given locks before.
pub(crate) async fn run(global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let store = Store::find(global)?;
    store.first_start().await?;
    reporter.say(
        Level::Info,
        format!("declared: {store} has never been used"),
    );
    Ok(Exit::YES)
}
