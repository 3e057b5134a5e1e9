//! Runs a call on the device's node: checks the device's subscriptions and permissions, then passes the call to its
//! connection.

use crate::{
    connection::{Connection, activity::UndeliveredCause, registry::Registry, reply_matching::needs_mqtt_5},
    peers::call_batch::CallStep,
    permissions::{Permissions, target_client},
    resources::Resources,
    subscriptions::Subscriptions,
};
use rollcall_contracts::{Admission, CallFailure, CallOutcome, DeviceCall, filter_matches};
use rollcall_session::Delivery;
use rollcall_types::{BootTime, Message, MessageProperties, Protocol, QoS, split_shared};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

/// The subscriptions of a resumed session appear without a SUBSCRIBE, shortly after its connection. A waiting call looks
/// for them after this delay, which then doubles.
const RECHECK_DELAY_MIN: Duration = Duration::from_millis(4);

pub(super) struct LocalCalls {
    admission: Arc<dyn Admission>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
}

impl LocalCalls {
    pub(super) fn new(resources: &Resources) -> Arc<Self> {
        Arc::new(LocalCalls {
            admission: resources.admission.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
        })
    }

    /// Sends the call only before `send_by`, and waits for its outcome until `deadline`.
    pub(super) async fn call(
        &self,
        call: &DeviceCall,
        step: CallStep,
        send_by: BootTime,
        deadline: Instant,
    ) -> CallOutcome {
        if step == CallStep::Listen {
            let reply = timeout_at(deadline, self.registry.reply_listeners.listen(call)).await.ok().flatten();
            return reply.map_or(CallOutcome::Unknown(CallFailure::Timeout), CallOutcome::Answered);
        }

        let Some(connection) = self.registry.connection_of(&call.client_id) else {
            return CallOutcome::NotSent(CallFailure::Offline);
        };

        let calls = connection.calls.get_or_init(Box::default);
        if step == CallStep::AwaitSubscription {
            let _ = timeout_at(deadline, self.await_subscription(&connection, &calls.changed, &call.message)).await;
            return CallOutcome::NotSent(CallFailure::NotSubscribed);
        }

        let delivery = match self.prepare(&connection, call) {
            Ok(delivery) => Delivery { expires_at: Some(send_by), ..delivery },
            Err(failure) => return CallOutcome::NotSent(failure),
        };

        self.admission.charge_with_debt(1);
        calls.call(&connection, call.id, delivery, deadline).await
    }

    /// Returns when the device has subscribed or disconnected.
    async fn await_subscription(&self, connection: &Connection, changes: &Notify, message: &Arc<Message>) {
        let mut delay = RECHECK_DELAY_MIN;
        loop {
            let changed = changes.notified();
            if !connection.may_send() || self.match_subscriptions(connection, message).is_some() {
                return;
            }

            if timeout(delay, changed).await.is_err() {
                delay *= 2;
            }
        }
    }

    fn prepare(&self, connection: &Connection, call: &DeviceCall) -> Result<Delivery, CallFailure> {
        if !connection.may_send() {
            return Err(CallFailure::Offline);
        }

        let topic = &call.message.topic;
        let reply_topic = call.message.properties.response_topic.as_deref();
        if connection.protocol != Protocol::V5 && needs_mqtt_5(&call.message) {
            return Err(CallFailure::IdNotInTopic);
        }

        let Some(delivery) = self.match_subscriptions(connection, &call.message) else {
            connection.record_finding(UndeliveredCause::NotSubscribed, topic);
            return Err(CallFailure::NotSubscribed);
        };
        if reply_topic.is_none() && delivery.qos == QoS::AtMostOnce {
            return Err(CallFailure::QosZero);
        }

        let is_allowed = connection.passes_read_check(topic, delivery.qos)
            && reply_topic.is_none_or(|reply_topic| self.may_reply(connection, reply_topic));
        if is_allowed { Ok(delivery) } else { Err(CallFailure::DeviceNotAuthorized) }
    }

    fn match_subscriptions(&self, connection: &Connection, message: &Arc<Message>) -> Option<Delivery> {
        let is_point_to_point = target_client(&message.topic) == Some(connection.client_id.as_str());
        let mut qos = is_point_to_point.then_some(QoS::AtLeastOnce);
        let mut subscription_ids = Vec::new();
        for (subscription, is_suspended) in self.subscriptions.states(&connection.session) {
            let filter = split_shared(&subscription.filter).map_or(subscription.filter.as_str(), |(_, filter)| filter);
            if !is_suspended && filter_matches(filter, &message.topic) {
                qos = qos.max(Some(subscription.qos.min(QoS::AtLeastOnce)));
                subscription_ids.extend(subscription.subscription_id);
                connection.record_subscribed(filter);
            }
        }

        Some(Delivery { subscription_ids, ..Delivery::new(message.clone(), qos?, connection.now()) })
    }

    fn may_reply(&self, connection: &Connection, topic: &str) -> bool {
        [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().any(|qos| {
            let properties = MessageProperties::default();
            let reply = Message { topic: topic.to_owned(), payload: Vec::new(), qos, retain: false, properties };
            connection.is_allowed_from(|source| {
                self.admission.may_publish(&connection.account, connection.client_id.as_str(), &reply, source)
            })
        })
    }
}
