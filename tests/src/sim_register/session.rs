//! A connection like the PostgreSQL backend's: concurrent requests form one transaction, which
//! draws one number, and which is refused, delayed or lost as a whole.

use std::{any::Any, mem, sync::Mutex, time::Duration};

use leasehold::backend::Failure;
use tokio::{sync::oneshot, time::sleep};

use super::{Shelf, Way};

type Rows = Box<dyn Any + Send>;
type Statement = Box<dyn FnOnce(&Shelf) -> Rows + Send>;
type Reply = oneshot::Sender<Result<Rows, Failure>>;

#[derive(Default)]
pub(super) struct Session {
    queued: Mutex<Vec<(Statement, Reply)>>,
    /// Identifies the server by its floor. Locked during a transaction.
    server: tokio::sync::Mutex<u64>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Way {
    /// Sends a request, with the next batch if the server takes batches.
    pub(super) async fn send<T: Send + 'static>(
        &self,
        request: impl FnOnce(&Shelf) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let Some(per_row) = self.shelf.server.batches else {
            return self.carry(request).await;
        };
        let (reply, answer) = oneshot::channel();
        let statement: Statement = Box::new(|shelf| Box::new(request(shelf)));
        if self.session.push(statement, reply) == 1 {
            tokio::spawn(self.clone().transact(per_row));
        }
        let closed = |_| Failure::unavailable("the connection was closed");
        Ok(*answer.await.map_err(closed)??.downcast().unwrap())
    }

    async fn transact(self, per_row: Duration) {
        let mut server = self.session.server.lock().await;
        let batch = mem::take(&mut *self.session.queued.lock().unwrap());
        let (statements, replies): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        sleep(per_row * replies.len() as u32).await;
        let connected = *server;
        let outcome = self.carry(move |shelf| shelf.transact(connected, statements));
        match outcome.await {
            Ok(Ok(answers)) => {
                for (reply, rows) in replies.into_iter().zip(answers) {
                    let _ = reply.send(Ok(rows));
                }
            }
            // Writes that were drafted before the failover fail. Otherwise their tokens could
            // repeat, which is a documented limitation.
            Ok(Err(promoted)) => {
                sleep(Duration::from_millis(1)).await;
                self.session.queued.lock().unwrap().clear();
                *server = promoted;
            }
            Err(failure) => {
                for reply in replies {
                    let _ = reply.send(Err(failure.clone()));
                }
            }
        }
    }
}

impl Session {
    /// Returns the size of the next batch.
    fn push(&self, statement: Statement, reply: Reply) -> usize {
        let mut queued = self.queued.lock().unwrap();
        queued.push((statement, reply));
        queued.len()
    }
}

impl Shelf {
    /// Loses the commits of the next `lag`. The sequence stays ahead, as if set to the clock.
    pub(super) async fn fail_over(&self, lag: Duration) {
        let replicated = self.values.lock().unwrap().values.clone();
        sleep(lag).await;
        let mut values = self.values.lock().unwrap();
        values.values = replicated;
        values.floor = values.next();
    }

    /// Fails with the current server if that is not the `connected` one.
    fn transact(&self, connected: u64, statements: Vec<Statement>) -> Result<Vec<Rows>, u64> {
        let mut values = self.values.lock().unwrap();
        if values.floor != connected {
            return Err(values.floor);
        }
        values.next();
        values.in_batch = true;
        drop(values);
        let answers = statements.into_iter().map(|it| it(self)).collect();
        self.values.lock().unwrap().in_batch = false;
        Ok(answers)
    }
}
