//! The pattern routes of other nodes and of inbox groups. A topic that matches a pattern names one client, and only
//! that client's node and inbox group need the message.

use crate::SubscriptionTable;
use rollcall_types::{ClientId, IdPattern, InboxGroup, NodeId, QoS};
use std::{collections::BTreeMap, sync::Arc};

/// A client that may have a folded subscription to a topic, and the destinations that announced a matching pattern.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PatternMatch {
    pub client_id: ClientId,
    /// Other nodes, in ascending order.
    pub nodes: Vec<NodeId>,
    /// In ascending order.
    pub inboxes: Vec<InboxGroup>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PatternRoutes {
    /// The wildcard filter of each key of `announcers`.
    table: SubscriptionTable<Arc<IdPattern>, Destinations>,
    announcers: BTreeMap<Arc<IdPattern>, Announcers>,
}

#[derive(Clone, Debug, Default)]
struct Announcers {
    /// The value is true if the route matches only QoS 0 messages.
    nodes: BTreeMap<NodeId, bool>,
    /// The value is true if the route also matches QoS 0 messages.
    inboxes: BTreeMap<InboxGroup, bool>,
}

/// The announcers of a pattern, selected by QoS in advance, because every message to a device reads them.
#[derive(Clone, Debug)]
struct Destinations {
    qos_0: (Vec<NodeId>, Vec<InboxGroup>),
    higher_qos: (Vec<NodeId>, Vec<InboxGroup>),
}

impl Destinations {
    fn of(Announcers { nodes, inboxes }: &Announcers) -> Self {
        Destinations {
            qos_0: (keys_where(nodes, |_| true), keys_where(inboxes, |queues_qos_0| queues_qos_0)),
            higher_qos: (keys_where(nodes, |qos_0_only| !qos_0_only), keys_where(inboxes, |_| true)),
        }
    }
}

impl PatternRoutes {
    /// Sets or removes a node's route, and returns its previous value.
    pub(crate) fn set_node(&mut self, node: NodeId, pattern: IdPattern, qos_0_only: Option<bool>) -> Option<bool> {
        self.update(&Arc::new(pattern), |announcers| set_or_remove(&mut announcers.nodes, node, qos_0_only))
    }

    /// Sets or removes an inbox group's route.
    pub(crate) fn set_inboxes(&mut self, group: InboxGroup, pattern: IdPattern, queues_qos_0: Option<bool>) {
        self.update(&Arc::new(pattern), |announcers| set_or_remove(&mut announcers.inboxes, group, queues_qos_0));
    }

    pub(crate) fn remove_node(&mut self, node: NodeId) {
        let announced = self.announcers.iter().filter(|(_, announcers)| announcers.nodes.contains_key(&node));
        let patterns: Vec<_> = announced.map(|(pattern, _)| Arc::clone(pattern)).collect();
        for pattern in patterns {
            self.update(&pattern, |announcers| announcers.nodes.remove(&node));
        }
    }

    fn update<R>(&mut self, pattern: &Arc<IdPattern>, change: impl FnOnce(&mut Announcers) -> R) -> R {
        let announcers = self.announcers.entry(Arc::clone(pattern)).or_default();
        let result = change(announcers);
        if announcers.nodes.is_empty() && announcers.inboxes.is_empty() {
            self.announcers.remove(pattern);
            self.table.remove_all(pattern);
        } else {
            self.table.add(Arc::clone(pattern), pattern.wildcard_filter(), Destinations::of(announcers));
        }

        result
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns one entry for each client that the topic names. Calls `on_qos_0_route` for each matching inbox group
    /// whose route also matches QoS 0.
    pub(crate) fn matches(
        &self,
        topic: &str,
        qos: QoS,
        mut on_qos_0_route: impl FnMut(InboxGroup),
    ) -> Vec<PatternMatch> {
        let mut found: Vec<PatternMatch> = Vec::new();
        self.table.for_each_match(topic, |pattern, Destinations { qos_0, higher_qos }| {
            let Some(client_id) = pattern.client_id_in(topic) else { return };
            qos_0.1.iter().copied().for_each(&mut on_qos_0_route);

            let (nodes, inboxes) = if qos == QoS::AtMostOnce { qos_0.clone() } else { higher_qos.clone() };
            if let Some(earlier) = found.iter_mut().find(|earlier| earlier.client_id == client_id) {
                merge(&mut earlier.nodes, nodes);
                merge(&mut earlier.inboxes, inboxes);
            } else if !nodes.is_empty() || !inboxes.is_empty() {
                found.push(PatternMatch { client_id, nodes, inboxes });
            }
        });

        found
    }
}

fn set_or_remove<K: Ord>(map: &mut BTreeMap<K, bool>, key: K, value: Option<bool>) -> Option<bool> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn keys_where<K: Copy>(map: &BTreeMap<K, bool>, test: impl Fn(bool) -> bool) -> Vec<K> {
    map.iter().filter(|(_, value)| test(**value)).map(|(key, _)| *key).collect()
}

fn merge<T: Ord>(sorted: &mut Vec<T>, more: Vec<T>) {
    sorted.extend(more);
    sorted.sort_unstable();
    sorted.dedup();
}
