//! Packets that a client sends in a row share their syncs.

use super::devices::{arrive, assert_gets, next_packet, persistent, publish, resume};
use crate::common::total;
use rollcall_test_cluster::mqtt::{Connection, Version, kind, subscribe, unsubscribe};
use rollcall_test_cluster::{Cluster, Options};

const PACKETS: u16 = 2_500;
const SYNCS_MAX: f64 = 20.0;

fn filter(number: u16) -> String {
    format!("home/{number}/set")
}

/// Sends the packets at once, and expects their responses in order.
#[track_caller]
fn assert_few_syncs(cluster: &Cluster, client: &mut Connection, response: u8, packet: impl Fn(u16) -> Vec<u8>) {
    let syncs = || total(cluster, 0, "rollcall_storage_sync_seconds_count", "");
    let before = syncs();

    client.send(&Vec::from_iter((1..=PACKETS).flat_map(packet))).unwrap();
    for packet_id in 1..=PACKETS {
        let received = next_packet(client);
        assert_eq!((received.kind(), received.id()), (response, packet_id));
    }

    let used = syncs() - before;
    assert!(used <= SYNCS_MAX, "{used} syncs");
}

#[test]
fn pipelined_subscription_changes_of_a_persistent_session_share_their_syncs() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::alone("counts syncs") });
    let gateway = persistent(Version::V311, "gateway");
    let (mut client, _) = arrive(&cluster, 0, &gateway);

    assert_few_syncs(&cluster, &mut client, kind::SUBACK, |id| subscribe(Version::V311, id, &[(&filter(id), 1)]));
    assert_few_syncs(&cluster, &mut client, kind::UNSUBACK, |id| unsubscribe(Version::V311, id, &[&filter(id - 1)]));
    client.disconnect().unwrap();

    publish(&cluster, 0, &filter(PACKETS - 1), 1, 0..1);
    publish(&cluster, 0, &filter(PACKETS), 1, 1..2);
    assert_gets(&mut resume(&cluster, 0, &gateway), 1..2);
}
