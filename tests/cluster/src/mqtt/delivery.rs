//! Messages of QoS 1 and 2: sent without waiting, read with everything their header says, and answered by hand. What
//! does not belong here: any keeping of state; who sent what and who waits for what is the scenario's to know.

use super::connection::{Arrival, Connection};
use rollcall_client::mqtt::{Packet, Publish, Version, kind, subscribe};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A SUBACK must be there within this time: longer than a lease, since it may have to wait for a dead node's.
const SUBACK_WITHIN: Duration = Duration::from_secs(15);

impl Connection {
    /// Subscribes at a QoS and reads SUBACK. Gives the messages that came before it, which are answered; a server may
    /// begin to send at once (MQTT 5.0, 3.8.4).
    ///
    /// # Errors
    /// What came instead, or another QoS than was asked for.
    pub fn subscribe_at(&mut self, filter: &str, qos: u8) -> Result<Vec<Packet>, String> {
        self.send(&subscribe(self.version, 1, &[(filter, qos)]))?;

        let began = Instant::now();
        let mut before = Vec::new();
        loop {
            match self.next(SUBACK_WITHIN.saturating_sub(began.elapsed())) {
                Arrival::Packet(packet) if packet.kind() == kind::SUBACK && packet.body.last() == Some(&qos) => {
                    return Ok(before);
                }
                Arrival::Packet(packet) if matches!(packet.kind(), kind::PUBLISH | kind::PUBREL) => {
                    self.answer(&packet)?;
                    before.push(packet);
                }
                other => return Err(format!("no SUBACK but {other:?}")),
            }
        }
    }

    /// Sends a PUBLISH and does not wait for what becomes of it. QoS 0 has no packet identifier; the one given is
    /// ignored then.
    ///
    /// # Errors
    /// A sentence, when the connection is over.
    pub fn send_publish(&mut self, topic: &str, payload: &[u8], qos: u8, packet_id: u16) -> Result<(), String> {
        self.send(&Publish::new(topic, payload).at(qos, packet_id).bytes(self.version))
    }

    /// Sends what a packet asks for, if it asks for anything.
    ///
    /// # Errors
    /// A sentence, when the connection is over.
    pub fn answer(&mut self, packet: &Packet) -> Result<(), String> {
        packet.answer(self.version).map_or(Ok(()), |answer| self.send(&answer))
    }

    /// What a publisher does with a packet that comes: answers it, and forgets the message whose way it ends.
    ///
    /// # Panics
    /// When it acknowledges nothing that waits, or refuses it.
    pub fn settle(&mut self, packet: &Packet, waiting: &mut BTreeSet<u16>) {
        let (id, code) = packet.acknowledgement().unwrap_or_else(|| panic!("no answer but {packet:?}"));
        assert!(code < 0x80, "refused: {packet:?}");
        self.answer(packet).unwrap_or_else(|error| panic!("{packet:?} cannot be answered: {error}"));
        if packet.kind() != kind::PUBREC {
            assert!(waiting.remove(&id), "{packet:?} answers nothing");
        }
    }

    /// The protocol version it speaks.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }
}
