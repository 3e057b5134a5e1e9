//! A dead client does not stay "online" in the retained store.

use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Cluster, Connect, Setup, passes};
use rollcall_types::QoS;

#[test]
fn a_qos_0_will_is_retained_although_the_node_of_its_takeover_fails() {
    passes(Setup::default(), |c: &mut Cluster| {
        let device = c.connect(1, Connect::clean("plug").retained_will("status", "offline", QoS::AtMostOnce));
        let online = device.publish_retained("status", "online", QoS::AtLeastOnce);
        c.until("the PUBACK", |_| online.is_acked());
        c.run(2000);
        c.hold(Calls::of(Kind::ReadFeed).from(5).replies());

        c.begin_connect(5, Connect::clean("plug"));
        c.run(100);
        c.kill(5);
        c.wait_until_fenced(5);
        c.run(2000);

        let watcher = c.connect(4, Connect::clean("watcher"));
        c.subscribe(&watcher, "status", QoS::AtLeastOnce);
        c.expect_payloads(&watcher, &["offline"])
    });
}
