//! Finds out whether a silent store is overloaded. An attempt is abandoned at its timeout, so its
//! late reply is never seen. A probe is a read that waits much longer.

use std::{sync::Arc, time::Duration};

use leasehold_core::Name;

use crate::{
    backend::{CallContext, hedge},
    driver::Driver,
    task::spawn_on,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Reads `name` in the background, unless a probe is in flight or has just begun.
pub(super) fn start(driver: &Driver, name: &Name) {
    let Ok(turn) = Arc::clone(&driver.shared.admission.probe).try_lock_owned() else {
        return;
    };
    let shared = Arc::clone(&driver.shared);
    let name = name.clone();
    spawn_on(&driver.runtime, async move {
        let clock = &shared.clock;
        let probe = async {
            let sent = clock.now();
            let cx = &CallContext::NORMAL.urgent(TIMEOUT);
            let read = shared.backend.inspect(cx, &name);
            if let Some(Ok(_)) = clock.within(TIMEOUT, read).await {
                let now = clock.now();
                shared.admission.update(|it| it.window.probed(sent, now));
            }
            clock.sleep_until(sent.after(hedge::DELAY)).await;
        };
        tokio::select! { biased; () = shared.pending.idle() => {} () = probe => {} }
        drop(turn);
    });
}
