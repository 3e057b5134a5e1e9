//! The broker's access to the inbox groups, which store the subscriptions and the QoS 1 and 2 messages of persistent
//! sessions. QoS 0 messages go directly to the connection, as for any session.

pub(crate) mod pending_writes;
pub(crate) mod pressure;
pub(crate) mod queries;
pub(crate) mod readers;
pub(crate) mod routing_barrier;
pub(crate) mod tagging;
pub(crate) mod write;

use crate::{
    client_session::inbox_link::GroupLink,
    inboxes::{
        pending_writes::PendingWrites, readers::GroupReaders, routing_barrier::RoutingBarrier, tagging::MessageTagger,
    },
    resources::Resources,
    session_events::SessionEvents,
    subscriptions::Subscriptions,
};
use rollcall_contracts::{InboxLog, LeaseGate};
use rollcall_inbox::InboxStats;
use rollcall_types::{InboxGroup, Message};
use std::{collections::BTreeMap, sync::Arc};

/// This node's access to the inbox groups.
pub struct Inboxes {
    lease: Arc<dyn LeaseGate>,
    subscriptions: Arc<Subscriptions>,
    session_events: Arc<SessionEvents>,
    pub(crate) routing: RoutingBarrier,
    pub(crate) pending_writes: PendingWrites,
    pub(crate) tagger: MessageTagger,
    pub(crate) log: Option<Arc<dyn InboxLog>>,
    pub(crate) groups: BTreeMap<InboxGroup, Arc<GroupReaders>>,
}

impl Inboxes {
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inbox_log: Option<Arc<dyn InboxLog>>,
    ) -> Arc<Self> {
        let links = inbox_log.iter().flat_map(|log| log.groups().into_iter().map(|id| GroupLink::new(id, log.clone())));
        let groups = links.map(|link| (link.id, Arc::new(GroupReaders::new(link)))).collect();
        Arc::new(Inboxes {
            lease: resources.lease.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_events: session_events.clone(),
            routing: RoutingBarrier::new(),
            pending_writes: PendingWrites::default(),
            tagger: MessageTagger::new(),
            log: inbox_log,
            groups,
        })
    }

    /// Returns `None` if the broker runs without a cluster.
    pub fn log(&self) -> Option<&Arc<dyn InboxLog>> {
        self.log.as_ref()
    }

    /// Counts the offline sessions in the inbox groups that this node leads.
    pub(crate) fn offline_session_count(&self) -> usize {
        self.sum_over_led_groups(|counts| counts.offline_sessions)
    }

    pub(crate) fn offline_subscription_count(&self) -> usize {
        self.sum_over_led_groups(|counts| counts.offline_subscriptions)
    }

    /// Counts the messages in the inboxes of the groups that this node leads.
    pub(crate) fn queued_message_count(&self) -> usize {
        self.sum_over_led_groups(|counts| counts.messages)
    }

    fn sum_over_led_groups(&self, count: fn(InboxStats) -> u64) -> usize {
        let Some(log) = self.log() else { return 0 };
        let mut sum = 0;
        for group in log.groups() {
            log.inspect_if_leader(group, &mut |state, _| sum += count(state.counts()));
        }
        usize::try_from(sum).unwrap_or(usize::MAX)
    }
}

/// Sets the message's expiry interval to the remaining time, before the message is written to another log entry.
pub(crate) fn with_remaining_expiry(mut message: Arc<Message>, ms: Option<u64>) -> Arc<Message> {
    if let Some(ms) = ms {
        Arc::make_mut(&mut message).properties.expiry_s = u32::try_from(ms.div_ceil(1000)).ok();
    }
    message
}
