//! Turns feed entries into the messages of an inbox group that this node leads.

use rollcall_broker::{Broker, Events, Wills};
use rollcall_contracts::{EventKind, EventsGap, FeedEvent, InboxLog as _, MissingEvents};
use rollcall_inbox::{InboxMaintenance, InboxState, Outcome, Publish, Recipients};
use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::Replication;
use rollcall_types::{ClusterTime, GroupId, InboxGroup, PartitionId};
use std::{cell::LazyCell, sync::Arc};

/// An inbox group during one Raft term in which this node leads it.
pub(crate) struct LedInboxes {
    pub(crate) replication: Arc<Replication>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) group: InboxGroup,
    pub(crate) term: u64,
}

/// The kinds of subscriptions that the group has for one topic.
#[derive(Clone, Copy, Default)]
struct TopicInterest {
    /// There is a non-shared subscription without a condition.
    plain: bool,
    /// There is a subscription whose recipients follow from this node's routes.
    needs_routes: bool,
}

impl TopicInterest {
    /// Shared subscriptions are not included, because one node dispatches a will to them.
    fn in_will(state: &InboxState, topic: &str) -> Self {
        TopicInterest { plain: state.has_plain_match(topic), needs_routes: !state.conditions_for(topic).is_empty() }
    }

    fn in_event(state: &InboxState, topic: &str) -> Self {
        let TopicInterest { plain, needs_routes } = TopicInterest::in_will(state, topic);
        TopicInterest { plain, needs_routes: needs_routes || state.has_shared_match(topic) }
    }
}

impl LedInboxes {
    /// Returns the entries that a subscription of the group may want, each with its message if that has recipients. Wills
    /// go to shared subscriptions only if `is_repeated_for_shares`.
    pub(crate) async fn messages_for<'a>(
        &self,
        partition: PartitionId,
        entries: &[&'a FeedEntry],
        is_repeated_for_shares: bool,
    ) -> Option<Vec<(&'a FeedEntry, Option<Publish>)>> {
        let wanted: Vec<(&FeedEntry, TopicInterest)> = self.inspect(|state, _| {
            let in_event = |kind: EventKind| TopicInterest::in_event(state, kind.topic());
            let connected = LazyCell::new(|| in_event(EventKind::Connected));
            let disconnected = LazyCell::new(|| in_event(EventKind::Disconnected));
            let wants_alerts = LazyCell::new(|| {
                let alerts = [EventKind::AlertRaised, EventKind::AlertCleared].map(in_event);
                alerts.iter().any(|interest| interest.plain || interest.needs_routes)
            });

            let interest_in = |entry: &FeedEntry| match &entry.transition {
                Transition::Connected => *connected,
                Transition::Disconnected(_) => *disconnected,
                // Every group reads every alert, and its kind is known only after decoding it.
                Transition::Alert(_) if !*wants_alerts => TopicInterest::default(),
                Transition::Alert(_) => EventKind::of(entry).map(in_event).unwrap_or_default(),
                Transition::WillDue(will) | Transition::WillReissued(will) if is_repeated_for_shares => {
                    TopicInterest::in_event(state, &will.message.topic)
                }
                Transition::WillDue(will) | Transition::WillReissued(will) => {
                    TopicInterest::in_will(state, &will.message.topic)
                }
            };

            let all = entries.iter().map(|entry| (*entry, interest_in(entry)));
            all.filter(|(_, interest)| interest.plain || interest.needs_routes).collect()
        })?;

        if wanted.iter().any(|(_, interest)| interest.needs_routes) && !self.broker.events.wait_for_inbox_routes().await
        {
            return None;
        }

        let mut messages = Vec::with_capacity(wanted.len());
        for (entry, interest) in wanted {
            messages.push((entry, self.publish_for(partition, entry, interest, is_repeated_for_shares).await));
        }

        Some(messages)
    }

    pub(crate) fn gap_notice(&self, missing: Option<MissingEvents>) -> Option<Publish> {
        let mut notice = self.broker.events.gap_message_for_inboxes(missing);

        // The missed events may have passed any condition.
        notice.to.conditions = self.inspect(|state, _| state.conditions_for(EventsGap::TOPIC))?;
        Some(notice)
    }

    /// Returns true if a subscription of the group matches one of these events.
    pub(crate) fn wants_any(&self, kinds: [EventKind; 2]) -> Option<bool> {
        self.inspect(|state, _| {
            let mut interests = kinds.into_iter().map(|kind| TopicInterest::in_event(state, kind.topic()));
            interests.any(|interest| interest.plain || interest.needs_routes)
        })
    }

    /// Builds the message for a will or an event, if it has recipients in this group.
    async fn publish_for(
        &self,
        partition: PartitionId,
        entry: &FeedEntry,
        interest: TopicInterest,
        is_repeated_for_shares: bool,
    ) -> Option<Publish> {
        let (mut publish, is_will) = if let Some(will) = entry.transition.will() {
            let message = self.broker.wills.message_if_authorized(&entry.client_id, will)?;
            (Wills::message_for_inboxes(partition, entry, &message), true)
        } else {
            let node = self.replication.groups().name_of(entry.owner.node);
            let event = FeedEvent::from_entry(partition, entry, node.as_ref())?;
            (Events::message_for_inboxes(event.kind().topic(), event.to_json()), false)
        };

        if interest.needs_routes {
            let events = &self.broker.events;
            let mut to = events.recipients_in_group(self.group, &publish.message, &entry.client_id, is_will).await;
            to.plain |= interest.plain;

            if is_will && is_repeated_for_shares {
                Recipients { shared: to.shared, choice: to.choice, .. } =
                    events.shares_of_will(&publish.message, &entry.client_id).await;
            } else if is_will {
                to.shared.clear();
            }

            publish.to = to;
        }

        (publish.to.plain || !publish.to.shared.is_empty()).then_some(publish)
    }

    /// Proposes only in this term, because a subscription of a later one may need feed entries that were skipped.
    pub(crate) async fn propose(&self, step: InboxMaintenance) -> Option<Outcome> {
        let handle = self.replication.groups().handle(GroupId::inbox_group(self.group))?;
        handle.leading_term().filter(|term| *term == self.term)?;

        self.replication.inboxes().propose_maintenance(self.group, step).await.ok()
    }

    /// Runs a closure on the group's state. Returns `None` if this node does not lead the group.
    pub(crate) fn inspect<T>(&self, mut look: impl FnMut(&InboxState, ClusterTime) -> T) -> Option<T> {
        let mut seen = None;
        self.replication.inboxes().inspect_if_leader(self.group, &mut |state, now| seen = Some(look(state, now)));
        seen
    }
}
