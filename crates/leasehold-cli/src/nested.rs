//! Rejects a run that would wait for a lock which an enclosing run holds.

use std::collections::BTreeSet;

use leasehold::{Client, Holder, HolderKind};

use crate::{child::guard, env, exit::Problem, os::processes, output::lock};

/// Recognises enclosing runs by `LEASEHOLD_HELD`.
///
/// # Errors
///
/// They hold one of `names`, or all if `is_any` one is enough. Or the store is unavailable.
pub(crate) async fn check_environment(
    client: &Client,
    names: &[String],
    is_any: bool,
) -> Result<(), Problem> {
    let (owners, mut held) = (env::held(), BTreeSet::new());
    for name in names.iter().filter(|_| !owners.is_empty()) {
        let holders = client.inspect(name).await?.holders;
        if holders.iter().any(|holder| owners.contains(&holder.value)) {
            held.insert(name);
        }
    }
    refusal(&held, names, is_any).map_or(Ok(()), Err)
}

/// Recognises enclosing runs by the process tree, which survives `sudo` and `env -i`. That is slow
/// to read, so it is only worth calling for a contended lock.
pub(crate) async fn find_ancestor(
    client: &Client,
    names: &[String],
    is_any: bool,
) -> Option<Problem> {
    let mut held = BTreeSet::new();
    let host = rustix::system::uname();
    let host = host.nodename().to_string_lossy();
    for pair in processes::ancestors().windows(2) {
        let ((_, child), (pid, arguments)) = (&pair[0], &pair[1]);
        // Other ancestors, such as a shell after `leasehold acquire`, can release meanwhile.
        if child.get(1).is_none_or(|it| it != guard::ARGUMENT) {
            continue;
        }
        let is_ancestor = |holder: &Holder| {
            let owner = holder.owner().filter(|_| holder.kind == HolderKind::Held);
            owner.is_some_and(|it| it.pid() == *pid && it.host() == host)
        };
        for name in names {
            // Two containers can share a host name and a process id.
            let mut own = arguments.iter().take_while(|it| *it != "--");
            let is_named = own.any(|it| it.trim_prefix("--also=").trim_prefix("--or=") == name);
            if is_named
                && let Ok(status) = client.inspect(name).await
                && status.holders.iter().any(is_ancestor)
            {
                held.insert(name);
            }
        }
    }
    refusal(&held, names, is_any)
}

/// Refuses a run that cannot go on while the enclosing runs have the `held` names.
fn refusal(held: &BTreeSet<&String>, names: &[String], is_any: bool) -> Option<Problem> {
    let name = held
        .first()
        .filter(|_| !is_any || held.len() == names.len())?;
    let message = format!("{} is already held by an enclosing run", lock(name));
    let hint = "run the inner command without leasehold, or under another name";
    Some(Problem::usage(message).hint(hint))
}
