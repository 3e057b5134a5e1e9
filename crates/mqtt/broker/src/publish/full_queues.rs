//! Checks before delivery that a message fits into its subscribers' queues.
//!
//! The policy `reject` checks every message. Otherwise only the topics of persistent queues that are over half full are
//! checked, and such a queue still takes the messages that were in flight.

use crate::{
    conditions::{ConditionEvaluator, if_complete},
    inboxes::Inboxes,
    permissions::target_client,
    resources::Resources,
    session_limits::SessionLimits,
    subscriptions::Subscriptions,
};
use futures_util::future::join_all;
use rollcall_contracts::{InboxLog, MessageFields, NodeDelivery, PeerPublisher};
use rollcall_inbox::{FillLevel, FillQuery, FillTarget, InboxQueryResponse, Query, counted_bytes};
use rollcall_types::{ClientId, Destination, InboxGroup, Message, QoS, QueuePolicy};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Ends well before a waiting client's connection counts as stalled.
const OWN_QUEUE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks whether a message fits into the queues of all its subscribers.
pub(crate) struct QueueCheck {
    session_limits: Arc<SessionLimits>,
    peers: Arc<dyn PeerPublisher>,
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
    evaluator: Arc<ConditionEvaluator>,
}

impl QueueCheck {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(QueueCheck {
            session_limits: resources.session_limits.clone(),
            peers: resources.peers.clone(),
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
            evaluator: resources.evaluator.clone(),
        })
    }

    #[inline]
    pub(crate) fn is_needed(&self, message: &Message) -> bool {
        message.qos > QoS::AtMostOnce && (self.rejects() || self.peers.leads_to_filling_queue(&message.topic))
    }

    #[inline]
    pub(super) fn rejects(&self) -> bool {
        self.session_limits.queue_policy() == QueuePolicy::Reject
    }

    async fn is_any_clean_session_full(&self, publisher: &ClientId, message: &Arc<Message>, bytes: u32) -> bool {
        // `if_complete` yields `None` while an expensive `$where` condition is still
        // unevaluated. The evaluator then evaluates it and calls the closure again.
        let find_sessions = |fields: &MessageFields<'_>| {
            // `plain` selects the non-shared subscriptions. No publisher session is passed, so No Local is ignored.
            if_complete(fields, self.subscriptions.matching_sessions(message, fields, None, &NodeDelivery::plain()))
        };
        let mut clean_sessions = self.evaluator.run(message, Some(publisher), find_sessions).await.sessions;
        clean_sessions.retain(|matched| matched.qos > QoS::AtMostOnce && !matched.session.has_inbox());
        clean_sessions
            .retain(|matched| self.session_limits.queue_policy_of(&matched.session.username) == QueuePolicy::Reject);

        clean_sessions.iter().any(|matched| {
            let queue_limit = self.session_limits.memory_queue(&matched.session.username).max();
            matched.session.is_full(bytes as usize, queue_limit)
        })
    }

    /// Returns whether a subscriber's queue is full, or `None` if an inbox group does not respond. This node's clean
    /// sessions count only under the policy `reject`.
    pub(crate) async fn is_any_full(&self, publisher: &ClientId, message: &Arc<Message>) -> Option<bool> {
        let bytes = counted_bytes(message);
        if self.rejects() && self.is_any_clean_session_full(publisher, message, bytes).await {
            return Some(true);
        }

        // Check the inboxes. This node must first have learned which inbox groups have subscribers for which topics.
        let Some(log) = self.inboxes.log() else {
            return Some(false);
        };
        if let Some(routes_known) = self.peers.inbox_routes_pending()
            && !routes_known.await
        {
            return None;
        }

        // Each check is a list of queues, at least one of which must have space. Only a shared subscription needs more
        // than one entry. The first check is for the addressed client of a point-to-point message.
        let mut checks: Vec<Vec<(InboxGroup, FillTarget)>> = Vec::new();
        if let Some(client_id) = target_client(&message.topic).and_then(|id| ClientId::new(id).ok()) {
            checks.push(vec![(log.group_of(&client_id), FillTarget::Client(client_id))]);
        }

        // Use `plan_event_fan_out` because it does not advance the round robin of shared subscriptions.
        let plan = |fields: &MessageFields<'_>| {
            if_complete(fields, self.peers.plan_event_fan_out(&message.topic, publisher, fields))
        };
        for (group, recipients) in self.evaluator.run(message, Some(publisher), plan).await.inboxes {
            // `plain` is true if the group has non-shared subscribers for the message.
            if recipients.plain {
                let target = if recipients.conditions.is_empty() {
                    FillTarget::Topic(message.topic.clone())
                } else {
                    FillTarget::TopicWithConditions(message.topic.clone(), recipients.conditions)
                };
                checks.push(vec![(group, target)]);
            }

            checks.extend(recipients.shared.iter().filter_map(|filter| self.member_queues(filter)));
        }

        // Run the checks concurrently. A check returns `None` if one of its groups does not respond.
        let all_are_full = async |queues: Vec<(InboxGroup, FillTarget)>| {
            for (group, target) in queues {
                if !is_full(log.as_ref(), group, FillQuery { target, bytes }, self.rejects()).await? {
                    return Some(false);
                }
            }
            Some(true)
        };
        let check_results: Option<Vec<bool>> =
            join_all(checks.into_iter().map(all_are_full)).await.into_iter().collect();
        Some(check_results?.contains(&true))
    }

    /// Returns true if the client's own queue is known to be near its limit.
    pub(super) async fn is_filling(&self, client_id: ClientId) -> bool {
        let Some(log) = self.inboxes.log() else { return false };
        let group = log.group_of(&client_id);
        let query = Query::Fill(Box::new(FillQuery { target: FillTarget::Client(client_id), bytes: 0 }));

        let response = timeout(OWN_QUEUE_QUERY_TIMEOUT, log.query(group, query)).await;
        matches!(response, Ok(Ok((_, InboxQueryResponse::Fill(FillLevel::High | FillLevel::Full)))))
    }

    /// Returns the inbox queues of a shared subscription's members. Returns `None` if a member has no inbox, because
    /// that member's free space cannot be checked before delivery.
    fn member_queues(&self, filter: &Arc<str>) -> Option<Vec<(InboxGroup, FillTarget)>> {
        let as_inbox_queue = |(destination, _)| match destination {
            Destination::Inboxes(group) => Some((group, FillTarget::Shared(filter.clone()))),
            Destination::Local | Destination::Peer(_) => None,
        };
        let queues: Vec<_> =
            self.peers.member_destinations(filter).into_iter().map(as_inbox_queue).collect::<Option<_>>()?;
        if queues.is_empty() { None } else { Some(queues) }
    }
}

/// Returns whether the queried queue is full, or `None` if the group does not respond. The local replica may be stale,
/// so it is trusted if it reports that the queues are far from their limits, or full for a publisher that tries again.
async fn is_full(log: &dyn InboxLog, group: InboxGroup, query: FillQuery, is_final: bool) -> Option<bool> {
    let query = Query::Fill(Box::new(query));
    match log.query_local(group, &query) {
        Some(InboxQueryResponse::Fill(FillLevel::Low)) => return Some(false),
        Some(InboxQueryResponse::Fill(FillLevel::Full)) if !is_final => return Some(true),
        _ => {}
    }

    let (_, response) = log.query(group, query).await.ok()?;
    Some(response == InboxQueryResponse::Fill(FillLevel::Full))
}
