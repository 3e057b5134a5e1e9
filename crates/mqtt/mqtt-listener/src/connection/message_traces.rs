//! Records when a traced message is sent to the client, and when the client acknowledges it.

use crate::connection::Engine;
use rollcall_broker::TraceEvent;
use rollcall_session::{OutgoingPublish, Packet};
use rollcall_types::MessageId;
use std::{collections::BTreeMap, num::NonZeroU16};

/// The traced messages in flight, by packet identifier. The client's Receive Maximum bounds it.
pub(crate) type TracedInFlight = BTreeMap<NonZeroU16, MessageId>;

impl Engine {
    pub(crate) fn trace_publish(&mut self, publish: &OutgoingPublish, event: TraceEvent) {
        let Some(id) = publish.delivery.message.properties.trace_id() else { return };
        if let Some(packet_id) = publish.packet_id.filter(|_| event == TraceEvent::Sent) {
            self.traced_in_flight.get_or_insert_default().insert(packet_id, id);
        }
        self.trace(Some(id), event);
    }

    pub(crate) fn trace_acknowledgement(&mut self, packet: &Packet) {
        let Some(in_flight) = &mut self.traced_in_flight else { return };
        let (packet_id, event) = match *packet {
            Packet::PubAck(packet_id) | Packet::PubRec { packet_id, refused: false } => {
                (packet_id, TraceEvent::Acknowledged)
            }
            Packet::PubAckError(packet_id) | Packet::PubRec { packet_id, .. } => (packet_id, TraceEvent::Refused),
            _ => return,
        };
        let id = in_flight.remove(&packet_id);
        self.traced_in_flight.take_if(|in_flight| in_flight.is_empty());
        self.trace(id, event);
    }

    fn trace(&self, id: Option<MessageId>, event: TraceEvent) {
        if let Some(connection) = self.outbound.connection() {
            self.broker.traces.record(id, connection.client_id(), event);
        }
    }
}
