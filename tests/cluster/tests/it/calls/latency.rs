//! Times a call against the same request and reply over MQTT. The two alternate, so that noise affects both alike.
//! `ROLLCALL_CALL_ROUNDS` sets the number of rounds, and enables the check of the ratio.

use super::{Caller, PATIENT, TIMEOUT, request};
use crate::common::{next_message, size};
use rollcall_test_cluster::{
    Cluster,
    config::Options,
    mqtt::{Arrival, Publish, Version, kind},
};
use std::{
    thread,
    time::{Duration, Instant},
};

const RATIO_MAX: f64 = 2.0;
const PAYLOAD: &str = r#"{"command":"read","sensor":"temperature"}"#;

/// Returns the median times of a call and of MQTT. The request has QoS 1, and the reply QoS 0.
fn measure(cluster: &Cluster, node: usize, rounds: usize) -> [Duration; 2] {
    let id = format!("echo{node}");
    let mut device = cluster.connect(0, &id);
    device.subscribe_at(&format!("cmd/{id}/+"), 1).unwrap();

    let device = thread::spawn(move || {
        for _ in 0..2 * rounds {
            let call = next_message(&mut device, TIMEOUT);
            device.publish(&format!("{}/reply", call.topic), &call.payload).unwrap();
        }
        device
    });

    let mut backend = cluster.connect(node, "backend");
    backend.subscribe_at(&format!("cmd/{id}/+/reply"), 0).unwrap();

    let mut caller = Caller::connect(cluster, node);
    let call = request(&id, PATIENT, PAYLOAD);
    let mut calls = Vec::new();
    let mut exchanges = Vec::new();
    for round in 0..rounds {
        let began = Instant::now();
        caller.send(&call);
        assert_eq!(caller.response().unwrap().0, 200);
        calls.push(began.elapsed());

        let publish = Publish::new(&format!("cmd/{id}/{round:032}"), PAYLOAD).at(1, 1).bytes(Version::V5);
        let began = Instant::now();
        backend.send(&publish).unwrap();
        // The PUBACK and the reply arrive in either order.
        for _ in 0..2 {
            let Arrival::Packet(packet) = backend.next(TIMEOUT) else { panic!("no reply over MQTT") };
            exchanges.extend((packet.kind() == kind::PUBLISH).then(|| began.elapsed()));
        }
    }

    device.join().unwrap();
    [calls, exchanges].map(|mut times| *times.select_nth_unstable(rounds / 2).1)
}

#[test]
fn a_call_is_timed_against_the_same_exchange_over_mqtt() {
    let rounds = size("ROLLCALL_CALL_ROUNDS");
    let cluster =
        Cluster::start(Options { alone: rounds.map(|_| "it measures latency"), ..Options::server_defaults() });
    let ratios = [(0, "the device's node"), (1, "another node")].map(|(node, name)| {
        let [call, mqtt] = measure(&cluster, node, rounds.unwrap_or(20));
        let ratio = call.div_duration_f64(mqtt);
        println!("from {name}: call {call:.1?}, MQTT {mqtt:.1?}, ratio {ratio:.2}");
        ratio
    });
    assert!(rounds.is_none() || ratios.iter().all(|ratio| *ratio <= RATIO_MAX), "{ratios:?}");
}
