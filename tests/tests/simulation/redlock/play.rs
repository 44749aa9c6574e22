//! Runs one schedule.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use leasehold::{Client, ErrorKind, Renew, clock::Clock};
use leasehold_testkit::UnlessBusy;
use leasehold_tests::simulated::redlock::{Link, Quorum};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    checker::{Check, Checker, Outcome},
    faults::{Fault, Kind},
    plan::{Call, MAX_TTL, Plan, Wait},
};

/// The clients have connected by then. A plan's times count from here.
const START: Duration = Duration::from_secs(1);

/// How often the checker looks at the nodes.
const SAMPLING: Duration = Duration::from_millis(100);

/// No schedule takes this long, unless a call hangs.
const LIMIT: Duration = Duration::from_secs(120);

struct Run {
    plan: Plan,
    quorum: Quorum,
    clients: Vec<Client>,
    checker: Mutex<Checker>,
}

pub(super) fn play(plan: &Plan) -> Outcome {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let run = Arc::new(Run::connect(plan).await);
        let sample = async {
            while run.quorum.now() < LIMIT {
                sleep(SAMPLING).await;
                run.checker().sample();
            }
            run.checker().report(Check::Progress, "a call hangs");
        };
        tokio::select! { biased; () = run.schedule() => {} () = sample => {} }
        run.checker().finish()
    })
}

impl Run {
    async fn connect(plan: &Plan) -> Self {
        let quorum = Quorum::new(plan.seed, plan.nodes.len(), MAX_TTL);
        for (node, skew) in plan.nodes.iter().enumerate() {
            quorum.skew(node, skew.ahead, skew.drift.into());
        }
        let mut clients = Vec::new();
        for (client, (skew, links)) in plan.clients.iter().enumerate() {
            let clock = Clock::virtual_time();
            clock.leap(skew.ahead);
            clock.differ(Duration::ZERO, skew.drift);
            let (builder, backend) = quorum.open(Link::new(2, 0), clock).await;
            clients.push(builder.build(backend).unwrap());
            for (node, link) in links.iter().enumerate() {
                quorum.link(client, node, |it| *it = *link);
            }
        }
        sleep(START - quorum.now()).await;
        let checker = Mutex::new(Checker::new(plan.clone(), quorum.clone()));
        Self {
            plan: plan.clone(),
            quorum,
            clients,
            checker,
        }
    }

    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().unwrap()
    }

    async fn schedule(self: &Arc<Self>) {
        let Plan { calls, faults, .. } = &self.plan;
        let injected =
            JoinSet::from_iter(faults.iter().map(|it| Arc::clone(self).inject(it.clone())));
        let start = |(id, call): (usize, &Call)| Arc::clone(self).call(id, *call);
        JoinSet::from_iter(calls.iter().enumerate().map(start))
            .join_all()
            .await;
        injected.join_all().await;
        // The faults are over. Every client gets the lock, once abandoned leases have expired.
        let excludes = faults.iter().any(Fault::excludes_nodes);
        let wait = MAX_TTL * if excludes { 5 } else { 2 };
        for client in 0..self.clients.len() {
            let is_killed = |it: &Fault| it.kind == Kind::KillClient && it.client == client;
            let call = Call::plain(client, wait);
            if !faults.iter().any(is_killed) && !start((calls.len() + client, &call)).await {
                self.checker()
                    .report(Check::Progress, format!("c{client} has not recovered"));
            }
        }
    }

    async fn inject(self: Arc<Self>, fault: Fault) {
        for (delay, is_on) in [(fault.at, true), (fault.span, false)] {
            sleep(delay).await;
            fault.set(&self.quorum, is_on);
            self.checker().fault(&fault, is_on);
        }
    }

    /// Returns whether the call got the lock.
    async fn call(self: Arc<Self>, id: usize, call: Call) -> bool {
        sleep(call.at).await;
        let lock = self.clients[call.client].lock(call.name);
        let lock = lock.with_ttl(call.ttl).with_renew(call.renew);
        self.checker().called(id, call);
        let result = match call.wait {
            Wait::Try => lock.try_acquire().await.unless_busy(),
            Wait::AtMost(limit) => lock.with_wait(limit).acquire().await.map(Some),
            Wait::CancelledAfter(limit) => timeout(limit, lock.acquire()).await.ok().transpose(),
        };
        let guard = result.unwrap_or_else(|error| {
            self.checker()
                .failed(id, &error, error.kind() == ErrorKind::Busy);
            None
        });
        let Some(guard) = guard else {
            self.checker().ended(id);
            return false;
        };
        self.checker().granted(id, guard);
        sleep(call.hold).await;
        let guard = self.checker().ended(id).unwrap();
        let result = if call.drops {
            guard.check()
        } else {
            guard.release().await
        };
        if let Err(error) = result {
            self.checker()
                .failed(id, &error, call.renew == Renew::Never);
        }
        true
    }
}
