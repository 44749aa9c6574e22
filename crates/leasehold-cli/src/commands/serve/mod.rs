//! `leasehold serve [PREFIX]`

use std::{io, net::SocketAddr, sync::Arc};

use serde_json::json;
use tokio::net::TcpListener;

use self::{board::Board, secret::SecretFile, site::Site};
use crate::{
    cli::{Global, Serve},
    exit::{Exit, Problem},
    output::{Level, Reporter, escape},
    reader::Reader,
    signals,
    store::Store,
};

mod access;
mod board;
mod connections;
mod gone;
mod history;
mod jobs;
mod metrics;
mod secret;
mod site;
mod stream;
mod tables;

/// Serves the page until a signal ends it.
///
/// # Errors
///
/// It may not listen there, or the store cannot be reached at first.
pub(crate) async fn run(
    args: &Serve,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let secret = args.secret_file.as_deref();
    let secret = secret
        .map(|path| SecretFile::open(path, reporter))
        .transpose()?;
    if secret.is_none() && !args.listen.ip().is_loopback() {
        let message = format!("{} can be reached from other machines", args.listen);
        return Err(Problem::usage(message)
            .hint("require a secret with --secret-file PATH, or listen on 127.0.0.1"));
    }
    signals::until_terminated(Box::pin(serve(args, secret, global, reporter))).await
}

async fn serve(
    args: &Serve,
    secret: Option<Arc<SecretFile>>,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let refused = |error: io::Error| {
        let message = format!("cannot listen on {}: {error}", args.listen);
        Problem::usage(message).hint("choose another address with --listen IP:PORT")
    };
    let store = Store::find(global)?;
    let client = store.connect().await?;
    let listener = TcpListener::bind(args.listen).await.map_err(refused)?;
    let address: SocketAddr = listener.local_addr().map_err(refused)?;
    let mut looks = Reader::new(client.clone(), args.prefix_of_names.clone()).start();
    let mut about = store.object();
    about.insert("can_end".into(), secret.is_some().into());
    about.insert("name_prefix".into(), json!(args.prefix_of_names));
    let board = Arc::new(Board::new(about));
    let site = Arc::new(Site {
        client,
        board: Arc::clone(&board),
        prefix: args.prefix_of_names.clone(),
        secret,
        reporter: reporter.clone(),
    });
    let pages = site::router(site);
    reporter.say(
        Level::Note,
        format!("http://{address} shows the locks in {store}"),
    );
    tokio::select! { biased;
        never = connections::accept(listener, pages) => match never {},
        () = async {
            let mut has_warned = false;
            while let Some(look) = looks.recv().await {
                match look {
                    Ok(mut look) => {
                        if let Some(error) = look.jobs_denied.as_ref().filter(|_| !has_warned) {
                            reporter.say(Level::Warning, format!("job records are not shown: {error}"));
                            has_warned = true;
                        }
                        look.jobs.iter_mut().for_each(|job| args.overdue.apply(job));
                        board.take(look);
                    }
                    Err(error) => board.fail(&escape(&error.to_string())),
                }
            }
        } => Ok(Exit::YES),
    }
}
