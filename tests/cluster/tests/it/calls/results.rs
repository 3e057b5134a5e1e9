//! Each result of a call. The devices are on node 0, and the callers on that node or another.

use super::{Caller, PATIENT, TIMEOUT, wait_for_pending, with_window_of_one};
use crate::common::{cli, next_message, outcome, total};
use rollcall_test_cluster::{
    Cluster,
    config::{Options, USER},
    deadline,
    mqtt::{Arrival, Connect, Connection, Packet, Version, properties, user_connect},
};

const SHORT: &str = "timeout_ms=2000";
/// The deadline of a call that must be sent before it times out, even during an election.
const MEDIUM: &str = "timeout_ms=5000";
const PENDING_CALLS_MAX: u32 = 3;

fn subscribed(cluster: &Cluster, connect: &Connect, qos: u8) -> Connection {
    let mut device = cluster.connect_as(0, connect);
    assert!(device.subscribe_at(&format!("cmd/{}/+", connect.client_id()), qos).unwrap().is_empty());
    device
}

fn unacknowledged(device: &mut Connection) -> Packet {
    let Arrival::Packet(packet) = device.next(TIMEOUT) else { panic!("the call did not arrive") };
    packet
}

fn reply_topic(device: &mut Connection) -> String {
    format!("{}/reply", next_message(device, TIMEOUT).topic)
}

/// Calls arrive in order, so this fails if an earlier one is still to be sent.
fn assert_nothing_is_queued(cluster: &Cluster, node: usize, id: &str, device: &mut Connection) {
    let caller = Caller::start(cluster, node, id, &format!("until=ack&{PATIENT}"), "last");
    assert_eq!(next_message(device, TIMEOUT).payload, b"last");
    assert_eq!(caller.summary(), "200 acknowledged");
}

fn only_the_targets_reply_to_this_call_counts(cluster: &Cluster, node: usize, version: Version) {
    let mut device = subscribed(cluster, &user_connect(version, "target"), 1);
    let first = Caller::start(cluster, node, "target", MEDIUM, "");
    let late = reply_topic(&mut device);
    assert_eq!(first.summary(), "504 acknowledged timeout");

    let second = Caller::start(cluster, node, "target", PATIENT, "");
    let topic = reply_topic(&mut device);
    cluster.connect(0, "other").publish_acknowledged(&topic, b"other", false).unwrap();
    device.publish(&late, b"late").unwrap();
    assert_eq!(device.publish_acknowledged(&topic, b"right", false), Ok(0));
    assert_eq!(second.summary(), "200 answered right");
}

fn a_sleeping_device_is_called_after_its_suback(cluster: &Cluster, node: usize) {
    let id = format!("sleeper{node}");
    assert_eq!(Caller::start(cluster, node, &id, PATIENT, "").summary(), "409 not_sent offline");

    let waiting = Caller::start(cluster, node, &id, &format!("wait=true&{PATIENT}"), "");
    wait_for_pending(cluster, 1);

    let mut device = cluster.connect(0, &id);
    assert_eq!(Caller::start(cluster, node, &id, PATIENT, "").summary(), "409 not_sent not_subscribed");
    assert!(device.subscribe_at("cmd/+/+", 0).unwrap().is_empty());

    let topic = reply_topic(&mut device);
    device.publish(&topic, b"awake").unwrap();
    device.disconnect().unwrap();
    assert_eq!(waiting.summary(), "200 answered awake");
}

fn neither_a_free_window_nor_a_reconnect_sends_an_ended_call(cluster: &Cluster) {
    let mut device = subscribed(cluster, &with_window_of_one("narrow"), 1);
    let first = Caller::start(cluster, 0, "narrow", MEDIUM, "");
    let packet = unacknowledged(&mut device);
    let expired = Caller::start(cluster, 0, "narrow", SHORT, "");
    let cancelled = Caller::start(cluster, 1, "narrow", PATIENT, "");
    assert_eq!([first.summary(), expired.summary()], ["504 unknown timeout", "409 not_sent timeout"]);
    wait_for_pending(cluster, 1);
    drop(cancelled);
    wait_for_pending(cluster, 0);
    // This call follows the cancellation between the nodes.
    assert_eq!(Caller::start(cluster, 1, "narrow", SHORT, "").summary(), "409 not_sent timeout");
    device.answer(&packet).unwrap();
    assert_nothing_is_queued(cluster, 1, "narrow", &mut device);

    let interrupted = Caller::start(cluster, 1, "narrow", PATIENT, "");
    unacknowledged(&mut device);
    let mut device = cluster.connect_as(2, &with_window_of_one("narrow"));
    assert_eq!(interrupted.summary(), "504 unknown disconnected");
    assert_nothing_is_queued(cluster, 1, "narrow", &mut device);
}

