//! Copies messages from other logs, and repeats the newest wills and events for the subscribers that have missed some.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_types::{Epoch, PartitionId};

use super::publish::delivery_with_options;
use crate::command::{Ingest, IngestSource, Publish, Repetition};
use crate::missed::{FeedRange, FeedSubscriber, GAP_TOPIC, RepetitionStep};
use crate::outcome::{EndedSession, Outcome};
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::query::LogPosition;
use crate::queues::NO_DEDUPLICATION_ID;
use crate::recipients::{MemberChoice, Recipients};
use crate::spool::resync::ResyncKind;
use crate::state::InboxState;

/// A page exceeds the limits of its queues, so this bounds what one page can add to the storage.
const SUBSCRIBERS_PER_PAGE_MAX: usize = 256;

impl InboxState {
    /// Copies messages exactly once from another group's log or a partition's feed: the log entry that contains the
    /// messages also advances the stored read offset. A batch that does not start at that offset, or does not advance
    /// it, is ignored. The outcome has the offset at which the next batch must start.
    pub(crate) fn ingest(&mut self, ingest: &Ingest, position: LogPosition) -> Outcome {
        match ingest.source {
            // The batch includes `from` and excludes `until`.
            IngestSource::Group { group, from, until } => {
                let stored_offset = self.group_offset(group);
                if stored_offset != from || until <= from {
                    return Outcome::GroupOffset(stored_offset);
                }

                self.stored.group_offsets.insert(group, until);
                self.ingest_contents(ingest, position);
                Outcome::GroupOffset(until)
            }
            // The batch excludes `after` and includes `through`. `after` is `None` before the first batch.
            IngestSource::Feed { partition, after, through } => {
                let stored_offset = self.feed_offset(partition);
                if stored_offset != after || Some(through) <= after {
                    return Outcome::FeedOffset(stored_offset, Vec::new());
                }

                self.stored.feed_offsets.insert(partition, through);
                let ended_sessions = self.ingest_contents(ingest, position);
                Outcome::FeedOffset(Some(through), ended_sessions)
            }
        }
    }

    /// Applies the session changes and messages of a batch. Returns the sessions that new sessions have replaced.
    fn ingest_contents(&mut self, ingest: &Ingest, position: LogPosition) -> Vec<EndedSession> {
        // Each of these clients began a new session at `epoch`, which ends its session from an earlier connection.
        let mut ended = Vec::new();
        for (client_id, epoch) in &ingest.new_sessions {
            if let Some((slot, _)) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch < *epoch) {
                ended.extend(self.remove_inbox(slot));
            }
            self.stored.epochs.insert_max(client_id, *epoch);
        }

        // Each message has its own position within the log entry.
        let feed = match ingest.source {
            IngestSource::Feed { partition, after, through } => {
                Some(FeedRange { partition, after: after.unwrap_or_default(), through })
            }
            IngestSource::Group { .. } => None,
        };
        for (publish, position) in ingest.messages.iter().zip(position.onwards()) {
            self.fan_out_or_orphan(publish, position, feed);
        }

        // Raise the client's epoch past the closed connection, so that its late commands are rejected as stale.
        for (client_id, epoch) in &ingest.closed_connections {
            self.stored.epochs.insert_max(client_id, Epoch(epoch.0.saturating_add(1)));
        }

