//! Rejects a run that would wait for a lock which an enclosing run holds.

use leasehold::{Client, Holder, HolderKind};

use crate::{child::guard, env, exit::Problem, os::processes, output::lock};

/// Recognises enclosing runs by `LEASEHOLD_HELD`.
///
/// # Errors
///
/// One of them holds one of `names`, or the store is unavailable.
pub(crate) async fn check_environment(client: &Client, names: &[String]) -> Result<(), Problem> {
    let owners = env::held();
    for name in names.iter().filter(|_| !owners.is_empty()) {
        let holders = client.inspect(name).await?.holders;
        if holders.iter().any(|holder| owners.contains(&holder.value)) {
            return Err(refusal(name));
        }
    }
    Ok(())
}

/// Recognises enclosing runs by the process tree, which survives `sudo` and `env -i`. That is slow
/// to read, so it is only worth calling for a contended lock.
pub(crate) async fn find_ancestor(client: &Client, names: &[String]) -> Option<Problem> {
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
            let is_named = own.any(|it| it.trim_prefix("--also=") == name);
            if is_named
                && let Ok(status) = client.inspect(name).await
                && status.holders.iter().any(is_ancestor)
            {
                return Some(refusal(name));
            }
        }
    }
    None
}

fn refusal(name: &str) -> Problem {
    let message = format!("{} is already held by an enclosing run", lock(name));
    Problem::usage(message).hint("run the inner command without leasehold, or under another name")
}
