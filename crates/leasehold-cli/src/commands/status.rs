//! `leasehold status NAME`

use super::show;
use crate::{
    cli::{Global, Status},
    exit::{Exit, Problem},
    output::{self, Level, Reporter},
    records,
    store::Store,
};

/// Shows who holds a lock and who waits for it.
///
/// # Errors
///
/// It cannot be found out.
pub(crate) async fn run(
    args: &Status,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let store = Store::find(global)?;
    let client = store.connect().await?;
    let (status, job, pause) = tokio::join!(
        client.inspect(&args.name),
        client.job(&args.name),
        client.job_pause(&args.name)
    );
    // A client may be allowed to read the lock, and not its record.
    let job =
        job.inspect_err(|error| reporter.say(Level::Debug, format!("no job record: {error}")));
    let (status, job) = (status?, job.ok().flatten());
    let pause = pause.unwrap_or_else(|_| job.as_ref()?.pause.clone());
    if global.json {
        let mut object = store.object();
        object.extend(show::object(&status, job.as_ref()));
        object.extend(pause.map(|it| ("pause".into(), records::pause_object(&it))));
        output::json(object)?;
    } else {
        reporter.say(Level::Info, format!("asked {store}"));
        let mut text = show::text(&status, job.as_ref(), &store, global.verbose > 0);
        text.extend(pause.as_ref().map(|it| records::pause_line(&args.name, it)));
        output::data(&text)?;
    }
    Ok(if status.is_free() {
        Exit::NO
    } else {
        Exit::YES
    })
}
