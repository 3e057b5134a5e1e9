//! What clients of each version are told when a limit of the instance is reached.

use crate::{
    raw::{subscribe_v3, subscribe_v5, v5, v31, v311},
    world::World,
};
use rollcall_client::mqtt::{Version, unsubscribe};
use rollcall_contracts::RateLimitedPacket;

async fn over(world: &World, rates: &[RateLimitedPacket]) {
    *world.admission.over_rate.lock().unwrap() = rates.iter().copied().collect();
}

#[tokio::test]
async fn connection_count_and_rate_limits_return_0x97_and_0x9f_or_mqtt_3_code_3() {
    let world = World::new().await;
    world.broker.limits.set_shares(0, usize::MAX);
    assert_eq!(world.refused(&v5("c", 60)).await[..4], [0x20, 3, 0, 0x97]);
    assert_eq!(world.refused(&v311("c", 60)).await, [0x20, 2, 0, 3]);

    world.broker.limits.set_shares(usize::MAX, usize::MAX);
    over(&world, &[RateLimitedPacket::Connects]).await;
    assert_eq!(world.refused(&v5("c", 60)).await[..4], [0x20, 3, 0, 0x9F]);
    assert_eq!(world.refused(&v31("c", 60)).await, [0x20, 2, 0, 3]);

    over(&world, &[]).await;
    world.connect(&v5("c", 60)).await.is_alive().await;
}

#[tokio::test]
async fn subscription_count_and_rate_limits_return_0x97_or_mqtt_3_0x80() {
    let world = World::new().await;
    let mut newer = world.connect(&v5("n", 60)).await;
    let mut older = world.connect(&v311("o", 60)).await;
    for limit in ["level", "rate"] {
        if limit == "level" {
            world.broker.limits.set_shares(usize::MAX, 0);
        } else {
            world.broker.limits.set_shares(usize::MAX, usize::MAX);
            over(&world, &[RateLimitedPacket::Subscribes]).await;
        }

        newer.send(&subscribe_v5("t")).await;
        assert_eq!(newer.packet().await.last(), Some(&0x97), "{limit}");

        older.send(&subscribe_v3("t")).await;
        assert_eq!(older.packet().await, b"\x90\x03\x00\x01\x80", "{limit}");
    }
}

#[tokio::test]
async fn a_rate_limited_unsubscribe_gets_0x83_or_waits_in_mqtt_3() {
    let world = World::new().await;
    let mut newer = world.connect(&v5("n", 60)).await;
    let mut older = world.connect(&v311("o", 60)).await;

    newer.send(&subscribe_v5("t")).await;
    newer.packet().await;
    older.send(&subscribe_v3("t")).await;
    older.packet().await;
    over(&world, &[RateLimitedPacket::Unsubscribes]).await;
    newer.send(&unsubscribe(Version::V5, 2, &["t"])).await;
    assert_eq!(newer.packet().await, b"\xb0\x04\x00\x02\x00\x83");

    older.send(&unsubscribe(Version::V311, 2, &["t"])).await;
    over(&world, &[]).await;
    assert_eq!(older.packet().await, b"\xb0\x02\x00\x02", "once there is room");

    newer.send(&unsubscribe(Version::V5, 2, &["t"])).await;
    assert_eq!(newer.packet().await, b"\xb0\x04\x00\x02\x00\x00", "it was still there");
}
