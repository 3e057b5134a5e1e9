//! Moves messages of shared subscriptions between members without loss or duplicates.
//!
//! A message is always in exactly one location: an inbox, the parked messages of its filter, or a relay queue. One log
//! entry moves it into a relay queue, and the target group copies it from there exactly once. The leader moves only as
//! much as the target has capacity for, so a backlog stays where it is until a member can accept it.

use std::sync::Arc;

use rollcall_types::ClientId;

use crate::command::{Capacity, Transfer};
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::query::{MemberCapacity, SharedBacklog};
use crate::recipients::{MemberChoice, Recipients};
use crate::state::InboxState;

/// A newly published message is parked only while its shared subscription has fewer parked messages than this. The
/// limit does not apply to messages that were already in an inbox.
const PARKED_MAX: u64 = 16_384;
const TRANSFER_MAX: Capacity = Capacity { messages: 4096, bytes: 16 << 20 };

impl Capacity {
    /// Returns true if no message fits.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    /// Adds two capacities, capped at `TRANSFER_MAX`.
    fn plus(self, other: Capacity) -> Capacity {
        if other.is_empty() {
            return self;
        }
        Capacity {
            messages: self.messages.saturating_add(other.messages).min(TRANSFER_MAX.messages),
            bytes: self.bytes.saturating_add(other.bytes).min(TRANSFER_MAX.bytes),
        }
    }

    /// Reserves capacity for one message. Returns false if there is no space left.
    fn try_reserve(&mut self, delivery: &Delivery) -> bool {
        let fits = !self.is_empty();
        if fits {
            *self = Capacity { messages: self.messages - 1, bytes: self.bytes.saturating_sub(delivery.bytes.into()) };
        }
        fits
    }
}

impl InboxState {
    /// Returns the shared subscriptions that have messages for a [`Transfer`] to move.
    #[must_use]
    pub fn shared_backlogs(&self) -> Vec<SharedBacklog> {
        let parked = self.stored.parked.keys().map(|filter| SharedBacklog { filter: filter.clone(), has_parked: true });
        let stranded = self.offline_backlogs.keys().filter(|filter| !self.stored.parked.contains_key(*filter));
        parked.chain(stranded.map(|filter| SharedBacklog { filter: filter.clone(), has_parked: false })).collect()
    }

    /// Returns the last member that left parked messages, unless that was before the snapshot that this replica loaded.
    #[must_use]
    pub fn parked_by(&self, filter: &str) -> Option<ClientId> {
        self.parked_by.get(filter).cloned()
    }

    pub(crate) fn member_capacity(&self, filter: &str) -> MemberCapacity {
        let members = self.filters.members(filter).into_iter().flat_map(|all| all.connected.iter().chain(&all.offline));
        let mut sum = MemberCapacity::default();
        for inbox in members.filter_map(|(slot, options)| self.eligible_inbox(*slot, options)) {
            sum.connected = sum.connected.plus(self.spare_capacity(inbox));
            sum.all = sum.all.plus(self.transfer_capacity(inbox));
        }
        sum
    }

    pub(crate) fn transfer(&mut self, transfer: &Transfer) {
        let Transfer { filter, to, mut capacity, from_offline } = transfer.clone();
        let recipients =
            Recipients { shared: vec![filter.clone()], choice: MemberChoice::Transferred, ..Recipients::default() };
        let relayed = self.stored.relays.get(&to).into_iter().flat_map(|relay| relay.iter_from(0));
        if relayed.map(|(_, (to, _))| to).any(|to| *to == recipients) {
            return;
        }
        let parked = self.stored.parked.get(&filter).into_iter().flat_map(|parked| parked.iter_from(0));
        let mut moved: Vec<Delivery> =
            parked.map(|(one, ())| one.clone()).take_while(|one| capacity.try_reserve(one)).collect();
        if let Some(last) = moved.last() {
            self.unpark(&filter, last.number + 1);
        }
        let offline = self.offline_backlogs.get(&filter).filter(|_| from_offline).into_iter().flatten();
        for slot in offline.take(capacity.messages as usize).copied().collect::<Vec<Slot>>() {
            if capacity.is_empty() {
                break;
            }
            moved.extend(self.remove_offline_messages(
                slot,
                |one| one.shared() == Some(&filter),
                |one| capacity.try_reserve(one),
            ));
        }
        for delivery in moved {
            self.needed.add_reference(&delivery);
            self.stored.relays.entry(to).or_default().push(delivery, (recipients.clone(), 0));
        }
    }

    pub(super) fn may_park(&self, filter: &str, delivery: &Delivery) -> bool {
        self.group_has_capacity(delivery)
            && self.stored.parked.get(filter).is_none_or(|parked| parked.len() < PARKED_MAX)
    }

    pub(super) fn park(&mut self, delivery: Delivery) {
        let Some(filter) = delivery.shared() else { return };
        self.needed.add_reference(&delivery);
        let parked = self.stored.parked.entry(filter.clone()).or_default();
        parked.skip_to(self.stored.next_parked);
        parked.push(delivery, ());
        self.stored.next_parked = parked.next();
    }

    pub(crate) fn unpark(&mut self, filter: &Arc<str>, below: u64) {
        let Some(parked) = self.stored.parked.get_mut(filter) else { return };
        parked.remove_below(below, |one| self.needed.remove_reference(one));
        if parked.len() == 0 {
            self.stored.parked.remove(filter);
            self.parked_by.remove(filter);
        }
    }

    /// Parks the shared-subscription messages without a member that storage format 6 kept in the `orphans` queue.
    pub(super) fn park_orphans(&mut self) {
        let mut orphans = Vec::new();
        self.stored.orphans.remove_below(u64::MAX, |one| orphans.push(one.clone()));
        for orphan in orphans {
            self.needed.remove_reference(&orphan);
            self.park(orphan);
        }
    }
}
