//! Makes one client's requests choice points, and injects the chosen faults.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::clock::Clock;
use leasehold_core::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    schedule::{Choice, Point, Trace},
    world::{NAMES, SESSION},
};
use crate::ordered_queue::{Fault, Link, Rpc, Server};

/// Just below the timeout of a request.
const DELAY: Duration = Duration::from_millis(900);

/// Longer than a lease or a session.
pub(super) const OUTAGE: Duration = SESSION.saturating_add(Duration::from_secs(2));

#[derive(Debug)]
pub(super) struct Injector {
    client: usize,
    is_etcd: bool,
    clock: Clock,
    server: Arc<Server>,
    trace: Arc<Mutex<Trace>>,
    crash: CancellationToken,
    /// Cancels the client's current call.
    pub(super) call: Mutex<Option<CancellationToken>>,
    /// The faults of the set-up, in order.
    pub(super) scripted: Mutex<Vec<(Rpc, Fault)>>,
    outage_end: Mutex<Duration>,
}

impl Injector {
    pub(super) fn attach(link: &Link, is_etcd: bool, trace: Arc<Mutex<Trace>>) -> Arc<Self> {
        let injector = Arc::new(Self {
            client: link.client,
            is_etcd,
            clock: link.clock.clone(),
            server: Arc::clone(&link.server),
            trace,
            crash: link.crash.clone(),
            call: Mutex::default(),
            scripted: Mutex::default(),
            outage_end: Mutex::default(),
        });
        let for_requests = Arc::clone(&injector);
        link.script(move |rpc| for_requests.fault(Some(rpc)));
        let for_events = Arc::clone(&injector);
        link.lose_events_if(move || for_events.fault(None).is_some());
        injector
    }

    /// The fault of a request, or with `None` of a watch event.
    fn fault(&self, rpc: Option<Rpc>) -> Option<Fault> {
        let time = self.clock.now() - Instant::ORIGIN;
        let mut trace = self.trace.lock().unwrap();
        if self.is_etcd || rpc != Some(Rpc::KeepAlive) {
            trace.last_request = time;
        }
        if time < *self.outage_end.lock().unwrap() {
            return Some(Fault::RequestLost);
        }
        if !trace.is_exploring {
            let mut scripted = self.scripted.lock().unwrap();
            let at = scripted.iter().position(|it| Some(it.0) == rpc)?;
            return Some(scripted.remove(at).1);
        }
        let choices = Choice::ALL.into_iter();
        let point = Point {
            time,
            client: self.client,
            rpc,
            revision: self.server.with(|it| it.revision),
            choices: choices.filter(|it| self.offers(*it, rpc, &trace)).collect(),
        };
        match trace.choose(point)? {
            Choice::Refused => return Some(Fault::Refused),
            Choice::RequestLost if self.is_etcd && rpc.is_some_and(is_write) => {
                trace.has_parked = true;
                return Some(Fault::Parked);
            }
            Choice::RequestLost | Choice::EventLost => return Some(Fault::RequestLost),
            Choice::ReplyLost => return Some(Fault::ReplyLost),
            Choice::RequestLate => return Some(Fault::Delayed(DELAY)),
            Choice::ReplyLate => return Some(Fault::ReplyDelayed(DELAY)),
            Choice::Repeated => return Some(Fault::Repeated),
            Choice::Outage => {
                *self.outage_end.lock().unwrap() = time + OUTAGE;
                return Some(Fault::ReplyLost);
            }
            Choice::Unpark => self.server.parked.add_permits(1),
            Choice::Cancel => self.call.lock().unwrap().take()?.cancel(),
            Choice::Crash => self.crash.cancel(),
            Choice::Deletion => self
                .server
                .with(|it| it.force_release(&it.queue(NAMES[0]).entries[0])),
        }
        None
    }

    fn offers(&self, choice: Choice, rpc: Option<Rpc>, trace: &Trace) -> bool {
        let Some(rpc) = rpc else {
            return choice == Choice::EventLost;
        };
        match choice {
            // For the others, this is like a lost request.
            Choice::ReplyLost => is_write(rpc) || rpc == Rpc::KeepAlive,
            Choice::Repeated => self.is_etcd && is_write(rpc) && rpc != Rpc::Revoke,
            Choice::Unpark => trace.has_parked,
            Choice::Cancel => self.call.lock().unwrap().is_some(),
            Choice::Deletion => self.server.with(|it| it.has_entry(NAMES[0])),
            Choice::EventLost => false,
            _ => true,
        }
    }
}

const fn is_write(rpc: Rpc) -> bool {
    matches!(rpc, Rpc::Create | Rpc::Write | Rpc::Delete | Rpc::Revoke)
}
