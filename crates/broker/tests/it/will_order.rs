//! A takeover's CONNACK follows the previous connection's will, which the node learns of from the feed.

use crate::world::{World, id};
use rollcall_presence::{FeedEntry, ReplacedClaim, Transition};
use rollcall_types::{ClusterTime, Epoch, FeedPosition, Incarnation, NodeId, Owner, PartitionId};
use std::{pin::pin, sync::atomic::Ordering, time::Duration};
use tokio::time::timeout;

/// The timeout of a feed read from a node that hangs.
const FEED_OUTAGE: Duration = Duration::from_millis(1500);

#[tokio::test]
async fn a_takeover_waits_for_a_feed_whose_node_hangs() {
    let (world, owner) = (World::default(), Owner { node: NodeId(2), incarnation: Incarnation(1) });
    let deliver_claim = |epoch| {
        let (position, at, transition) = (FeedPosition::default(), ClusterTime(0), Transition::Connected);
        let entry = FeedEntry { position, at, client_id: id("c"), epoch, owner, transition, facts: None };
        world.broker.claims.observe_claim(PartitionId(0), &entry);
    };
    world.store.has_feed.store(true, Ordering::SeqCst);
    world.store.skip_epochs(10);
    deliver_claim(Epoch(1));
    *world.store.displaced.lock().unwrap() = Some(ReplacedClaim { owner, epoch: Epoch(1) });
    let mut connect = pin!(world.connect("c"));
    assert!(timeout(FEED_OUTAGE, &mut connect).await.is_err(), "accepted before the will could be known");
    deliver_claim(Epoch(100));
    assert!(timeout(FEED_OUTAGE, connect).await.is_ok());
}
