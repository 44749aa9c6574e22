//! Tries the store once, so that a wrong address or password shows before the first job is due.

use crate::{
    cli::Global,
    exit::{Exit, Problem},
    output::{Level, Reporter},
    store::Store,
};

/// Connects, and reads the lock `name`. A failure is only a warning, because the store may be back
/// in time for the jobs.
pub(super) async fn run(
    name: Option<&str>,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let store = Store::find(global)?;
    let probe = async {
        let client = store.connect().await?;
        if let Some(name) = name {
            client.inspect(name).await?;
        }
        Ok::<_, Problem>(())
    };
    match Box::pin(probe).await {
        Ok(()) => reporter.say(Level::Info, format!("{store} is available")),
        Err(problem) => {
            let message =
                format!("cannot use the store: {problem}; each job will try again when it is due");
            reporter.say_hinted(Level::Warning, &message, problem.hint.as_deref());
        }
    }
    Ok(Exit::YES)
}
