//! Full queues as publishers and operators see them: the check of the policy `reject`, and the report of an overflow.

use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::{InboxLog, NodeDelivery, QueueOverflowed};
use rollcall_inbox::{Answer, Fill, FillQuery, FillTarget, Overflow, Query, counted_bytes};
use rollcall_session::PublishVerdict;
use rollcall_types::{BootTime, ClientId, Home, InboxGroup, Message, QoS, QueuePolicy};

use super::origin::Origin;
use super::point_to_point;
use super::verdict::{BeforeDelivery, Published};
use crate::Broker;

const WARNING_WINDOW_MS: u64 = 10_000;
const WARNINGS_PER_WINDOW_MAX: u32 = 20;

impl Broker {
    /// Under the policy `reject`, checks first that the message fits, so that a rejected one reaches no subscriber.
    pub(crate) fn hand_on_unless_full<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> Published {
        if self.config.queue_policy != QueuePolicy::Reject || message.qos == QoS::AtMostOnce {
            return self.hand_on(from, message, acknowledged);
        }
        let (broker, from, message) = (self.clone(), from.clone(), message.clone());
        Published::First(BeforeDelivery(Box::pin(async move {
            match broker.finds_full_queue(from.client_id(), &message).await {
                Some(false) => broker.hand_on(&from, &message, acknowledged),
                Some(true) => {
                    broker.metrics.limited("queue_full");
                    Published::Now(PublishVerdict::QueueFull { may_have_happened: false })
                }
                None => Published::Now(PublishVerdict::Unavailable { may_have_happened: false }),
            }
        })))
    }

    /// Checks all inboxes, and the clean sessions of this node. `None` if an inbox group does not answer.
    async fn finds_full_queue(&self, publisher: &ClientId, message: &Message) -> Option<bool> {
        let bytes = counted_bytes(message);
        let (mut here, _) = self.subscriptions.wanted(message, None, &NodeDelivery::plain());
        here.retain(|wanted| wanted.qos > QoS::AtMostOnce && !wanted.session.has_inbox());
        if here.iter().any(|wanted| wanted.session.is_full(bytes as usize, self.queue_limits())) {
            return Some(true);
        }
        let Some(log) = self.inbox_log().filter(|log| log.has_format_7()) else { return Some(false) };
        if let Some(routes_known) = self.peers.inbox_routes_pending() {
            routes_known.await.then_some(())?;
        }
        // Each check lists queues of which one must have space.
        let mut checks: Vec<Vec<(InboxGroup, FillTarget)>> = Vec::new();
        if let Some(client_id) = point_to_point::target(&message.topic).and_then(|id| ClientId::new(id).ok()) {
            checks.push(vec![(log.group_of(&client_id), FillTarget::Client(client_id))]);
        }
        // Unlike `spread`, this does not advance the round robin of shared subscriptions.
        for (group, to) in self.peers.spread_about(&message.topic, publisher).inboxes {
            checks.extend(to.plain.then(|| vec![(group, FillTarget::Topic(message.topic.clone()))]));
            checks.extend(to.shared.iter().filter_map(|filter| self.member_queues(filter)));
        }
        let all_are_full = async |queues: Vec<(InboxGroup, FillTarget)>| {
            for (group, target) in queues {
                if !is_full(log.as_ref(), group, FillQuery { target, bytes }).await? {
                    return Some(false);
                }
            }
            Some(true)
        };
        let full: Option<Vec<bool>> = join_all(checks.into_iter().map(all_are_full)).await.into_iter().collect();
        Some(full?.contains(&true))
    }

    /// `None` if a member has no inbox: only the delivery shows whether it has space.
    fn member_queues(&self, filter: &Arc<str>) -> Option<Vec<(InboxGroup, FillTarget)>> {
        let queue = |(home, _)| match home {
            Home::Inboxes(group) => Some((group, FillTarget::Shared(filter.clone()))),
            Home::Here | Home::Peer(_) => None,
        };
        let queues: Vec<_> = self.peers.member_homes(filter).into_iter().map(queue).collect::<Option<_>>()?;
        (!queues.is_empty()).then_some(queues)
    }

    /// Logs one warning, and publishes an event for each session.
    pub(crate) fn report_overflows(&self, overflows: &[Overflow]) {
        let Some(first) = overflows.first() else { return };
        if self.overflow_warnings.is_due(self.lease.now()) {
            tracing::warn!(
                client_id = ?first.client_id.as_str(),
                other_sessions = overflows.len() - 1,
                "the queue of a session is full and drops messages; raise limits.client_queue_messages, \
                 limits.client_queue_bytes or limits.inbox_bytes, or change limits.queue_full"
            );
        }
        for Overflow { client_id, username, epoch, dropped } in overflows {
            self.queue_event(QueueOverflowed::TOPIC, client_id, |at_ms| {
                let node = &self.config.node_name;
                QueueOverflowed { client_id, username, node, dropped: *dropped, epoch: *epoch, at_ms }.to_json()
            });
        }
    }
}

/// The replica on this node is trusted only while the queues are far from their limits.
async fn is_full(log: &dyn InboxLog, group: InboxGroup, query: FillQuery) -> Option<bool> {
    let query = Query::Fill(Box::new(query));
    if log.peek(group, &query) == Some(Answer::Fill(Fill::Low)) {
        return Some(false);
    }
    Some(log.query(group, query).await.ok()?.1 == Answer::Fill(Fill::Full))
}

/// Limits the warnings about full queues, of which a fleet can have millions.
#[derive(Default)]
pub(crate) struct OverflowWarnings(Mutex<(BootTime, u32)>);

impl OverflowWarnings {
    fn is_due(&self, now: BootTime) -> bool {
        let (since, count) = &mut *self.0.lock();
        if now.since(*since) >= WARNING_WINDOW_MS {
            (*since, *count) = (now, 0);
        }
        *count = count.saturating_add(1);
        *count <= WARNINGS_PER_WINDOW_MAX
    }
}
