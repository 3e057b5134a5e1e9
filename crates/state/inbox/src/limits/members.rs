//! Chooses the member of a shared subscription that receives a message, and computes the capacity of the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::Capacity;
use crate::limits::{Allowance, Budget};
use crate::outcome::UNREPORTED_MAX;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::query::MemberCapacity;
use crate::recipients::MemberChoice;

/// A connected member of a shared subscription accepts messages moved from other members only up to this queue length,
/// so that a backlog is spread over several members.
const TRANSFER_QUEUE_MAX: u64 = 2048;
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
    pub(crate) fn try_reserve(&mut self, delivery: &Delivery) -> bool {
        let fits = !self.is_empty();
        if fits {
            *self = Capacity { messages: self.messages - 1, bytes: self.bytes.saturating_sub(delivery.bytes.into()) };
        }
        fits
    }
}

impl Budget<'_> {
    pub(crate) fn choose_member(
        &self,
        filter: &Arc<str>,
        choice: MemberChoice,
        delivery: &Delivery,
    ) -> Option<(Slot, Options)> {
        let among = |members: &BTreeMap<Slot, Options>, takes: &dyn Fn(&Inbox) -> bool| {
            let takes =
                |(slot, options): &(&Slot, &Options)| self.stored.eligible_inbox(**slot, options).is_some_and(takes);
            let chosen = match choice {
                // Rendezvous hashing: when a member joins or leaves, only the hashes that map to that member are
                // remapped.
                MemberChoice::ByHash(hash) => members.iter().filter(takes).max_by_key(|(slot, _)| {
                    let inbox = self.stored.inboxes.get(**slot);
                    inbox.map(|inbox| MemberChoice::score(hash, &inbox.client_id))
                }),
                MemberChoice::RoundRobin
                | MemberChoice::Transferred
                | MemberChoice::Overflow
                | MemberChoice::OverflowOfWill(_) => {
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
        match choice {
            MemberChoice::RoundRobin | MemberChoice::ByHash(_) => any(&has_room),
            MemberChoice::Overflow | MemberChoice::OverflowOfWill(_) => any(&has_room).or_else(|| any(&|_| true)),
            MemberChoice::Transferred => among(&members.connected, &|inbox| !self.spare_capacity(inbox).is_empty())
                .or_else(|| any(&|inbox| !self.transfer_capacity(inbox).is_empty())),
        }
    }

    /// Returns an inbox's capacity for shared-subscription messages moved from other members. These messages already
    /// count toward some group's byte limit, so this group's limit applies only if the client is offline and cannot
    /// consume them.
    pub(crate) fn transfer_capacity(&self, inbox: &Inbox) -> Capacity {
        let limits = self.limits_of(inbox);
        let (messages, bytes) = inbox.usage();
        let (unreported, bytes_max) = match inbox.connection {
            Some(_) => (UNREPORTED_MAX, limits.bytes),
            None => {
                (0, limits.bytes.min(self.share_of_reserve(inbox).max(bytes.saturating_add(self.free_in_pool(inbox)))))
            }
        };

        Capacity {
            messages: (u64::from(limits.messages) + unreported).saturating_sub(messages),
            bytes: bytes_max.saturating_sub(bytes),
        }
    }

    /// Returns the capacity that a connected member can use without causing backpressure on its publishers.
    fn spare_capacity(&self, inbox: &Inbox) -> Capacity {
        if inbox.connection.is_none() {
            return Capacity::default();
        }

        let (messages, bytes) = inbox.usage();
        let share = self.share_of_reserve(inbox).max(bytes.saturating_add(self.free_in_pool(inbox)));

        // A move adds nothing to the shared storage, and at its end only a move lets a backlog be read and freed.
        let share = if self.stored.has_format_11() { share.max(TRANSFER_MAX.bytes) } else { share };
        let bytes_max = self.limits_of(inbox).bytes.min(share) / 2;
        Capacity {
            messages: TRANSFER_QUEUE_MAX.saturating_sub(messages),
            bytes: bytes_max.max(1).saturating_sub(bytes),
        }
    }

    pub(crate) fn member_capacity(&self, filter: &str) -> MemberCapacity {
        let members = self.filters.members(filter).into_iter().flat_map(|all| all.connected.iter().chain(&all.offline));
        let mut sum = MemberCapacity::default();
        for inbox in members.filter_map(|(slot, options)| self.stored.eligible_inbox(*slot, options)) {
            sum.connected = sum.connected.plus(self.spare_capacity(inbox));
            sum.all = sum.all.plus(self.transfer_capacity(inbox));
        }
        sum
    }

    pub(crate) fn may_park(&self, filter: &str, delivery: &Delivery) -> bool {
        self.group_has_capacity(delivery)
            && self.stored.parked.get(filter).is_none_or(|parked| parked.len() < PARKED_MAX)
    }
}
