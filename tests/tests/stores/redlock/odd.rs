//! Nodes that are as others, but for one thing.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use leasehold::{
    Client, ErrorKind,
    backend::{
        BoxFuture, Cursor, Failure, Name, Owner, Released, Renewal, Renewed, Request, Status,
        node::{
            HandshakeRequest, Mark, Names, Node, NodeEvent, NodeRuntime, Notify, QueueState,
            Queueing, Session, Vote,
        },
        redlock::{Redlock, Settings},
    },
};
use leasehold_testkit::UnlessBusy;
use tokio::sync::mpsc;

use super::Nodes;
use crate::common::{SOON, assert_error, cycle};

#[derive(Clone, Copy, Debug)]
enum Oddity {
    /// Its clock is ahead by so many microseconds.
    Ahead(u64),
    /// Whoever asks it to raise its counter gets no answer.
    SilentRaises,
    /// It is slow to give a lease again.
    SlowRestores,
    /// The first release is delayed by so many milliseconds, and then its reply by so many.
    SlowFirstRelease(u64, u64),
}

#[derive(Debug)]
struct OddNode(Arc<dyn Node>, Oddity);

#[derive(Debug)]
struct OddSession(Arc<dyn Session>, Oddity, OnceLock<()>);

impl Node for OddNode {
    fn address(&self) -> String {
        self.0.address()
    }

    fn runtime(&self) -> NodeRuntime {
        self.0.runtime()
    }

    fn events(&self) -> mpsc::Receiver<NodeEvent> {
        self.0.events()
    }

    fn session(&self) -> BoxFuture<'_, Result<Arc<dyn Session>, Failure>> {
        Box::pin(async {
            let session = self.0.session().await?;
            Ok(Arc::new(OddSession(session, self.1, OnceLock::new())) as Arc<dyn Session>)
        })
    }
}

impl Session for OddSession {
    fn run(&self) -> &str {
        self.0.run()
    }

    fn has_replicas(&self) -> bool {
        self.0.has_replicas()
    }

    fn ended(&self) -> BoxFuture<'_, ()> {
        self.0.ended()
    }

    fn handshake<'a>(&'a self, how: HandshakeRequest<'a>) -> BoxFuture<'a, Result<Mark, Failure>> {
        Box::pin(async move {
            let mut mark = self.0.handshake(how).await?;
            if let Oddity::Ahead(micros) = self.1 {
                mark.now += micros;
            }
            Ok(mark)
        })
    }

    fn listen<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<bool, Failure>> {
        self.0.listen(request)
    }

    fn vote<'a>(
        &'a self,
        request: &'a Request,
        how: Queueing,
    ) -> BoxFuture<'a, Result<(Vote, QueueState), Failure>> {
        self.0.vote(request, how)
    }

    fn raise<'a>(&'a self, renewal: &'a Renewal) -> BoxFuture<'a, Result<bool, Failure>> {
        match self.1 {
            Oddity::SilentRaises => Box::pin(async { Err(Failure::no_answer("lost on its way")) }),
            _ => self.0.raise(renewal),
        }
    }

    fn extend<'a>(
        &'a self,
        renewals: &'a [Renewal],
        restore: bool,
    ) -> BoxFuture<'a, Vec<Result<Renewed, Failure>>> {
        Box::pin(async move {
            if restore && matches!(self.1, Oddity::SlowRestores) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            self.0.extend(renewals, restore).await
        })
    }

    fn release<'a>(
        &'a self,
        name: &'a Name,
        owner: &'a Owner,
        notify: Notify,
    ) -> BoxFuture<'a, Result<Released, Failure>> {
        let (Oddity::SlowFirstRelease(request, reply), Ok(())) = (self.1, self.2.set(())) else {
            return self.0.release(name, owner, notify);
        };
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(request)).await;
            let answer = self.0.release(name, owner, notify).await;
            tokio::time::sleep(Duration::from_millis(reply)).await;
            answer
        })
    }

    fn inspect<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Status, Failure>> {
        self.0.inspect(name)
    }

    fn withdraw<'a>(&'a self, name: &'a Name, owner: &'a Owner, ticket: u64) -> BoxFuture<'a, ()> {
        self.0.withdraw(name, owner, ticket)
    }

    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        cursor: Option<&'a Cursor>,
    ) -> BoxFuture<'a, Result<Names, Failure>> {
        self.0.scan(prefix, cursor)
    }

    fn statuses<'a>(&'a self, names: &'a [Name]) -> BoxFuture<'a, Result<Vec<Status>, Failure>> {
        self.0.statuses(names)
    }

    fn force_release<'a>(
        &'a self,
        name: &'a Name,
        observed: &'a str,
    ) -> BoxFuture<'a, Result<bool, Failure>> {
        self.0.force_release(name, observed)
    }
}