fn a_waiting_call_accepts_the_reply_after_a_reboot(cluster: &Cluster) {
    let mut device = subscribed(cluster, &user_connect(Version::V311, "reboots"), 1);
    let caller = Caller::start(cluster, 1, "reboots", &format!("wait=true&{PATIENT}"), "");
    let topic = reply_topic(&mut device);
    device.disconnect().unwrap();

    let mut other = cluster.connect(2, "other");
    let mut device = cluster.connect(2, "reboots");
    deadline::until("the reply is accepted", TIMEOUT, || {
        other.publish_acknowledged(&topic, b"other", false)?;
        device.publish(&topic, b"back")?;
        let pending = total(cluster, 1, "rollcall_device_calls_pending", "");
        if pending < 1.0 { Ok(()) } else { Err("the call is pending".to_owned()) }
    });
    assert_eq!(caller.summary(), "200 answered back");
}

fn a_call_that_the_device_cannot_complete_is_not_sent(cluster: &Cluster) {
    let small = user_connect(Version::V5, "small").with(&properties::interval(properties::PACKET_MAXIMUM, 200));
    let _devices = [subscribed(cluster, &small, 1), subscribed(cluster, &user_connect(Version::V311, "old"), 0)];

    for (id, options, reason) in
        [("small", PATIENT, "too_large"), ("old", "until=ack", "qos_0"), ("old", "reply_topic=r", "id_not_in_topic")]
    {
        assert_eq!(
            Caller::start(cluster, 1, id, options, &"x".repeat(200)).summary(),
            format!("409 not_sent {reason}")
        );
    }
}

fn callers_that_disconnect_free_their_slots(cluster: &Cluster) {
    let call = |options: &str| Caller::start(cluster, 2, "absent", options, "");
    let waiting: Vec<_> = (0..PENDING_CALLS_MAX).map(|_| call("wait=true&timeout_ms=600000")).collect();
    wait_for_pending(cluster, waiting.len());
    assert_eq!(call(PATIENT).summary(), "503 too_many_calls");
    drop(waiting);
    wait_for_pending(cluster, 0);
    assert_eq!(call(PATIENT).summary(), "409 not_sent offline");
}

fn the_command_has_an_exit_code_for_each_result(cluster: &Cluster) {
    let run = || outcome(cli(cluster, (1, USER), &["call", "cli", "cmd/cli/:id", "--timeout", "60s"]).output());
    assert_eq!(run().0, Some(3));

    for code in [0, 4, 5] {
        let mut device = subscribed(cluster, &user_connect(Version::V5, "cli"), 1);
        let device = std::thread::spawn(move || {
            let packet = unacknowledged(&mut device);
            let topic = properties::string(properties::of(&packet), properties::RESPONSE_TOPIC).unwrap();
            match code {
                0 => device.publish(topic, b"done").unwrap(),
                4 => device.answer(&packet).unwrap(),
                _ => {}
            }

            device.disconnect().unwrap();
        });

        let (exited, printed) = run();
        assert_eq!((exited, printed == "done\n"), (Some(code), code == 0), "{printed}");

        device.join().unwrap();
    }
}

#[test]
fn calls_have_distinct_results_on_any_node() {
    let cluster =
        Cluster::start(Options { limits: &[("pending_calls", PENDING_CALLS_MAX)], ..Options::beside_others() });
    for (node, version) in [(0, Version::V5), (1, Version::V311)] {
        a_sleeping_device_is_called_after_its_suback(&cluster, node);
        only_the_targets_reply_to_this_call_counts(&cluster, node, version);
    }

    neither_a_free_window_nor_a_reconnect_sends_an_ended_call(&cluster);
    a_call_that_the_device_cannot_complete_is_not_sent(&cluster);
    a_waiting_call_accepts_the_reply_after_a_reboot(&cluster);
    callers_that_disconnect_free_their_slots(&cluster);
    the_command_has_an_exit_code_for_each_result(&cluster);
}
