//! MQTT over QUIC, with quinn and aioquic as clients.

use crate::common::{ALL, assert_closed, assert_hears, next_message, total};
use crate::inboxes::devices::WITHIN;
use crate::interop::output_of;
use crate::presence::events::{next_event, text, watcher};
use crate::rules::{api, put_rule as put};
use rollcall_test_cluster::config::USER;
use rollcall_test_cluster::mqtt::{
    Arrival, Connect, Connection, Refused, SERVER_CERTIFICATE, Version, kind, user_connect,
};
use rollcall_test_cluster::{Cluster, Options, binary, deadline, tools};
use serde_json::json;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

const NOT_AUTHORIZED: u8 = 0x87;

fn try_connect(cluster: &Cluster, place: usize, connect: &Connect) -> Result<Connection, Refused> {
    let opened =
        Connection::open_quic(cluster.nodes[place].addresses.mqtt, connect.version, &SERVER_CERTIFICATE.1, None);
    let mut connection = opened.map_err(Refused::NoConnack)?;
    connection.introduce(connect).map(|_| connection)
}

fn connect(cluster: &Cluster, place: usize, id: &str) -> Connection {
    try_connect(cluster, place, &user_connect(Version::V5, id)).unwrap()
}

fn two_stacks_exchange_messages_at_every_qos(cluster: &Cluster) {
    let python = tools::python_with("aioquic");
    if !tools::available("MQTT over QUIC with aioquic", "the Python package aioquic", python.is_some()) {
        return;
    }

    let mut echo = connect(cluster, 0, "quinn");
    echo.subscribe_at("quic/request", 2).unwrap();

    let mut command = Command::new(python.unwrap());
    command.arg(binary::workspace_root().join("tests/cluster/clients/quic.py"));
    command.args([&cluster.nodes[1].addresses.mqtt.port().to_string(), USER.0, USER.1, &SERVER_CERTIFICATE.1]);
    std::thread::scope(|scope| {
        let script = scope.spawn(|| output_of(&mut command));
        let mut unacknowledged = BTreeSet::new();
        let mut echoed = 0;
        while echoed < 3 || !unacknowledged.is_empty() {
            let Arrival::Packet(packet) = echo.next(WITHIN) else { panic!("no packet after {echoed} requests") };
            match packet.kind() {
                kind::PUBLISH | kind::PUBREL => echo.answer(&packet).unwrap(),
                _ => echo.settle(&packet, &mut unacknowledged),
            }

            if let Some(request) = packet.delivered(Version::V5) {
                assert_eq!(request.qos, echoed);
                unacknowledged.extend((echoed > 0).then_some(u16::from(echoed)));
                echo.send_publish("quic/response", &request.payload, echoed, echoed.into()).unwrap();
                echoed += 1;
            }
        }
        assert_eq!(script.join().unwrap(), "QoS 0: 100000 bytes\nQoS 1: 100000 bytes\nQoS 2: 100000 bytes\n");
    });
}

fn a_client_that_changes_its_address_stays_online_without_an_event(cluster: &Cluster) {
    if !rollcall_test_platforms::linux_provides("other loopback addresses") {
        return;
    }

    let mut events = watcher(cluster, 1, "events", "$events/+", 1);
    let mut roamer = connect(cluster, 0, "roamer");
    roamer.subscribe_at("roaming", 1).unwrap();

    let epoch = cluster.answer(2, "roamer").epoch;
    for address in [[127, 0, 0, 2], [127, 0, 0, 3]] {
        roamer.move_to(address.into());
        roamer.ping().unwrap();
        cluster.connect(2, "sender").publish_acknowledged("roaming", &address, false).unwrap();
        assert_hears(&mut roamer, "roaming", &address, WITHIN);
        cluster.assert_online(&ALL, "roamer", true);
    }
    assert_eq!(cluster.answer(2, "roamer").epoch, epoch);
    assert_eq!(total(cluster, 0, "rollcall_quic_migrations_total", ""), 2.0);

    roamer.disconnect().unwrap();

    let of_roamer =
        std::iter::from_fn(|| next_event(&mut events, WITHIN)).filter(|(_, event)| event["clientid"] == "roamer");
    let of_roamer = of_roamer.filter(|(topic, _)| topic.ends_with("connected"));
    let [(first, _), (second, event)] = &of_roamer.take(2).collect::<Vec<_>>()[..] else { panic!("too few events") };
    assert_eq!([first, second], ["$events/client_connected", "$events/client_disconnected"]);
    assert_eq!(text(event, "reason"), "normal");
}

