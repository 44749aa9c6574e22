//! Replaces a connection that has gone silent, without giving up on its query.
//!
//! A login takes several round trips, so on a slow network the query's reply comes first. A slow
//! server shows the query as running. In both cases the connection stays.

use std::{collections::VecDeque, time::Duration};

use leasehold_core::Instant;
use tokio::sync::{Mutex, mpsc};

use super::{
    backlog, batch,
    config::Config,
    connection::{Connection, hosts},
    executor::{Statement, by_tag},
    failure::{self, Error, Remedy},
    session::Order,
};
use crate::backend::{Demand, Failure, Sent, common::connection::stall, hedge};

/// The orders that a session has not begun.
pub(super) struct Inbox {
    pub(super) waiting: VecDeque<Order>,
    orders: mpsc::UnboundedReceiver<Order>,
}

impl Inbox {
    pub(super) const fn new(orders: mpsc::UnboundedReceiver<Order>) -> Self {
        let waiting = VecDeque::new();
        Self { waiting, orders }
    }

    /// `None` once the store is closed. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Order> {
        match self.waiting.pop_front() {
            None => self.orders.recv().await,
            order => order,
        }
    }

    /// Waits until there is a statement, or the store is closed. Cancel safe.
    pub(super) async fn until_statement(&mut self) {
        while !(self.waiting.iter()).any(|it| matches!(it, Order::Execute(_)))
            && let Some(order) = self.orders.recv().await
        {
            self.waiting.push_back(order);
        }
    }

    pub(super) fn try_next(&mut self) -> Option<Order> {
        (self.waiting.pop_front()).or_else(|| self.orders.try_recv().ok())
    }

    pub(super) fn is_closed(&self) -> bool {
        self.orders.is_closed()
    }

    /// Fails the statements that `selects` picks, and forgets those without a caller.
    pub(super) fn refuse(&mut self, failure: &Failure, selects: fn(&Statement) -> bool) {
        let mut kept = VecDeque::new();
        while let Some(order) = self.try_next() {
            match order {
                Order::Execute(it) if it.reply.is_closed() || selects(&it) => {
                    let _ = it.reply.send(Err(failure.clone().into()));
                }
                order => kept.push_back(order),
            }
        }
        self.waiting = kept;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.orders.is_empty()
    }
}

/// A server and a connection to take over from one whose query, `sent` then, is overdue. It is
/// opened if others wait or a lock is held, or after half the call timeout: then it is ready for the
/// withdrawal of a call that times out. `None` once the store is closed or idle.
pub(super) async fn replacement(
    config: &Config,
    id: u64,
    sent: Instant,
    inbox: &mut Inbox,
) -> Option<(usize, Connection)> {
    let clock = &config.clock;
    let has_timed_out = || clock.now() - sent >= config.call_timeout;
    let pause = |span: Duration| clock.sleep_until(clock.now().after(span));
    let inbox = Mutex::new(inbox);
    let probe = || async {
        let mut inbox = inbox.lock().await;
        let due = match config.activity.clients().stake() {
            Demand::Holding => sent,
            _ => sent.after(config.call_timeout / 2),
        };
        while inbox.is_empty() && !inbox.is_closed() && clock.now() < due {
            pause(hedge::DELAY / 20).await;
        }
        if inbox.is_closed() || config.activity.is_idle() {
            return Some(None);
        }
        let attempt = async {
            let (server, mut connection) = hosts::dial(config, id).await?;
            while !has_timed_out()
                && backlog::is_running(&mut connection, clock.now() - sent).await?
            {
                pause(hedge::DELAY / 4).await;
            }
            Ok::<_, Failure>(Some((server, connection)))
        };
        let attempt = attempt.await;
        // Renewals go on waiting, because the old connection may only be slow.
        if let (Err(failure), true) = (&attempt, has_timed_out()) {
            inbox.refuse(failure, |it| !it.renews);
        }
        attempt.ok()
    };
    stall::replacement(clock, probe).await
}

/// Waits for the reply to the writes and claims of a replaced connection, while their callers do.
/// After an error they learn only that the outcome is unknown.
pub(super) async fn drain(mut connection: Box<Connection>, mut statements: Vec<Statement>) {
    let gone = async {
        for it in &mut statements {
            it.reply.closed().await;
        }
    };
    let rows = tokio::select! { biased;
        () = gone => return,
        rows = connection.reply(Sent::Maybe) => rows,
    };
    let Ok(Ok(mut answers)) = rows.map(by_tag) else {
        return;
    };
    for it in statements {
        let rows = answers.remove(&it.tag).unwrap_or_default();
        // A token or a read counts only once the session has checked it against its sequence.
        let answer = if it.writes {
            Ok(rows)
        } else if batch::grant(&rows).is_some() || !it.claims() && !rows.is_empty() {
            Err(failure::closed(Sent::Maybe).into())
        } else {
            Err(Error::calling_for(Remedy::Retry, failure::closed(Sent::No)))
        };
        let _ = it.reply.send(answer);
    }
}
