//! Records when a traced message is sent to the client, and when the client acknowledges it.

use crate::transport::Transport;
use rollcall_broker::{Broker, TraceEvent};
use rollcall_session::{OutgoingPublish, Packet};
use rollcall_types::MessageId;
use std::{collections::BTreeMap, num::NonZeroU16};

/// The traced messages in flight, by packet identifier. The client's Receive Maximum bounds it.
type MessageIds = BTreeMap<NonZeroU16, MessageId>;

/// Few connections have traced messages, so it takes only a pointer while it is empty.
#[derive(Default)]
pub(crate) struct TracedInFlight(Option<Box<MessageIds>>);

impl TracedInFlight {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline(always)]
    pub(crate) fn on_publish(
        &mut self,
        broker: &Broker,
        transport: &impl Transport,
        publish: &OutgoingPublish,
        event: TraceEvent,
    ) {
        let Some(id) = publish.delivery.message.properties.trace_id() else { return };
        if let Some(packet_id) = publish.packet_id.filter(|_| event == TraceEvent::Sent) {
            self.0.get_or_insert_default().insert(packet_id, id);
        }
        trace(broker, transport, Some(id), event);
    }

    #[inline]
    pub(crate) fn on_acknowledgement(&mut self, broker: &Broker, transport: &impl Transport, packet: &Packet) {
        let Some(in_flight) = &mut self.0 else { return };
        let (packet_id, event) = match *packet {
            Packet::PubAck(packet_id) | Packet::PubRec { packet_id, refused: false } => {
                (packet_id, TraceEvent::Acknowledged)
            }
            Packet::PubAckError(packet_id) | Packet::PubRec { packet_id, .. } => (packet_id, TraceEvent::Refused),
            _ => return,
        };

        let id = in_flight.remove(&packet_id);
        self.0.take_if(|in_flight| in_flight.is_empty());
        trace(broker, transport, id, event);
    }
}

fn trace(broker: &Broker, transport: &impl Transport, id: Option<MessageId>, event: TraceEvent) {
    if let Some(connection) = transport.connection() {
        broker.traces.record(id, connection.client_id(), event);
    }
}