fn credentials_and_address_rules_apply(cluster: &Cluster) {
    let wrong = user_connect(Version::V311, "wrong").password("wrong");
    assert_eq!(try_connect(cluster, 0, &wrong).err(), Some(Refused::Code(4)));
    if !rollcall_test_platforms::linux_provides("other loopback addresses") {
        return;
    }
    put(cluster, "block-rules/abroad", &json!({"kind": "address", "include": "127.0.0.9"}));
    let mut roamer = connect(cluster, 0, "abroad");
    roamer.move_to([127, 0, 0, 9].into());
    roamer.send(&[0xc0, 0]).unwrap();
    let packets = roamer.to_the_end(WITHIN).unwrap();
    assert_eq!(packets.last().map(|last| (last.kind(), last.body[0])), Some((kind::DISCONNECT, NOT_AUTHORIZED)));

    // This client sends no MQTT packet from its new address.
    let mut silent = connect(cluster, 0, "silent");
    silent.move_to([127, 0, 0, 9].into());
    assert_closed(&mut silent, NOT_AUTHORIZED, WITHIN);
    let refusals = api(cluster, 0, "GET", "refusals?client_id=silent", &json!(null)).text();
    assert!(refusals.contains("\"rule\":\"abroad\"") && refusals.contains("127.0.0.9"), "{refusals}");
}

fn a_lost_connection_publishes_its_will_and_a_takeover_closes_it(cluster: &Cluster) {
    let mut subscriber = connect(cluster, 0, "mourner");
    subscriber.subscribe_at("wills", 1).unwrap();
    drop(try_connect(cluster, 1, &user_connect(Version::V311, "mortal").will("wills", "gone", 1, false)).unwrap());
    assert_eq!(next_message(&mut subscriber, WITHIN).payload, b"gone");
    let _successor = cluster.connect(2, "mourner");
    assert_closed(&mut subscriber, 0x8e, WITHIN);
}

/// The node wakes up with a PINGREQ to answer and a message to deliver.
fn a_node_whose_lease_has_ended_sends_no_data(cluster: &mut Cluster) {
    let mut stale = connect(cluster, 2, "stale");
    stale.subscribe_at("stale", 0).unwrap();
    cluster.nodes[2].pause();
    stale.publish("stale", b"late").and_then(|()| stale.send(&[0xc0, 0])).unwrap();
    cluster.wait_online(&[0, 1], "stale", false, cluster.offline_within() + Duration::from_secs(20));

    let before = stale.stream_frames_received();
    cluster.nodes[2].resume();
    assert_eq!(stale.to_the_end(WITHIN), Ok(Vec::new()));
    assert_eq!(stale.stream_frames_received(), before);

    let again = user_connect(Version::V5, "stale");
    deadline::until("the node accepts QUIC again", WITHIN, || {
        try_connect(cluster, 2, &again).map_err(|why| format!("{why:?}"))
    });
}

fn a_drain_does_not_refer_to_plain_tcp(cluster: &Cluster) {
    let mut client = connect(cluster, 0, "drained");
    api(cluster, 0, "POST", "nodes/n1/drain", &json!(null));
    let last = client.to_the_end(WITHIN).unwrap().pop().unwrap();
    assert_eq!(last.kind(), kind::DISCONNECT);
    assert!(!String::from_utf8_lossy(&last.body).contains("127.0.0.1"), "{last:?}");
}

#[test]
fn quic_clients_are_served_and_fenced_like_others() {
    let mut cluster = Cluster::start(Options { quic: true, ..Options::beside_others() });
    two_stacks_exchange_messages_at_every_qos(&cluster);
    a_client_that_changes_its_address_stays_online_without_an_event(&cluster);
    credentials_and_address_rules_apply(&cluster);
    a_lost_connection_publishes_its_will_and_a_takeover_closes_it(&cluster);
    a_node_whose_lease_has_ended_sends_no_data(&mut cluster);
    a_drain_does_not_refer_to_plain_tcp(&cluster);
}
