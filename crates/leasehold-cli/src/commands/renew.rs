//! `leasehold renew LEASE`

use leasehold::{Error, Lease, Ttl};

use super::lease;
use crate::{
    cli::{Global, Renew, Waiting},
    exit::{Exit, Problem},
    output::{self, Reporter},
    store::Store,
    time::CLOCK,
};

/// Renews a lease and prints it as it is now; if that fails, as it was, so that a script that puts
/// what is printed in place of its lease still has one to release.
///
/// # Errors
///
/// It was lost, or the store does not answer.
pub(crate) async fn run(
    args: &Renew,
    global: &Global,
    reporter: &Reporter,
) -> Result<Exit, Problem> {
    let given = lease::read(&args.lease)?;
    match renew(&given, args, global, reporter).await {
        Ok(()) => Ok(Exit::YES),
        Err(problem) => {
            if !global.json {
                output::data(&format!("{given}\n"))?;
            }
            Err(problem)
        }
    }
}

async fn renew(
    given: &Lease,
    args: &Renew,
    global: &Global,
    reporter: &Reporter,
) -> Result<(), Problem> {
    let ttl = args.ttl.unwrap_or(given.ttl().get());
    Ttl::new(ttl).map_err(Error::from)?;
    let store = Store::find(global)?;
    let client = store.wait_for(Waiting::NOT, reporter).await?;
    let asked = CLOCK.now();
    let renewed = client.renew(given, ttl).await;
    let renewed = renewed?;
    output::data(&lease::text(&renewed, asked, global.json))
}
