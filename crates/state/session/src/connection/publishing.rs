//! Validates, deduplicates and acknowledges PUBLISH packets from a client.

use crate::{
    ClientLimit, CloseReason, Connection, DisconnectCause, Effect, Effects, Fault, Outgoing, Publish, PublishOutcome,
    ReasonCode, Receipt, Session,
    connection::{connect, send},
    state::inbound::{InboundDecision, InboundPublish},
};
use rollcall_types::{Protocol, QoS};

/// MQTT 3 has no Receive Maximum, so a client may have every packet identifier in flight.
const INBOUND_MAX_V3: usize = 65_535;

impl Connection {
    pub(crate) fn publish(&mut self, mut publish: Publish, session: Option<&mut Session>) -> Effects {
        if let Err(fault) = self.check_publish(&mut publish) {
            return self.end_with_limit_fault(self.exceeded_limit(fault, &publish), fault);
        }

        let Publish { message, packet_id, dup, .. } = publish;
        let Some(packet_id) = packet_id else {
            return Effects::from([Effect::Publish { message, receipt: None }]);
        };
        let Some(session) = session else { return Effects::new() };

        let inflight_max = match self.protocol {
            Some(Protocol::V5) => usize::from(self.limits.receive_maximum),
            _ => INBOUND_MAX_V3,
        };

        let exactly_once = message.qos == QoS::ExactlyOnce;
        let arriving = InboundPublish { exactly_once, dup, bytes: message.payload.len() };
        match session.receive_publish(packet_id, &arriving, inflight_max) {
            InboundDecision::New => {
                let receipt = Receipt { packet_id, exactly_once };
                Effects::from([Effect::Publish { message, receipt: Some(receipt) }])
            }
            InboundDecision::Pending => Effects::new(),
            InboundDecision::TooManyDuplicates => self.end_with_fault(Fault::ProtocolError),
            InboundDecision::Duplicate if exactly_once => send(Outgoing::PubRec(packet_id, ReasonCode::Success)),
            InboundDecision::Duplicate => send(Outgoing::PubAck(packet_id, ReasonCode::PacketIdentifierInUse)),
            InboundDecision::TooManyInFlight => {
                self.end_with_limit_fault(Some(ClientLimit::ReceiveMaximum), Fault::ReceiveMaximumExceeded)
            }
        }
    }

    /// Returns the exceeded limit that caused the fault, if any.
    fn exceeded_limit(&self, fault: Fault, publish: &Publish) -> Option<ClientLimit> {
        match fault {
            Fault::TopicNameInvalid => self.limits.exceeded_topic_limit(&publish.message.topic),
            Fault::PacketTooLarge => Some(ClientLimit::PayloadBytes),
            Fault::TopicAliasInvalid if publish.topic_alias != Some(0) => Some(ClientLimit::TopicAliases),
            _ => None,
        }
    }

    fn check_publish(&mut self, publish: &mut Publish) -> Result<(), Fault> {
        let has_qos = publish.message.qos != QoS::AtMostOnce;
        if (publish.dup && !has_qos) || has_qos != publish.packet_id.is_some() {
            return Err(Fault::Malformed); // MQTT-3.3.1-2, MQTT-2.2.1-2
        }

        if publish.has_subscription_id {
            return Err(Fault::ProtocolError); // MQTT-3.3.4-6
        }

        self.aliases.resolve(publish.topic_alias, &mut publish.message, self.limits.topic_alias_maximum)?;
        let message = &publish.message;
        connect::check_name(&message.topic, &self.limits)?;
        connect::check_properties(&message.properties)?;
        if self.limits.payload_fits(&message.payload) { Ok(()) } else { Err(Fault::PacketTooLarge) }
    }

    pub(crate) fn handle_publish_result(
        &mut self,
        receipt: Receipt,
        outcome: PublishOutcome,
        session: Option<&mut Session>,
    ) -> Effects {
        let Some(session) = session else { return Effects::new() };
        let is_mqtt_5 = self.protocol == Some(Protocol::V5);
        let code = match outcome {
            // Send "No matching subscribers" only in PUBACK. Other brokers do not send it in PUBREC, and clients are
            // tested against those brokers.
            PublishOutcome::Accepted { matched: false } if is_mqtt_5 && !receipt.exactly_once => {
                ReasonCode::NoMatchingSubscribers
            }
            PublishOutcome::NoReceiver if is_mqtt_5 => ReasonCode::NoMatchingSubscribers,
            PublishOutcome::Accepted { .. } | PublishOutcome::NoReceiver => ReasonCode::Success,
            PublishOutcome::NotAuthorized if is_mqtt_5 => ReasonCode::NotAuthorized,
            // MQTT 3 allows either this or a disconnect (3.1.1, MQTT-3.3.5-2).
            PublishOutcome::NotAuthorized if self.limits.acknowledges_denied_publishes => ReasonCode::Success,
            PublishOutcome::OverQuota { .. } => ReasonCode::QuotaExceeded,
            PublishOutcome::Failed | PublishOutcome::Unavailable { .. } if is_mqtt_5 => ReasonCode::UnspecifiedError,
            _ if is_mqtt_5 => ReasonCode::QuotaExceeded,
            // Without an acknowledgement, an MQTT 3 client resends the message on its next connection, where it is
            // processed again.
            _ => {
                let reason = match outcome {
                    PublishOutcome::NotAuthorized => CloseReason::NotAuthorized,
                    PublishOutcome::Failed | PublishOutcome::Unavailable { .. } => CloseReason::NodeLost,
                    _ => CloseReason::QuotaExceeded,
                };

                session.inbound.finish_dispatch(receipt.packet_id, false);
                return self.end(DisconnectCause::ClosedByBroker(reason));
            }
        };

        let accepted = matches!(code, ReasonCode::Success | ReasonCode::NoMatchingSubscribers);
        session.inbound.finish_dispatch(receipt.packet_id, receipt.exactly_once && accepted);

        if receipt.exactly_once {
            send(Outgoing::PubRec(receipt.packet_id, code))
        } else {
            send(Outgoing::PubAck(receipt.packet_id, code))
        }
    }
}
