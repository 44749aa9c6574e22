//! The part of an entry that a transaction has read.
//!
//! An operation needs all holders, but of the queue only the head, its caller and the last waiter.
//! The rest stays unread, so that a long queue does not slow it down.

use leasehold_core::{
    Owner,
    entry::{Entry, REACH, Waiter},
};
use rusqlite::{Connection, Result};

use super::table;

/// The waiters that one query reads. The surplus serves a batch's next operations.
const PAGE: usize = REACH + 8;

/// Read once and written once, however many calls are about it.
#[derive(Debug)]
pub(super) struct Loaded {
    before: Entry,
    pub(super) after: Entry,
    /// From this ticket on, waiters may be unread.
    unread: Option<u64>,
}

/// One that may be in the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller<'a> {
    pub(super) owner: &'a Owner,
    /// Its ticket is not lower than this.
    pub(super) ticket: Option<u64>,
}

impl Loaded {
    pub(super) fn holders(connection: &Connection, name: &str) -> Result<Self> {
        let before = Entry {
            members: table::members(connection, name)?,
            queue: Vec::new(),
        };
        Ok(Self {
            after: before.clone(),
            before,
            unread: Some(0),
        })
    }

    /// Reads the waiters that the next operation can need.
    pub(super) fn prepare(
        &mut self,
        connection: &Connection,
        name: &str,
        caller: Option<Caller<'_>>,
    ) -> Result<()> {
        while let Some(unread) = self.unread
            && self.after.queue.partition_point(|it| it.ticket < unread) < REACH
        {
            let page = table::waiters(connection, name, unread, PAGE)?;
            self.unread = page.get(PAGE - 1).map(|it| it.ticket + 1);
            self.add(page);
        }
        if let Some((unread, Caller { owner, ticket })) = self.unread.zip(caller)
            && self.after.members.iter().all(|it| it.owner != *owner)
        {
            let from = unread.max(ticket.unwrap_or(0));
            self.add(table::own_and_last(connection, name, from, owner)?);
        }
        Ok(())
    }

    /// How many unread waiters have a ticket below this one.
    pub(super) fn unread_before(
        &self,
        connection: &Connection,
        name: &str,
        ticket: u64,
    ) -> Result<u32> {
        let Some(tickets) = self.unread.map(|it| it..ticket).filter(|it| !it.is_empty()) else {
            return Ok(0);
        };
        let read = self
            .before
            .queue
            .iter()
            .filter(|it| tickets.contains(&it.ticket));
        let read = read.map(|_| 1).sum::<u32>();
        Ok(table::count_waiters(connection, name, tickets)? - read)
    }

    pub(super) fn store(&self, connection: &Connection, name: &str) -> Result<()> {
        table::store(connection, name, &self.before, &self.after)
    }

    /// Leaves out those that were read before, because an operation may have changed them since.
    fn add(&mut self, waiters: Vec<Waiter>) {
        for waiter in waiters {
            let key = (waiter.ticket, &waiter.owner);
            let find = |it: &Entry| {
                it.queue
                    .binary_search_by(|it| (it.ticket, &it.owner).cmp(&key))
            };
            if let (Err(before), Err(after)) = (find(&self.before), find(&self.after)) {
                self.before.queue.insert(before, waiter.clone());
                self.after.queue.insert(after, waiter);
            }
        }
    }
}
