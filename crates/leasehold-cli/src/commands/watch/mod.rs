//! `leasehold watch [PREFIX]`

use crate::{
    cli::{Global, Watch},
    exit::{Exit, Problem},
    output::{Reporter, Screen},
    reader::Reader,
    signals,
    store::Store,
};

mod lines;
mod live;
mod table;

/// Shows all locks and what happens to them, until a key or a signal ends it.
///
/// # Errors
///
/// The store cannot be reached at first, or nothing can be printed.
pub(crate) async fn run(
    args: &Watch,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let is_live = Screen::is_there() && !global.json;
    let watch = Box::pin(async {
        let store = Store::find(global)?;
        let client = store.connect().await?;
        let reader = Reader::new(client.clone(), args.prefix_of_names.clone());
        if is_live {
            live::run(reader, client, &store).await
        } else {
            lines::run(reader, reporter).await
        }
    });
    if is_live {
        // The screen is restored when the future is dropped.
        signals::until_terminated(watch).await
    } else {
        watch.await
    }
}
