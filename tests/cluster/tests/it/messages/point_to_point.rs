//! Messages for one client, and values that the broker itself tells.

use crate::common::assert_hears;
use rollcall_test_cluster::Cluster;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(10);
/// v5: accepted, and nobody gets it.
const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;
const NOT_AUTHORIZED: u8 = 0x87;

#[test]
fn a_point_to_point_message_reaches_its_client_on_any_node_without_a_subscription() {
    let cluster = Cluster::beside_others();
    let mut sender = cluster.connect(0, "sender");
    for place in 0..3 {
        let mut device = cluster.connect(place, "fleet/device");
        assert_eq!(sender.publish_acknowledged("first/p2p/fleet/device", b"for you", false), Ok(0));
        assert_hears(&mut device, "first/p2p/fleet/device", b"for you", WITHIN);

        device.disconnect().unwrap();
        cluster.wait_online(&[0, 1, 2], "fleet/device", false, WITHIN);

        let answer = sender.publish_acknowledged("first/p2p/fleet/device", b"gone", false);
        assert_eq!(answer, Ok(NO_MATCHING_SUBSCRIBERS));
    }

    let mut subscriber = cluster.connect(1, "subscriber");
    subscriber.subscribe("first/#").unwrap();
    assert_eq!(sender.publish_acknowledged("first/p2p/fleet/device", b"seen", false), Ok(0));
    assert_hears(&mut subscriber, "first/p2p/fleet/device", b"seen", WITHIN);
    assert_eq!(sender.publish_acknowledged("$SYS/broker/version", b"mine", true), Ok(NOT_AUTHORIZED));
}
