//! Expires the sessions and messages of offline clients. For a connected client, the reader skips expired messages.

use rollcall_types::ClusterTime;

use crate::outcome::Outcome;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::state::InboxState;

/// Expiry times are rounded up to this interval and processed together, because each removal re-encodes the inbox.
const SWEEP_STEP_MS: u64 = 1000;

pub(super) fn swept_at(delivery: &Delivery) -> Option<ClusterTime> {
    delivery.expires_at?.get().checked_next_multiple_of(SWEEP_STEP_MS).map(ClusterTime)
}

impl InboxState {
    /// Returns the next time at which [`crate::Housekeeping::Expire`] has work to do.
    #[must_use]
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        self.due.iter().next().map(|(at, _)| *at)
    }

    pub(crate) fn expire(&mut self, most: u32) -> Outcome {
        let now = self.stored.time;
        let due = self.due.iter().take_while(|(at, _)| *at <= now);
        let due: Vec<_> = due.take(most as usize).map(|(_, slot)| *slot).collect();
        let mut ended = Vec::new();
        for slot in due {
            if self.stored.inboxes.get(slot).is_some_and(|inbox| inbox.has_expired(now)) {
                ended.extend(self.end(slot));
            } else {
                let expired = self.give_up(slot, |one| one.expires_at.is_some_and(|at| at.get() <= now.0));
                self.stored.dropped_expired += expired.len() as u64;
            }
        }
        Outcome::Ended(ended)
    }

    /// Removes the matching messages from an offline client's inbox, except QoS 2 messages that may have been sent.
    pub(super) fn give_up(&mut self, slot: Slot, mut goes: impl FnMut(&Delivery) -> bool) -> Vec<Delivery> {
        self.unwatch(slot);
        let Some(inbox) = self.stored.inboxes.get_mut(slot) else { return Vec::new() };
        let taken = inbox.queue.extract(|one| !one.must_stay(inbox.sent) && goes(one));
        taken.iter().for_each(|one| self.needed.release(one));
        if inbox.queue.len() == 0 {
            self.end_overflow(slot);
        }
        self.watch(slot);
        taken
    }

    /// If the client is offline, adds its inbox to the expiry index and to the index of shared subscription backlogs.
    pub(crate) fn watch(&mut self, slot: Slot) {
        self.watch_no_later_than(slot, None);
    }

    pub(crate) fn watch_no_later_than(&mut self, slot: Slot, latest: Option<ClusterTime>) {
        let Some(inbox) = self.stored.inboxes.get_mut(slot).filter(|inbox| inbox.connection.is_none()) else { return };
        inbox.due_at = latest.map_or(inbox.ends_at, |latest| latest.min(inbox.ends_at));
        for delivery in inbox.queue.iter_rare().filter(|one| !one.must_stay(inbox.sent)) {
            inbox.due_at = swept_at(&delivery).map_or(inbox.due_at, |at| at.min(inbox.due_at));
            if let Some(filter) = delivery.shared() {
                self.stranded.entry(filter.clone()).or_default().insert(slot);
            }
        }
        self.due.insert((inbox.due_at, slot));
    }

    /// Updates the index of shared subscription backlogs after a message was removed from an inbox.
    pub(super) fn forget_stranded(&mut self, slot: Slot, removed: &Delivery) {
        let (Some(filter), Some(inbox)) = (removed.shared(), self.stored.inboxes.get(slot)) else { return };
        if let Some(slots) = self.stranded.get_mut(filter).filter(|slots| slots.contains(&slot))
            && !inbox.queue.iter_rare().any(|one| one.shared() == Some(filter) && !one.must_stay(inbox.sent))
            && slots.remove(&slot)
            && slots.is_empty()
        {
            self.stranded.remove(filter);
        }
    }

    pub(super) fn unwatch(&mut self, slot: Slot) {
        let Some(inbox) = self.stored.inboxes.get(slot) else { return };
        if !self.due.remove(&(inbox.due_at, slot)) || self.stranded.is_empty() {
            return;
        }
        for delivery in inbox.queue.iter_rare() {
            if let Some(filter) = delivery.shared()
                && let Some(slots) = self.stranded.get_mut(filter)
                && slots.remove(&slot)
                && slots.is_empty()
            {
                self.stranded.remove(filter);
            }
        }
    }
}