        ended
    }

    /// Returns true if a subscriber waits for a repetition from this partition.
    #[must_use]
    pub fn has_missed(&self, partition: PartitionId) -> bool {
        self.stored.missed.has_partition(partition)
    }

    /// Returns the page that the leader should repeat now, if a waiting subscriber has room.
    #[must_use]
    pub fn next_repetition(&self, partition: PartitionId) -> Option<RepetitionStep> {
        let budget = self.budget();
        let has_room = |subscriber: &FeedSubscriber| match subscriber {
            FeedSubscriber::All => true,
            FeedSubscriber::Session(id) => {
                self.inbox_of(id).is_none_or(|(_, inbox)| budget.has_room_for_repetition(inbox))
            }
            // An offline member's page can move to a connected one in another group.
            FeedSubscriber::Share(filter) => {
                let has_room = |inbox: &Inbox| inbox.queue.len() == 0 || budget.has_room_for_repetition(inbox);
                let mut members =
                    self.members_of([filter]).filter_map(|(slot, _)| self.stored.inboxes.get(slot)).peekable();
                !self.stored.parked.contains_key(filter) && (members.peek().is_none() || members.any(has_room))
            }
        };

        self.stored.missed.next_step(partition, has_room, SUBSCRIBERS_PER_PAGE_MAX)
    }

    pub(crate) fn record_feed_gap(&mut self, range: FeedRange, kinds: &[ResyncKind]) {
        for kind in kinds {
            self.stored.missed.record(FeedSubscriber::All, *kind, range);
        }

        // The other subscribers get a notice with the range, from the batch that passes the gap.
        self.gap_shares().iter().for_each(|filter| self.schedule_notices(filter));
    }

    /// Any member may hold the state that the missed messages would have changed.
    pub(super) fn schedule_notices(&mut self, filter: &str) {
        let Some(members) = self.routing.filters.members(filter) else { return };
        let slots = members.connected.keys().chain(members.offline.keys());
        let inboxes = slots.filter_map(|slot| self.stored.inboxes.get(*slot));
        self.stored.missed.unnotified.extend(inboxes.map(|inbox| inbox.client_id.clone()));
    }

    pub(crate) fn repeat(&mut self, Repetition { step, next, notice, messages }: &Repetition, position: LogPosition) {
        let mut is_for_all = false;
        let mut slots = BTreeSet::new();
        let mut shares = BTreeSet::new();
        for subscriber in &step.subscribers {
            match subscriber {
                _ if !self.stored.missed.advance(subscriber, step, next.as_ref()) => {}
                FeedSubscriber::All => is_for_all = true,
                FeedSubscriber::Session(id) => slots.extend(self.inbox_of(id).map(|(slot, _)| slot)),
                FeedSubscriber::Share(filter) => _ = shares.insert(filter),
            }
        }

        let gap_shares = if is_for_all { self.gap_shares() } else { Vec::new() };
        let members = self.members_of(shares.iter().copied().chain(&gap_shares)).map(|(slot, _)| slot);
        self.notify_of_gap(members.chain(slots.iter().copied()).collect(), notice, position);

        for (publish, position) in messages.iter().zip(position.onwards().skip(1)) {
            if self.has_returned(publish) {
                continue;
            }

            if is_for_all {
                self.fan_out_or_orphan(publish, position, Some(step.missed));
                continue;
            }

            // The limits are ignored. A page that fits only in part would be missed again, and might never end.
            if publish.to.plain && !slots.is_empty() {
                self.repeat_for_sessions(publish, &slots, position);
            }

            let shared = publish.to.shared.iter().filter(|filter| shares.contains(filter)).cloned();
            self.repeat_for_shares(publish, shared.collect(), position);
        }
    }

    /// Queues the notice in those of the inboxes that still need one.
    fn notify_of_gap(&mut self, mut slots: BTreeSet<Slot>, notice: &Publish, position: LogPosition) {
        let unnotified = &mut self.stored.missed.unnotified;
        slots.retain(|slot| self.stored.inboxes.get(*slot).is_some_and(|inbox| unnotified.remove(&inbox.client_id)));
        if slots.is_empty() {
            return;
        }

        let mut matches = Vec::new();
        self.find_matches(notice, &mut matches);
        matches.extend(self.members_of(&self.gap_shares()).map(|(slot, options)| (slot, options.clone())));

        let published = Delivery::new(&notice.message, position, self.stored.time);
        for (slot, options) in matches.into_iter().filter(|(slot, one)| !one.is_suspended && slots.remove(slot)) {
            // Without the shared subscription's filter, the notice does not move to another member.
            let labels = options.labels.and_then(|labels| Labels::of(&labels.subscription_ids, None));
            let delivery = published.with_options(options.qos.min(notice.message.qos), false, labels.clone());
            let delivery = delivery.unwrap_or_else(|| published.at_qos_0(false, labels.as_deref()));
            self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID);
        }
    }

    /// Returns the shared subscriptions that match gap notices.
    fn gap_shares(&self) -> Vec<Arc<str>> {
        let mut shares = Vec::new();
        self.routing.filters.shared.for_each_match(GAP_TOPIC, |filter, ()| shares.push(filter.clone()));
        shares
    }

    fn members_of<'a>(
        &'a self,
        filters: impl IntoIterator<Item = &'a Arc<str>>,
    ) -> impl Iterator<Item = (Slot, &'a Options)> {
        let shares = filters.into_iter().filter_map(|filter| self.routing.filters.members(filter));
        shares.flat_map(|all| all.connected.iter().chain(&all.offline)).map(|(slot, options)| (*slot, options))
    }

    /// Returns true if a later connection of the will's client has published, which the will would contradict. The will
    /// itself may have raised the known epoch by one.
    fn has_returned(&self, will: &Publish) -> bool {
        let Some((client_id, epoch)) = &will.publisher else { return false };
        self.stored.epochs.get(client_id).is_some_and(|latest| latest.0 > epoch.0.saturating_add(1))
    }

    fn repeat_for_sessions(&mut self, publish: &Publish, slots: &BTreeSet<Slot>, position: LogPosition) {
        let published = Delivery::new(&publish.message, position, self.stored.time);
        let mut matches = Vec::new();
        self.find_matches(publish, &mut matches);

        for (slot, options) in matches.into_iter().filter(|(slot, _)| slots.contains(slot)) {
            let is_suspended = options.is_suspended;
            match delivery_with_options(&published, &publish.message, options) {
                Some(delivery) if is_suspended => self.subscriptions().keep(slot, &publish.message.topic, delivery),
                Some(delivery) => self.queues.append(&mut self.stored, slot, delivery, publish.id),
                None => {}
            }
        }
    }

    fn repeat_for_shares(&mut self, publish: &Publish, shared: Vec<Arc<str>>, position: LogPosition) {
        let addressed =
            |shared, choice| Publish { to: Recipients { shared, choice, ..Recipients::default() }, ..publish.clone() };

        let unserved = self.fan_out(&addressed(shared, publish.to.choice), position, None).unserved;
        self.fan_out_or_orphan(&addressed(unserved, MemberChoice::Transferred), position, None);
    }
}
