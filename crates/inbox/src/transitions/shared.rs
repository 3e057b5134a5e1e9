//! Shared subscriptions: which member gets a message, and the orphans that need another.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_types::QoS;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::command::Choice;
use crate::parts::delivery::Delivery;
use crate::parts::filter_index::Options;
use crate::parts::inbox::{Inbox, Slot};
use crate::state::InboxState;

/// Further orphans are dropped.
const ORPHANS_MAX: u64 = 65_536;
/// Members give up messages only while there are fewer orphans. The rest is safe where it is, and follows later.
const REASSIGNED_MAX: u64 = ORPHANS_MAX / 4;

impl InboxState {
    /// Whether messages wait for another member.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        self.stored.orphans.len() > 0
    }

    /// Shared subscriptions for which [`crate::Housekeeping::Reassign`] has something to do.
    #[must_use]
    pub fn stranded(&self) -> Vec<Arc<str>> {
        if self.stored.orphans.len() < REASSIGNED_MAX { self.stranded.keys().cloned().collect() } else { Vec::new() }
    }

    pub(super) fn choose(&mut self, filter: &Arc<str>, choice: Choice, delivery: &Delivery) -> Option<(Slot, Options)> {
        let among = |members: &BTreeMap<Slot, Options>, takes: &dyn Fn(&Inbox) -> bool| {
            let takes = |(slot, options): &(&Slot, &Options)| self.member(**slot, options).is_some_and(takes);
            let chosen = match choice {
                // Rendezvous hashing: when a member comes or goes, only what it gets or got moves.
                Choice::ByHash(hash) => members.iter().filter(takes).max_by_key(|(slot, _)| {
                    let inbox = self.stored.inboxes.get(**slot);
                    inbox.map(|inbox| xxh3_64_with_seed(inbox.client_id.as_str().as_bytes(), hash))
                }),
                Choice::InTurn | Choice::Transferred | Choice::Overflow => {
                    let next = self.stored.turns.get(filter).map_or(0, |last| last.wrapping_add(1));
                    members.range(next..).chain(members.range(..next)).find(takes)
                }
            };
            chosen.map(|(slot, options)| (*slot, options.clone()))
        };
        let members = self.filters.members(filter)?;
        let any =
            |takes: &dyn Fn(&Inbox) -> bool| among(&members.connected, takes).or_else(|| among(&members.away, takes));
        let has_room = |inbox: &Inbox| self.has_room(inbox, delivery);
        let (slot, options) = match choice {
            Choice::InTurn | Choice::ByHash(_) => any(&has_room),
            Choice::Overflow => any(&has_room).or_else(|| any(&|_| true)),
            Choice::Transferred => among(&members.connected, &|inbox| !self.spare_capacity(inbox).is_empty())
                .or_else(|| any(&|inbox| !self.capacity(inbox).is_empty())),
        }?;
        if !matches!(choice, Choice::ByHash(_)) {
            self.stored.turns.insert(filter.clone(), slot);
        }
        Some((slot, options))
    }

    /// The inbox of a member that takes messages of QoS 1 and 2.
    pub(crate) fn member(&self, slot: Slot, options: &Options) -> Option<&Inbox> {
        let inbox = self.stored.inboxes.get(slot)?;
        (options.qos != QoS::AtMostOnce && !inbox.has_expired(self.stored.time)).then_some(inbox)
    }

    pub(crate) fn reassign(&mut self, filter: &Arc<str>) {
        let mut room = REASSIGNED_MAX.saturating_sub(self.stored.orphans.len());
        let slots: Vec<Slot> = self.stranded.get(filter).into_iter().flatten().take(room as usize).copied().collect();
        for slot in slots {
            let given_up = self.give_up(slot, |one| {
                let goes = room > 0 && one.shared() == Some(filter);
                room -= u64::from(goes);
                goes
            });
            given_up.into_iter().for_each(|delivery| self.orphan(delivery));
            if room == 0 {
                break;
            }
        }
    }

    pub(super) fn orphan(&mut self, delivery: Delivery) {
        if self.stored.policy.is_some() {
            self.park(delivery);
        } else if self.stored.orphans.len() < ORPHANS_MAX {
            self.needed.hold(&delivery);
            self.stored.orphans.push(delivery, ());
        } else {
            self.stored.dropped_full += 1;
        }
    }
}
