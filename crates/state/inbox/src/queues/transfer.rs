//! Moves messages of shared subscriptions between members without loss or duplicates.
//!
//! A message is always in exactly one location: an inbox, the parked messages of its filter, or a relay queue. One log
//! entry moves it into a relay queue, and the target group copies it from there exactly once. The leader moves only as
//! much as the target has capacity for, so a backlog stays where it is until a member can accept it.
//!
//! An orphan is a message that has no member. It is parked under its filter, except in a group that still behaves as in
//! storage format 6, which keeps all orphans in one queue.

use std::sync::Arc;

use rollcall_types::InboxGroup;

use crate::command::{Capacity, Transfer};
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::queues::{NO_DEDUPLICATION_ID, Queues};
use crate::recipients::{MemberChoice, Recipients};
use crate::snapshot::Snapshot;

/// Maximum number of shared-subscription messages that wait for another member. Further ones are dropped.
const ORPHANS_MAX: u64 = 65_536;
/// Messages are taken from offline members only while fewer than this many are waiting for another member. The rest
/// stay in their inboxes and are reassigned later.
pub(crate) const REASSIGNED_MAX: u64 = ORPHANS_MAX / 4;

impl Queues {
    /// Moves messages of a shared subscription to the relay queue for another group, as far as its capacity allows:
    /// first the parked messages, then, if requested, those of offline members.
    pub(crate) fn transfer(&mut self, stored: &mut Snapshot, transfer: &Transfer) {
        let Transfer { filter, to, mut capacity, from_offline } = transfer.clone();
        let recipients =
            Recipients { shared: vec![filter.clone()], choice: MemberChoice::Transferred, ..Recipients::default() };

        // Do nothing while an earlier transfer for this subscription is still in the relay queue.
        let relayed = stored.relays.get(&to).into_iter().flat_map(|relay| relay.iter_from(0));
        let is_in_progress = relayed.map(|(_, (earlier, _))| earlier).any(|earlier| *earlier == recipients);
        if is_in_progress {
            return;
        }

        let parked = stored.parked.get(&filter).into_iter().flat_map(|parked| parked.iter_from(0));
        let mut moved: Vec<Delivery> = parked
            .map(|(delivery, ())| delivery.clone())
            .take_while(|delivery| capacity.try_reserve(delivery))
            .collect();
        if let Some(last) = moved.last() {
            self.unpark(stored, &filter, last.number + 1);
        }

        if from_offline {
            moved.extend(self.take_from_offline(stored, &filter, capacity));
        }

        for delivery in moved {
            self.needed.add_reference(&delivery);
            stored.relays.entry(to).or_default().push(delivery, (recipients.clone(), NO_DEDUPLICATION_ID));
        }
    }

    /// Keeps a message under its shared subscription's filter. All parked messages are numbered from one counter.
    pub(crate) fn park(&mut self, stored: &mut Snapshot, delivery: Delivery) {
        let Some(filter) = delivery.shared() else { return };
        self.needed.add_reference(&delivery);
        let parked = stored.parked.entry(filter.clone()).or_default();
        parked.skip_to(stored.next_parked);
        parked.push(delivery, ());
        stored.next_parked = parked.next();
    }

    /// Removes the filter's parked messages whose numbers are less than `below`.
    pub(crate) fn unpark(&mut self, stored: &mut Snapshot, filter: &Arc<str>, below: u64) {
        let Some(parked) = stored.parked.get_mut(filter) else { return };
        parked.remove_below(below, |delivery| self.needed.remove_reference(delivery));
        if parked.len() == 0 {
            stored.parked.remove(filter);
            self.parked_by.remove(filter);
        }
    }

    /// Parks the shared-subscription messages without a member that storage format 6 kept in the `orphans` queue.
    pub(crate) fn park_orphans(&mut self, stored: &mut Snapshot) {
        let mut orphans = Vec::new();
        stored.orphans.remove_below(u64::MAX, |delivery| orphans.push(delivery.clone()));
        for orphan in orphans {
            self.needed.remove_reference(&orphan);
            self.park(stored, orphan);
        }
    }

    /// Turns the messages of a shared subscription's offline members into orphans, so that other members can get them.
    pub(crate) fn reassign(&mut self, stored: &mut Snapshot, filter: &Arc<str>) {
        let capacity = Capacity { messages: REASSIGNED_MAX.saturating_sub(stored.orphans.len()), bytes: u64::MAX };
        for delivery in self.take_from_offline(stored, filter, capacity) {
            self.store_orphan(stored, delivery);
        }
    }

    /// Removes as many of a shared subscription's messages from its offline members as fit in `capacity`.
    fn take_from_offline(&mut self, stored: &mut Snapshot, filter: &Arc<str>, mut capacity: Capacity) -> Vec<Delivery> {
        let offline_members = self.offline_backlogs.get(filter).into_iter().flatten();
        let mut taken = Vec::new();
        let selects = |delivery: &Delivery| delivery.shared() == Some(filter);
        for slot in offline_members.take(capacity.messages as usize).copied().collect::<Vec<Slot>>() {
            if capacity.is_empty() {
                break;
            }

            let removed = self.remove_offline_messages(stored, slot, selects, |queued| capacity.try_reserve(queued));
            taken.extend(removed);
        }

        taken
    }

    /// Keeps a message for a later member of its shared subscription. In storage format 6, it is dropped if the queue
    /// of orphans is full.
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
