//! Moves messages of shared subscriptions between members without loss or duplicates.
//!
//! A message is always in exactly one location: an inbox, the parked messages of its filter, or a relay queue. One log
//! entry moves it into a relay queue, and the target group copies it from there exactly once. The leader moves only as
//! much as the target has capacity for, so a backlog stays where it is until a member can accept it.

use std::sync::Arc;

use rollcall_types::InboxGroup;

use crate::command::{Capacity, Transfer};
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::queues::Queues;
use crate::recipients::{MemberChoice, Recipients};
use crate::snapshot::Snapshot;

/// Maximum number of shared-subscription messages that wait for another member. Further ones are dropped.
const ORPHANS_MAX: u64 = 65_536;
/// Messages are taken from offline members only while fewer than this many are waiting for another member. The rest
/// stay in their inboxes and are reassigned later.
pub(crate) const REASSIGNED_MAX: u64 = ORPHANS_MAX / 4;

impl Queues {
    pub(crate) fn transfer(&mut self, stored: &mut Snapshot, transfer: &Transfer) {
        let Transfer { filter, to, mut capacity, from_offline } = transfer.clone();
        let recipients =
            Recipients { shared: vec![filter.clone()], choice: MemberChoice::Transferred, ..Recipients::default() };
        let relayed = stored.relays.get(&to).into_iter().flat_map(|relay| relay.iter_from(0));
        if relayed.map(|(_, (to, _))| to).any(|to| *to == recipients) {
            return;
        }

        let parked = stored.parked.get(&filter).into_iter().flat_map(|parked| parked.iter_from(0));
        let mut moved: Vec<Delivery> =
            parked.map(|(one, ())| one.clone()).take_while(|one| capacity.try_reserve(one)).collect();
        if let Some(last) = moved.last() {
            self.unpark(stored, &filter, last.number + 1);
        }

        if from_offline {
            moved.extend(self.take_from_offline(stored, &filter, capacity));
        }

        for delivery in moved {
            self.needed.add_reference(&delivery);
            stored.relays.entry(to).or_default().push(delivery, (recipients.clone(), 0));
        }
    }

    pub(crate) fn park(&mut self, stored: &mut Snapshot, delivery: Delivery) {
        let Some(filter) = delivery.shared() else { return };
        self.needed.add_reference(&delivery);
        let parked = stored.parked.entry(filter.clone()).or_default();
        parked.skip_to(stored.next_parked);
        parked.push(delivery, ());
        stored.next_parked = parked.next();
    }

    pub(crate) fn unpark(&mut self, stored: &mut Snapshot, filter: &Arc<str>, below: u64) {
        let Some(parked) = stored.parked.get_mut(filter) else { return };
        parked.remove_below(below, |one| self.needed.remove_reference(one));
        if parked.len() == 0 {
            stored.parked.remove(filter);
            self.parked_by.remove(filter);
        }
    }

    /// Parks the shared-subscription messages without a member that storage format 6 kept in the `orphans` queue.
    pub(crate) fn park_orphans(&mut self, stored: &mut Snapshot) {
        let mut orphans = Vec::new();
        stored.orphans.remove_below(u64::MAX, |one| orphans.push(one.clone()));
        for orphan in orphans {
            self.needed.remove_reference(&orphan);
            self.park(stored, orphan);
        }
    }

    pub(crate) fn reassign(&mut self, stored: &mut Snapshot, filter: &Arc<str>) {
        let capacity = Capacity { messages: REASSIGNED_MAX.saturating_sub(stored.orphans.len()), bytes: u64::MAX };
        for delivery in self.take_from_offline(stored, filter, capacity) {
            self.store_orphan(stored, delivery);
        }
    }

    /// Removes as many of a shared subscription's messages from its offline members as fit in `capacity`.
    fn take_from_offline(&mut self, stored: &mut Snapshot, filter: &Arc<str>, mut capacity: Capacity) -> Vec<Delivery> {
        let offline = self.offline_backlogs.get(filter).into_iter().flatten();
        let mut taken = Vec::new();
        let selects = |one: &Delivery| one.shared() == Some(filter);
        for slot in offline.take(capacity.messages as usize).copied().collect::<Vec<Slot>>() {
            if capacity.is_empty() {
                break;
            }
            taken.extend(self.remove_offline_messages(stored, slot, selects, |one| capacity.try_reserve(one)));
        }

        taken
    }

    pub(crate) fn store_orphan(&mut self, stored: &mut Snapshot, delivery: Delivery) {
        if stored.policy.is_some() {
            self.park(stored, delivery);
        } else if stored.orphans.len() < ORPHANS_MAX {
            self.needed.add_reference(&delivery);
            stored.orphans.push(delivery, ());
        } else {
            self.count_shared_drop(stored, &delivery);
        }
    }

    pub(crate) fn remove_relayed(&mut self, stored: &mut Snapshot, group: InboxGroup, below: u64) {
        if let Some(relay) = stored.relays.get_mut(&group) {
            relay.remove_below(below, |delivery| self.needed.remove_reference(delivery));
        }
    }
}
