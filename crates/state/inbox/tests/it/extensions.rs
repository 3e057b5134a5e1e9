//! Sessions that a raised limit on the expiry extends.

use rollcall_test_stored_bytes::hold_in;

use crate::world::*;

const EXTEND: InboxMaintenance = InboxMaintenance::ExtendSessions(ExpiryExtension { from_s: 60, to_s: 600 });

fn disconnect(world: &mut World, name: &str, expiry_s: u32) {
    let attachment = world.subscriber(name, "t");
    world.detach(attachment, 0, expiry_s);
}

fn sessions_at(world: &mut World, now_ms: u64) -> u64 {
    world.now = ClusterTime(now_ms);
    world.housekeep(InboxMaintenance::Expire(100));
    world.state.counts().sessions
}

#[test]
fn only_unexpired_sessions_at_the_earlier_limit_are_extended_from_their_disconnect() {
    let mut world = World::default();
    disconnect(&mut world, "expired", 60);

    world.now = ClusterTime(30_000);
    disconnect(&mut world, "capped", 60);
    disconnect(&mut world, "shorter", 59);
    world.publish(publish("t", "kept", AtLeastOnce));

    world.now = ClusterTime(60_000);
    world.housekeep(EXTEND);
    world.housekeep(EXTEND);

    assert_eq!(sessions_at(&mut world, 629_999), 1);
    assert_eq!(world.inbox("capped"), "0:kept");
    assert_eq!(sessions_at(&mut world, 630_000), 0);
}

#[test]
fn an_extended_session_of_a_connected_client_outlives_its_node() {
    let mut world = World::default();
    world.attach(Attach { expiry_s: 60, ..connection("car", 1) });
    world.housekeep(EXTEND);
    world.fence();

    assert_eq!([599_999, 600_000].map(|now_ms| sessions_at(&mut world, now_ms)), [1, 0]);
}

#[test]
fn the_stored_bytes_of_an_extension_do_not_change() {
    let step = Step::Maintenance(EXTEND);
    hold_in(10, "extend-sessions", &[("step", step)]);
}

#[test]
fn a_session_without_an_end_is_swept_only_for_its_messages() {
    let mut world = World::default();
    disconnect(&mut world, "car", u32::MAX);
    assert_eq!((world.state.next_expiry(), world.state.counts().offline_sessions), (None, 1));

    world.publish(expiring(publish("t", "brief", AtLeastOnce), 5));
    world.publish(publish("t", "kept", AtLeastOnce));
    assert!(world.reloaded().next_expiry().is_some());

    assert_eq!(sessions_at(&mut world, 600_000), 1);
    assert_eq!((world.inbox("car").as_str(), world.state.next_expiry()), ("1:kept", None));
}
