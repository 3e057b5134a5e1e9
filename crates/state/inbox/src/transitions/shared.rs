//! Chooses the member of a shared subscription that receives a message, and manages orphans: messages that need another
//! member.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_types::QoS;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::broadcasts::Allowance;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::recipients::MemberChoice;
use crate::state::InboxState;

/// Maximum number of shared-subscription messages that wait for another member. Further ones are dropped.
const ORPHANS_MAX: u64 = 65_536;
/// Messages are taken from offline members only while fewer than this many are waiting for another member. The rest
/// stay in their inboxes and are reassigned later.
const REASSIGNED_MAX: u64 = ORPHANS_MAX / 4;

impl InboxState {
    /// Returns true if any shared-subscription messages are waiting to be assigned to another member.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        self.stored.orphans.len() > 0
    }

    /// Returns the shared subscriptions for which [`crate::InboxMaintenance::Reassign`] has work to do.
    #[must_use]
    pub fn filters_to_reassign(&self) -> Vec<Arc<str>> {
        if self.stored.orphans.len() < REASSIGNED_MAX {
            self.offline_backlogs.keys().cloned().collect()
        } else {
            Vec::new()
        }
    }

    pub(super) fn choose_member(
        &mut self,
        filter: &Arc<str>,
        choice: MemberChoice,
        delivery: &Delivery,
    ) -> Option<(Slot, Options)> {
        let among = |members: &BTreeMap<Slot, Options>, takes: &dyn Fn(&Inbox) -> bool| {
            let takes = |(slot, options): &(&Slot, &Options)| self.eligible_inbox(**slot, options).is_some_and(takes);
            let chosen = match choice {
                // Rendezvous hashing: when a member joins or leaves, only the hashes that map to that member are
                // remapped.
                MemberChoice::ByHash(hash) => members.iter().filter(takes).max_by_key(|(slot, _)| {
                    let inbox = self.stored.inboxes.get(**slot);
                    inbox.map(|inbox| xxh3_64_with_seed(inbox.client_id.as_str().as_bytes(), hash))
                }),
                MemberChoice::RoundRobin | MemberChoice::Transferred | MemberChoice::Overflow => {
                    let next = self.stored.round_robin_cursors.get(filter).map_or(0, |last| last.wrapping_add(1));
                    members.range(next..).chain(members.range(..next)).find(takes)
                }
            };
            chosen.map(|(slot, options)| (*slot, options.clone()))
        };
        let members = self.filters.members(filter)?;
        let any = |takes: &dyn Fn(&Inbox) -> bool| {
            among(&members.connected, takes).or_else(|| among(&members.offline, takes))
        };
        let has_room = |inbox: &Inbox| self.has_capacity(inbox, delivery, Allowance::Normal);
        let (slot, options) = match choice {
            MemberChoice::RoundRobin | MemberChoice::ByHash(_) => any(&has_room),
            MemberChoice::Overflow => any(&has_room).or_else(|| any(&|_| true)),
            MemberChoice::Transferred => among(&members.connected, &|inbox| !self.spare_capacity(inbox).is_empty())
                .or_else(|| any(&|inbox| !self.transfer_capacity(inbox).is_empty())),
        }?;
        if !matches!(choice, MemberChoice::ByHash(_)) {
            match self.stored.round_robin_cursors.get_mut(filter) {
                Some(last) => *last = slot,
                None => drop(self.stored.round_robin_cursors.insert(filter.clone(), slot)),
            }
        }
        Some((slot, options))
    }

    /// Returns the member's inbox if its session is unexpired and its subscription has QoS 1 or 2.
    pub(crate) fn eligible_inbox(&self, slot: Slot, options: &Options) -> Option<&Inbox> {
        let inbox = self.stored.inboxes.get(slot)?;
        (options.qos != QoS::AtMostOnce && !inbox.has_expired(self.stored.time)).then_some(inbox)
    }

    pub(crate) fn reassign(&mut self, filter: &Arc<str>) {
        let mut room = REASSIGNED_MAX.saturating_sub(self.stored.orphans.len());
        let slots: Vec<Slot> =
            self.offline_backlogs.get(filter).into_iter().flatten().take(room as usize).copied().collect();
        for slot in slots {
            let given_up = self.remove_offline_messages(
                slot,
                |one| one.shared() == Some(filter),
                |_| {
                    let goes = room > 0;
                    room -= u64::from(goes);
                    goes
                },
            );
            given_up.into_iter().for_each(|delivery| self.store_orphan(delivery));
            if room == 0 {
                break;
            }
        }
    }

    pub(super) fn store_orphan(&mut self, delivery: Delivery) {
        if self.stored.policy.is_some() {
            self.park(delivery);
        } else if self.stored.orphans.len() < ORPHANS_MAX {
            self.needed.add_reference(&delivery);
            self.stored.orphans.push(delivery, ());
        } else {
            self.count_shared_drop(&delivery);
        }
    }
}