/// A client to which the nodes are odd in these ways.
async fn client(nodes: &Nodes, oddities: [Option<Oddity>; 3]) -> Client {
    let odd = |(node, oddity): (Arc<dyn Node>, Option<Oddity>)| match oddity {
        Some(oddity) => Arc::new(OddNode(node, oddity)) as Arc<dyn Node>,
        None => node,
    };
    let nodes = nodes.0.nodes().into_iter().zip(oddities).map(odd).collect();
    let settings = Settings::new().with_connect_timeout(SOON);
    let store = Redlock::connect(nodes, settings).await.unwrap();
    Client::new(store).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_is_off_has_no_vote() {
    let mut nodes = Nodes::start(3);
    let hour = Oddity::Ahead(3_600_000_000);
    let client = client(&nodes, [Some(hour), None, None]).await;
    let guard = client.lock("clocks").acquire().await.unwrap();
    let status = client.inspect("clocks").await.unwrap();
    let reason = status.nodes[0].no_vote.as_deref().unwrap_or_default();
    assert!(reason.contains("clock"), "{status:?}");
    guard.release().await.unwrap();
    nodes.server(1).kill();
    let error = client
        .lock("clocks")
        .try_acquire()
        .await
        .unless_busy()
        .unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "its clock is more than");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raise_without_an_answer_does_not_count() {
    let mut nodes = Nodes::start(3);
    let usual = nodes.client().await;
    // The first node has given far more than the second, and the third is unavailable: both are needed.
    let mut slot = None;
    super::until("the first node has given the lock", async || {
        cycle(&usual.lock("raised")).await;
        let fields = nodes.0.0[0].cli(&["HKEYS", "lock:~votes"]);
        let mut fields = fields.lines().map(str::to_owned);
        slot = fields.find(|field| field.parse::<u16>().is_ok());
        slot.is_some()
    })
    .await;
    let slot = slot.unwrap();
    nodes.0.0[0].cli(&["HINCRBY", "lock:~votes", &slot, "3600000000"]);
    nodes.server(2).kill();
    let silent = client(&nodes, [None, Some(Oddity::SilentRaises), None]).await;
    let asked = silent.lock("raised").with_ttl(Duration::from_secs(5));
    assert!(
        asked.try_acquire().await.was_busy(),
        "granted without the counter raised"
    );
    cycle(&usual.lock("raised")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_given_again_after_its_release() {
    let nodes = Nodes::start(3);
    let client = client(&nodes, [Some(Oddity::SlowRestores), None, None]).await;
    let lock = client.lock("again").with_ttl(Duration::from_secs(60));
    let guard = lock.acquire().await.unwrap();
    nodes.all_have("again", guard.owner().as_str()).await;
    nodes.0.0[0].cli(&["DEL", "lock:again"]);
    guard.extend(Duration::from_secs(60)).await.unwrap();
    guard.release().await.unwrap();
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    // Sooner than the lease would end.
    let nothing_left = nodes.none_has("again");
    let in_time = tokio::time::timeout(Duration::from_secs(30), nothing_left).await;
    in_time.expect("a lease was given again after its release");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_a_release_that_split_a_bare_majority_report_no_loss() {
    let nodes = Nodes::start(3);
    let slow = |request, reply| Some(Oddity::SlowFirstRelease(request, reply));
    let client = client(&nodes, [slow(0, 2000), slow(2000, 0), None]).await;
    let lock = client.lock("split").with_ttl(Duration::from_secs(60));
    let guard = lock.acquire().await.unwrap();
    nodes.all_have("split", guard.owner().as_str()).await;
    nodes.0.0[2].cli(&["DEL", "lock:split"]);
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slow_reply_that_decides_a_release_reports_the_loss() {
    let nodes = Nodes::start(3);
    let slow = Some(Oddity::SlowFirstRelease(0, 2000));
    let client = client(&nodes, [None, slow, None]).await;
    let lock = client.lock("decided").with_ttl(Duration::from_secs(60));
    let guard = lock.acquire().await.unwrap();
    nodes.all_have("decided", guard.owner().as_str()).await;
    for server in &nodes.0.0[..2] {
        server.cli(&["DEL", "lock:decided"]);
    }
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_request_to_a_bare_majority_reports_no_loss() {
    let nodes = Nodes::start(3);
    let slow = Some(Oddity::SlowFirstRelease(3000, 0));
    let client = client(&nodes, [None, slow, None]).await;
    let lock = client.lock("bare").with_ttl(Duration::from_secs(60));
    let guard = lock.acquire().await.unwrap();
    nodes.all_have("bare", guard.owner().as_str()).await;
    nodes.0.0[2].cli(&["DEL", "lock:bare"]);
    guard.release().await.unwrap();
}
