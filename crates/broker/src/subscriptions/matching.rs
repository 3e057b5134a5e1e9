//! Finds the local sessions whose subscriptions match a message.

use crate::{
    client_session::ClientSession,
    subscriptions::{
        Subscriptions,
        options::{InboxSwitch, SubscriptionOptions},
    },
};
use rollcall_contracts::{EVENTS_ROOT, NodeDelivery, client_of_event};
use rollcall_routing::Affinity;
use rollcall_types::{Message, QoS};
use std::{cell::LazyCell, num::NonZeroU32, sync::Arc};

/// A session that should receive a message. Its matching non-shared subscriptions are merged into one entry, and each
/// shared subscription has its own.
pub(crate) struct MatchedSession {
    pub(crate) session: Arc<ClientSession>,
    pub(crate) qos: QoS,
    pub(crate) retain_as_published: bool,
    pub(crate) subscription_ids: Vec<NonZeroU32>,
    /// The full `$share/group/filter` string, if the match is a shared subscription.
    pub(crate) group: Option<Arc<str>>,
}

impl MatchedSession {
    fn new(session: &Arc<ClientSession>, options: &SubscriptionOptions, group: Option<Arc<str>>) -> Self {
        MatchedSession {
            session: session.clone(),
            qos: options.matched_qos(),
            retain_as_published: options.retain_as_published,
            subscription_ids: options.subscription_id.into_iter().collect(),
            group,
        }
    }
}

impl Subscriptions {
    /// Returns the sessions that match the message, limited to the recipients in `part`. Each non-shared subscriber
    /// appears once, ordered by session number, followed by one member per shared subscription. For a client event, the
    /// member is chosen by that client's id. The returned flag is true if any subscription matched, even one that No
    /// Local excludes.
    pub(crate) fn matching_sessions(
        &self,
        message: &Message,
        from: Option<&ClientSession>,
        part: &NodeDelivery,
    ) -> (Vec<MatchedSession>, bool) {
        let topic = message.topic.as_str();
        let about = LazyCell::new(|| affinity_of(message));
        let inner = self.inner.read();
        let mut matched = false;
        let mut matches: Vec<(&Arc<ClientSession>, &SubscriptionOptions)> = Vec::new();
        if part.plain {
            inner.table.for_each_match(topic, |subscriber, options| {
                matched = true;
                let own = options.no_local && from.is_some_and(|from| from.number == subscriber.0.number);
                let is_pending = options.inbox_switch == InboxSwitch::Adding && message.qos > QoS::AtMostOnce;
                if !own && !is_pending {
                    matches.push((&subscriber.0, options));
                }
            });
        }
        matches.sort_by_key(|(session, _)| session.number);
        let mut wanted: Vec<MatchedSession> = Vec::with_capacity(matches.len());
        for (session, options) in matches {
            match wanted.last_mut() {
                Some(last) if last.session.number == session.number => {
                    last.qos = last.qos.max(options.matched_qos()); // MQTT-3.3.4-2
                    last.retain_as_published |= options.retain_as_published;
                    last.subscription_ids.extend(options.subscription_id);
                }
                _ => wanted.push(MatchedSession::new(session, options, None)),
            }
        }
        if part.groups.is_empty() && part.except.is_none() {
            return (wanted, matched);
        }
        inner.shared.for_each_match(topic, |group, ()| {
            if let Some(name) = inner.groups.name(*group).filter(|name| part.includes_group(name))
                && let Some((session, options)) =
                    inner.groups.choose_by_affinity(*group, message.qos, *about, part.client_hash)
            {
                matched = true;
                wanted.push(MatchedSession::new(session, options, Some(name.clone())));
            }
        });
        (wanted, matched)
    }

    /// Returns true if any local subscription matches the topic.
    pub(crate) fn has_match(&self, topic: &str) -> bool {
        let inner = self.inner.read();
        let mut found = false;
        inner.table.for_each_match(topic, |_, _| found = true);
        inner.shared.for_each_match(topic, |_, ()| found = true);
        found
    }

    /// Chooses a member of a shared subscription after `tried` other members could not accept the message.
    pub(crate) fn choose_member(
        &self,
        group: &Arc<str>,
        qos: QoS,
        client_hash: u64,
        tried: usize,
    ) -> Option<MatchedSession> {
        let inner = self.inner.read();
        let (session, options) = inner.groups.choose(inner.groups.number(group)?, qos, client_hash, tried)?;
        Some(MatchedSession::new(session, options, Some(group.clone())))
    }
}

/// If the message is an event about a client, returns the hash of that client's id, which selects the
/// shared-subscription member. Returns `None` for other messages.
fn affinity_of(message: &Message) -> Option<Affinity> {
    let is_event = message.topic.starts_with(EVENTS_ROOT);
    let about = is_event.then(|| client_of_event(&message.payload)).flatten();
    about.map(|client_id| Affinity::of(client_id.as_str()))
}
