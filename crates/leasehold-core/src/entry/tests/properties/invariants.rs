//! What must hold after each operation.

use super::*;

impl Run {
    /// Those that hold are compatible and under one fencing token.
    pub(super) fn check_holders(&self) -> Result<(), TestCaseError> {
        let members = &self.world.entry.members;
        let Some(first) = members.first() else {
            return Ok(());
        };
        let names: BTreeSet<_> = members.iter().map(|it| &it.owner).collect();
        prop_assert_eq!(names.len(), members.len(), "one owner holds once");
        prop_assert!(self.world.waiters().iter().all(|it| !names.contains(it)));
        prop_assert!(members.iter().all(|it| it.token == first.token));
        if members.len() > 1 {
            prop_assert!(members.iter().all(|it| it.mode.joins(first.mode)));
            let taken: u32 = members.iter().map(|it| it.mode.weight()).sum();
            prop_assert!(first.mode.limit() == 0 || taken <= first.mode.limit());
        }
        Ok(())
    }

    /// Who is new came first, under a new fencing token or that of a phase that lives on.
    pub(super) fn check_grants(&mut self, before: &Entry) -> Result<(), TestCaseError> {
        let after = &self.world.entry;
        let held = |it: &&Member| before.members.iter().any(|old| old.is_same_grant(it));
        let lives_on = after.members.iter().any(|it| held(&it));
        let new: Vec<_> = after
            .members
            .iter()
            .filter(|it| !held(it))
            .cloned()
            .collect();
        for member in new {
            let token = member.token.get();
            prop_assert!(token > self.last || lives_on && token == self.last);
            prop_assert_eq!(member.granted, self.world.now);
            let old = before.queue.iter().find(|it| it.owner == member.owner);
            let ticket = old.map_or(self.claim.unwrap_or(u64::MAX), |it| it.ticket);
            let mut overtaken = self
                .world
                .entry
                .queue
                .iter()
                .filter(|it| it.ticket < ticket);
            prop_assert!(overtaken.next().is_none(), "no live waiter is overtaken");
        }
        let tokens = self.world.entry.members.iter().map(|it| it.token.get());
        self.last = tokens.max().unwrap_or(0).max(self.last);
        Ok(())
    }

    /// Nobody who is alive loses the place, unless it asked to or holds now.
    pub(super) fn check_queue(
        &mut self,
        before: &Entry,
        left: Option<&Owner>,
    ) -> Result<(), TestCaseError> {
        let tickets = self.world.entry.queue.iter().map(|it| it.ticket);
        prop_assert!(tickets.is_sorted_by(|a, b| a < b));
        for waiter in &before.queue {
            let is_dead = waiter.is_dead(self.world.now, &mut self.world.crowd);
            if is_dead || Some(&waiter.owner) == left {
                continue;
            }
            let waits = self.world.entry.queue.contains(waiter);
            let told = self
                .world
                .granted()
                .contains(&(waiter.owner.clone(), waiter.seq));
            prop_assert!(waits != told, "{:?}", waiter);
            prop_assert_eq!(told, self.world.holders().contains(&waiter.owner));
        }
        Ok(())
    }

    /// No lease was cut short but by its own holder's end.
    pub(super) fn check_leases(&mut self, before: &Entry) -> Result<(), TestCaseError> {
        let mut before = before.members.clone();
        // One whose session ended may be granted anew at the same moment.
        before.retain(|old| self.life(old) != Life::Over);
        for member in &self.world.entry.members {
            let old = before.iter().find(|old| old.is_same_grant(member));
            if let Some(old) = old {
                prop_assert!(member.expires >= old.expires || member.kept);
            }
            prop_assert!(member.expires > self.world.now);
        }
        Ok(())
    }

    /// The first is alive, could not be served, and will ask in time.
    pub(super) fn check_first(&mut self) -> Result<(), TestCaseError> {
        for owner in self.world.again() {
            self.wakes.insert(owner, self.world.now);
        }
        let first = self.world.entry.queue.first().cloned();
        // One that was overtaken by an old ticket meanwhile is left to its heartbeat.
        self.wakes
            .retain(|owner, _| first.as_ref().is_some_and(|it| it.owner == *owner));
        let Some(first) = first else {
            return Ok(());
        };
        let World {
            now, crowd, entry, ..
        } = &mut self.world;
        prop_assert!(!first.is_dead(*now, crowd));
        prop_assert!(!entry.fits(first.mode) || !crowd.can_hear(&first));
        if let Some(&wake) = self.wakes.get(&first.owner)
            && crowd.can_hear(&first)
        {
            let asks_by = wake.min(first.alive_until);
            prop_assert!(asks_by <= entry.next_change(), "nobody wakes {:?}", first);
        }
        Ok(())
    }
}

impl Member {
    fn is_same_grant(&self, other: &Self) -> bool {
        self.owner == other.owner && self.token == other.token && self.granted == other.granted
    }
}
