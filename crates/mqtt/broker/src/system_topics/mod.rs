//! Publishes cheap node statistics under the conventional `$SYS/broker/…` topic names.
//!
//! The values are not stored. They are computed for each new subscription and sent like retained messages, and computed
//! again for the local subscribers on each call of [`SystemTopics::publish`].

mod load;

use crate::{
    client_session::backpressure::Backpressure,
    connection::{Connection, sockets::Sockets},
    delivery::LocalDelivery,
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::Metrics,
    resources::Resources,
    sessions::Sessions,
};
use load::LoadAverages;
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate, MessageFields, NodeDelivery, RetainedStore};
use rollcall_routing::{ConditionCheck as _, SubscriptionCondition, filter_matches};
use rollcall_session::Delivery;
use rollcall_types::{Message, MessageProperties, QoS};
use std::{
    num::NonZeroU32,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

const TOPIC_PREFIX: &str = "$SYS/broker/";
/// The number of counters that have averages under `load/`.
const LOAD_COUNTERS: usize = 8;

/// Publishes the `$SYS/broker/` values.
pub struct SystemTopics {
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    limits: Arc<InstanceLimits>,
    delivery: Arc<LocalDelivery>,
    sessions: Arc<Sessions>,
    sockets: Arc<Sockets>,
    inboxes: Arc<Inboxes>,
    retained: Option<Arc<dyn RetainedStore>>,
    load: Mutex<LoadAverages<LOAD_COUNTERS>>,
    started: Instant,
}

impl SystemTopics {
    pub(crate) fn new(
        resources: &Resources,
        limits: &Arc<InstanceLimits>,
        delivery: &Arc<LocalDelivery>,
        sessions: &Arc<Sessions>,
        inboxes: &Arc<Inboxes>,
        retained: Option<Arc<dyn RetainedStore>>,
    ) -> Arc<Self> {
        Arc::new(SystemTopics {
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            limits: limits.clone(),
            delivery: delivery.clone(),
            sessions: sessions.clone(),
            sockets: resources.sockets.clone(),
            inboxes: inboxes.clone(),
            retained,
            load: Mutex::new(LoadAverages::new(resources.lease.now())),
            started: Instant::now(),
        })
    }

    /// Publishes the current values to the subscribers on this node. Call it periodically.
    pub fn publish(&self) {
        for (name, value) in self.current_values() {
            let message = Arc::new(system_message(&name, value));
            self.delivery.deliver(
                &message,
                &MessageFields::new(&message, None),
                None,
                &NodeDelivery::all_subscribers(),
                &mut Backpressure::default(),
            );
        }
    }

    /// Sends a new subscription the current values that match its filter.
    pub(crate) fn send_matching(
        &self,
        connection: &Arc<Connection>,
        filter: &str,
        condition: Option<&Arc<SubscriptionCondition>>,
        subscription_id: Option<NonZeroU32>,
    ) {
        if !filter.starts_with("$SYS/") {
            return;
        }

        for (name, value) in self.current_values() {
            let message = Arc::new(system_message(&name, value));
            let passes = |condition| MessageFields::new(&message, None).passes(condition);
            if filter_matches(filter, &message.topic) && condition.is_none_or(passes) {
                let now = self.lease.now();
                let delivery = Delivery {
                    retain: true,
                    subscription_ids: subscription_id.into_iter().collect(),
                    ..Delivery::new(message, QoS::AtMostOnce, now)
                };
                self.delivery.charge_and_enqueue(&connection.session, delivery, now, &mut Backpressure::default());
            }
        }
    }

    fn current_values(&self) -> Vec<(String, String)> {
        let totals = &self.metrics.totals;
        let [received, sent, dropped, connects] = [&totals.received, &totals.sent, &totals.dropped, &totals.connects]
            .map(|total| total.load(Ordering::Relaxed));
        let bytes_in = self.sockets.traffic.totals(|counters| &counters.received);
        let bytes_out = self.sockets.traffic.totals(|counters| &counters.sent);
        let online = self.sessions.online_count() as u64;

        let offline = self.sessions.offline_count() as u64;
        let retained = self.retained.as_ref().map_or(0, |store| store.count_in_led_partitions());
        let stored = retained + self.inboxes.queued_message_count() as u64;
        let numbers = [
            ("clients/connected", online),
            ("clients/active", online),
            ("clients/disconnected", offline),
            ("clients/inactive", offline),
            ("clients/total", online + offline),
            ("clients/maximum", totals.clients_max.load(Ordering::Relaxed) as u64),
            ("subscriptions/count", self.limits.subscription_count() as u64),
            ("retained messages/count", retained),
            ("store/messages/count", stored),
            ("messages/stored", stored),
            ("messages/received", received),
            ("messages/sent", sent),
            ("publish/messages/received", received),
            ("publish/messages/sent", sent),
            ("publish/messages/dropped", dropped),
            ("bytes/received", bytes_in.packets),
            ("bytes/sent", bytes_out.packets),
            ("publish/bytes/received", bytes_in.payloads),
            ("publish/bytes/sent", bytes_out.payloads),
        ];

        let mut values = vec![
            ("version".to_owned(), format!("rollcall {}", env!("CARGO_PKG_VERSION"))),
            ("uptime".to_owned(), format!("{} seconds", self.started.elapsed().as_secs())),
        ];
        values.extend(numbers.map(|(name, number)| (name.to_owned(), number.to_string())));

        let loads: [_; LOAD_COUNTERS] = [
            ("connections", connects),
            ("messages/received", received),
            ("messages/sent", sent),
            ("publish/received", received),
            ("publish/sent", sent),
            ("publish/dropped", dropped),
            ("bytes/received", bytes_in.packets),
            ("bytes/sent", bytes_out.packets),
        ];

        let mut load = self.load.lock();
        load.update(loads.map(|(_, total)| total), self.lease.now());
        values.extend(load.values(loads.map(|(name, _)| name)));
        values
    }
}

fn system_message(name: &str, value: String) -> Message {
    Message {
        topic: format!("{TOPIC_PREFIX}{name}"),
        payload: value.into_bytes(),
        qos: QoS::AtMostOnce,
        retain: true,
        properties: MessageProperties::default(),
    }
}
