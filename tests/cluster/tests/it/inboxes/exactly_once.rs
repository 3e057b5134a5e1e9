//! A node dies in the middle of QoS 2 handshakes, and they end at another (MQTT 5.0, 4.3.3 and 4.4). One that stops finishes them.

use super::devices::{arrive, assert_gets, next_packet, number_of, persistent, publish, resume, subscribed};
use rollcall_client::mqtt::acknowledge;
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::{Connect, Connection, Publish, Version, kind, user_connect};

const PUBREL: u8 = 0x62;
/// Enough client ids that some are in other inbox groups than the publisher.
const LISTENERS: usize = 4;

/// Sends a packet, and the answer is of this kind and for this identifier. Gives its reason code.
#[track_caller]
fn exchange(connection: &mut Connection, bytes: &[u8], answer: (u8, u16)) -> u8 {
    connection.send(bytes).unwrap();
    let packet = next_packet(connection);
    assert_eq!((packet.kind(), packet.id()), answer, "{packet:?}");
    packet.acknowledgement().unwrap().1
}

/// A publisher with three handshakes open at the first node.
struct Sender {
    connect: Connect,
    connection: Connection,
    listeners: Vec<Connect>,
}

impl Sender {
    fn begin(cluster: &Cluster, version: Version) -> Sender {
        let id = format!("sender-{version:?}");
        let listeners: Vec<_> = (0..LISTENERS).map(|number| persistent(version, &format!("{id}-{number}"))).collect();
        for listener in &listeners {
            subscribed(cluster, 1, listener, &id, 2).disconnect().unwrap();
        }

        let connect = persistent(version, &id);
        let mut sender = Sender { connection: arrive(cluster, 0, &connect).0, connect, listeners };
        for number in 1..=3 {
            sender.publish(number, number, false);
        }

        sender.connection.send(&acknowledge(PUBREL, 1)).unwrap();
        sender
    }

    #[track_caller]
    fn publish(&mut self, number: u16, id: u16, dup: bool) {
        let publish = Publish { dup, ..Publish::new(&self.connect.client_id(), number.to_string()).at(2, id) };
        assert_eq!(exchange(&mut self.connection, &publish.bytes(self.connect.version), (kind::PUBREC, id)), 0);
    }

    #[track_caller]
    fn release(&mut self, id: u16) -> u8 {
        exchange(&mut self.connection, &acknowledge(PUBREL, id), (kind::PUBCOMP, id))
    }

    fn finish(mut self, cluster: &Cluster) {
        self.connection = resume(cluster, 1, &self.connect);

        // Its first PUBREL may have counted.
        self.release(1);
        assert_eq!(self.release(2), 0, "the identifier is known");

        // As a client does whose PUBREC was lost.
        self.publish(3, 3, true);
        assert_eq!(self.release(3), 0);

        // A released identifier names a new message.
        self.publish(4, 1, false);

        for listener in &self.listeners {
            assert_gets(&mut resume(cluster, 2, listener), 1..5);
        }
    }
}

/// A subscriber at the first node that owes PUBCOMP for one message, and PUBREC for the next.
struct Receiver {
    connect: Connect,
    connection: Connection,
    ids: [u16; 2],
}

impl Receiver {
    fn begin(cluster: &Cluster, version: Version) -> Receiver {
        let id = format!("receiver-{version:?}");
        let connect = persistent(version, &id);
        let mut connection = subscribed(cluster, 0, &connect, &id, 2);
        publish(cluster, 1, &id, 2, 0..2);

        let packets = [next_packet(&mut connection), next_packet(&mut connection)];
        let ids = packets.each_ref().map(|packet| packet.delivered(version).unwrap().packet_id.unwrap());
        exchange(&mut connection, &packets[0].answer(version).unwrap(), (kind::PUBREL, ids[0]));
        Receiver { connect, connection, ids }
    }

    fn finish(mut self, cluster: &Cluster) {
        self.connection = resume(cluster, 2, &self.connect);

        let connection = &mut self.connection;
        let version = self.connect.version;
        let release = next_packet(connection);
        let again = next_packet(connection);
        assert_eq!((release.kind(), release.id()), (kind::PUBREL, self.ids[0]), "no PUBLISH after PUBREL");

        let message = again.delivered(version).unwrap();
        assert_eq!((number_of(&message), message.packet_id, message.dup), (1, Some(self.ids[1]), true));

        connection.answer(&release).unwrap();
        connection.answer(&again).unwrap();
        publish(cluster, 1, &self.connect.client_id(), 2, 2..3);
        assert_gets(connection, 2..3);
    }
}

#[test]
fn a_crash_between_pubrec_and_pubcomp_causes_no_loss_or_duplicate() {
    let mut cluster = Cluster::beside_others();
    let versions = [Version::V311, Version::V5];
    let receivers = versions.map(|version| Receiver::begin(&cluster, version));
    let senders = versions.map(|version| Sender::begin(&cluster, version));
    cluster.nodes[0].kill();
    senders.into_iter().for_each(|sender| sender.finish(&cluster));
    receivers.into_iter().for_each(|receiver| receiver.finish(&cluster));
}

#[test]
fn a_stopping_node_completes_in_flight_qos_2_handshakes_and_starts_no_new_ones() {
    let cluster = Cluster::beside_others();
    let mut sender = Sender::begin(&cluster, Version::V5);
    assert_eq!(next_packet(&mut sender.connection).kind(), kind::PUBCOMP);
    // The oldest connection is told first.
    let (mut younger, _) = arrive(&cluster, 0, &user_connect(Version::V5, "younger"));
    cluster.nodes[0].terminate();
    assert_eq!(next_packet(&mut younger).kind(), kind::DISCONNECT);
    sender.connection.send_publish(&sender.connect.client_id(), b"4", 2, 4).unwrap();
    assert_eq!([sender.release(2), sender.release(3)], [0, 0]);
    assert_eq!(next_packet(&mut sender.connection).kind(), kind::DISCONNECT);

    sender.connection = resume(&cluster, 1, &sender.connect);
    sender.publish(4, 4, true);
    assert_gets(&mut resume(&cluster, 2, &sender.listeners[0]), 1..5);
}
